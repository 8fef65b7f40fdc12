"""Drives code through the behaviours of a spec, and compares the states of code and spec after every step."""

import inspect
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

from checker.behaviours.behaviour import Behaviour, Behaviours, SpecStep, TlaState, listing
from checker.behaviours.values import differences, frozen, plain
from checker.errors import CannotCheck
from checker.tla.printer import call_text
from checker.verdict.scope import counted


@dataclass(frozen=True, slots=True)
class Difference:
    """A behaviour after whose last step the code and the spec differ.

    Attributes:
        steps: The behaviour, from "Init" to the step that showed the difference.
        explanation: The differing values, one on each line, or the text of the exception.
        error: The exception that the code raised, if any.
    """

    steps: Behaviour
    explanation: str
    error: BaseException | None = None


@dataclass(slots=True)
class DriveReport:
    """The result of `drive`. Its text is a summary for people.

    Attributes:
        difference: The difference with the fewest steps, or None if the code followed the spec.
        taken: The number of steps that the code took correctly, by action.
        not_compared: The spec's variables that the driver's `state` left out at least once.
        abandoned: The number of behaviours that the code left for another state that the spec allows.
    """

    behaviours: Behaviours
    difference: Difference | None = None
    taken: Counter[str] = field(default_factory=Counter)
    not_compared: set[str] = field(default_factory=set)
    abandoned: int = 0

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for each part of the spec or its behaviours that went untested."""
        if never_taken := self.behaviours.actions.keys() - self.taken.keys():
            yield f"actions that were never taken: {', '.join(sorted(never_taken))}"
        if self.not_compared:
            yield f"variables that were not compared: {', '.join(sorted(self.not_compared))}"
        if self.abandoned:
            yield f"behaviours that were abandoned, because the code made another allowed choice: {self.abandoned}"

    def __str__(self) -> str:
        if self.difference is None:
            summary = f"the code followed {counted(self.taken.total(), 'step')} in {self.behaviours}"
            return "\n".join([summary, *self.gaps()])
        steps = self.difference.steps
        summary = f"code and spec differ after {counted(len(steps) - 1, 'step')}, the fewest in {self.behaviours}"
        return "\n".join([summary, listing(steps), self.difference.explanation, *self._hints(steps)])

    def _hints(self, steps: Behaviour) -> Iterator[str]:
        advice = "can read TLC's choice from the keyword-only parameter `step`"
        if len(steps) == 1 and any(other[0].state != steps[0].state for other in self.behaviours.all):
            yield f"note: the spec has several initial states; the driver's constructor {advice}"
        if others := len(steps[-1].alternatives):
            yield f"note: the last step has {counted(others, 'other allowed result')}, which the code did not reach"
        if self.not_compared and (choice := next((step for step in steps[:-1] if step.alternatives), None)):
            yield f"note: {choice} may have made a choice in a variable that is not compared; its method {advice}"


class DriverError(CannotCheck):
    """A driver does not fit its spec, so that nothing can be said about the code."""


def drive(behaviours: Behaviours, driver: Callable[..., object]) -> DriveReport:
    """Make the code take the steps of each behaviour, and report the shortest one after which code and spec differ.

    An exception in the driver or the code is a difference too.

    Args:
        driver: A class, or a function, that is called once for each behaviour to create a driver. If the result is a
            context manager, it is entered, and the value of the `with` statement is the driver.

            A driver has a method with the exact name of each action, which gets the action's arguments by position.
            If it has a method `take_action`, that gets a tuple `(name, *arguments)` for each action without a method.
            The method `state` returns a dict with the code's value for some or all of the spec's variables. The
            constructor and the actions' methods get the `SpecStep` if they have a keyword-only parameter `step`.

    Raises:
        CannotCheck: A method is missing or asynchronous, `state` returns no variable or an unknown one, or there was
            no step to take.
    """
    if not callable(driver):
        raise DriverError(f"the driver is an instance of {type(driver).__name__}; pass its class")
    report = DriveReport(behaviours)
    for steps in behaviours.all:
        if report.difference is not None:  # only a shorter difference is still of interest
            steps = steps[: len(report.difference.steps) - 1]
        if steps:
            report.difference = _follow(driver, steps, report) or report.difference
    if report.difference is None and not report.taken:
        raise CannotCheck(f"there is no step in {behaviours}, so nothing was tested")
    return report


def _follow(create: Callable[..., object], steps: Behaviour, report: DriveReport) -> Difference | None:
    """Drive a new driver through one behaviour. The first difference counts, even if the clean-up then fails too."""
    begun, found = [steps[0]], list[Difference]()
    with _recording_errors(begun, found), ExitStack() as stack, _recording_errors(begun, found):
        driver = _call(create, steps[0])
        if isinstance(driver, AbstractContextManager):
            driver = stack.enter_context(driver)
        _require_methods(driver, report.behaviours)
        for number, step in enumerate(steps):
            if number:
                begun.append(step)
                _take(driver, step)
            state = _state(driver, step)
            report.not_compared |= step.tla_state.keys() - state.keys()
            mismatch = _mismatch(state, step.tla_state)
            if mismatch and all(_mismatch(state, other) for other in step.alternatives):
                found.append(Difference(begun, mismatch))
                break
            if number:
                report.taken[step.action] += 1
            if mismatch:
                report.abandoned += 1
                break
    return found[0] if found else None


@contextmanager
def _recording_errors(steps: Behaviour, found: list[Difference]) -> Iterator[None]:
    """Turn an exception into a difference. Used inside a driver's context, this keeps the driver from hiding it."""
    try:
        yield
    except DriverError:
        raise
    except (Exception, SystemExit) as error:
        found.append(Difference(steps, f"the code raised {type(error).__name__}: {error}", error))


def _require_methods(driver: object, behaviours: Behaviours) -> None:
    needed = {"state": (), **({} if _method(driver, "take_action") else behaviours.actions)}
    if missing := [call_text(name, needed[name]) for name in needed if not _method(driver, name)]:
        raise DriverError(
            f"{type(driver).__name__} cannot follow {behaviours.spec}; add methods for {', '.join(missing)}"
        )


def _method(driver: object, name: str) -> Callable[..., object] | None:
    found = getattr(driver, name, None)
    return found if callable(found) else None


def _take(driver: Any, step: SpecStep) -> None:
    if method := _method(driver, step.action):
        _call(method, step, *step.arguments)
    else:
        _call(driver.take_action, step, (step.action, *step.arguments))


def _call(function: Callable[..., object], step: SpecStep, *arguments: object) -> object:
    parameter = inspect.signature(function).parameters.get("step")
    wants_step = parameter is not None and parameter.kind == parameter.KEYWORD_ONLY
    result = function(*arguments, step=step) if wants_step else function(*arguments)
    if inspect.iscoroutine(result):
        result.close()
        raise DriverError(f"{result.__qualname__} is asynchronous; run it from a plain method, with an asyncio.Runner")
    return result


def _state(driver: Any, step: SpecStep) -> dict[str, object]:
    state = driver.state()
    if not isinstance(state, Mapping) or not state:
        problem = f"{state!r:.100}"
    elif unknown := state.keys() - step.tla_state.keys():
        problem = f"unknown variables ({', '.join(sorted(map(str, unknown)))})"
    else:
        return {name: frozen(value) for name, value in state.items()}
    known = ", ".join(step.tla_state)
    raise DriverError(f"{type(driver).__name__}.state returned {problem}; return a dict with one or more of {known}")


def _mismatch(code: Mapping[str, object], spec: TlaState) -> str:
    return "\n".join(line for name in code for line in differences(name, code[name], frozen(plain(spec[name]))))
