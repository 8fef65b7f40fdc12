"""Records client histories, and checks histories, traces and code, from a Python test suite.

    recorder = HistoryRecorder(unknown=(TimeoutError,))
    with recorder.call("write", 1, key="x"):
        store.put("x", 1)
    with recorder.call("read", key="x") as call:
        call.result = store.get("x")
    assert_history(recorder.history, "register")

The assertions raise AssertionError with the explanation that the commands print. They fail both if the check finds an
anomaly and if it cannot be completed. docs/verify/search.md describes this module and its pytest fixtures.
"""

import asyncio
import dataclasses
import itertools
import json
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from checker.behaviours import Behaviours, DriveReport, drive
from checker.history import Fault, History, Model, Operation, Outcome, check_history, find_model
from checker.history.model import REASONS_MAX
from checker.report import as_text
from checker.verdict import Verdict
from checker.verify import Options, verify

__all__ = [
    "Call",
    "CoverageWarning",
    "HistoryRecorder",
    "assert_follows",
    "assert_history",
    "assert_trace",
]

_THREAD_RUNNERS: Final = ("threading", "concurrent.futures.thread", "multiprocessing.pool")


class CoverageWarning(UserWarning):
    """The warning that code followed a spec, but that some actions, variables or steps went untested."""


@dataclasses.dataclass
class Call:
    """The handle for an operation in progress, which `HistoryRecorder.call` yields to its `with` block.

    Within the block, assign the system's response to `result`, or call `fail` if the operation certainly had no effect.

    Attributes:
        result: The JSON value that the operation returned. It is recorded only if the outcome is "ok".
        outcome: "ok" at first, "failed" after `fail`, or "unknown" if the block raises an exception while it is "ok".
        error: An error message, which is only shown in reports.
    """

    result: Any = None
    outcome: Outcome = "ok"
    error: str = ""

    def fail(self, error: str = "") -> None:
        """Mark the operation as failed, which means that it certainly had no effect and never will.

        Do not call this method after a timeout or a lost connection, because the operation may still take effect. Let
        the exception leave the `with` block instead, which records the outcome as unknown. This method raises nothing
        and does not end the block.

        Args:
            error: The message for reports. Leave it empty if the system merely declined, as for an unmet condition.
        """
        self.outcome, self.error = "failed", error


class _Escape(NamedTuple):
    """An unexpected exception that left an operation's block, and the asyncio task that ran the block, if any."""

    operation: Operation
    error: Exception
    task: "asyncio.Task[Any] | None"

    def has_ended_client(self) -> bool:
        """Return whether the exception has ended a thread or a task, and no code of the test has caught it since.

        A traceback begins at the last frame that the exception has reached.
        """
        if self.error.__traceback__ is None:
            return False
        frame = self.error.__traceback__.tb_frame
        if self.task and self.task.done() and not self.task.cancelled() and self.task.exception() is self.error:
            return frame.f_code is getattr(self.task.get_coro(), "cr_code", None)
        return frame.f_globals.get("__name__") in _THREAD_RUNNERS


class _Interrupted(History, frozen=True):
    """A history that lacks operations, because exceptions have ended some of its clients."""

    reasons: tuple[str, ...] = ()


class HistoryRecorder:
    """A recorder of the operations of clients in this process, for checking against a consistency model.

    Wrap each request in `with recorder.call(...)`, and pass `recorder.history` to `assert_history` at the end. Threads
    and asyncio tasks may share one recorder.

    Args:
        unknown: The exception types that are expected, such as `(TimeoutError,)`. Any exception in an operation leaves
            its outcome unknown. An exception of one of these types is then suppressed, and any other is raised again.
            If one of those ends a thread or a task without being caught, `assert_history` fails.
    """

    def __init__(self, unknown: tuple[type[Exception], ...] = ()) -> None:
        self._unknown = unknown
        self._began_ns = time.monotonic_ns()
        self._last_us = 0
        self._ids = itertools.count(1)
        self._lock = threading.Lock()
        self._operations: dict[int, Operation] = {}
        self._faults: list[Fault] = []
        self._escapes: list[_Escape] = []

    @property
    def history(self) -> History:
        """A snapshot of the operations and faults that have been recorded so far.

        An operation in progress has the outcome "unknown". A fault appears only once it has ended.
        """
        with self._lock:
            operations, faults = list(self._operations.values()), list(self._faults)
            reasons = tuple(
                f"{each.error!r} in #{each.operation.id} ended the client {each.operation.client}, "
                "and nothing caught it; record a result, catch the exception, or list its type in `unknown`"
                for each in self._escapes
                if each.has_ended_client()
            )
        return _Interrupted(operations, faults, reasons) if reasons else History(operations, faults)

    @contextmanager
    def call(self, function: str, argument: object = None, *, key: str = "", client: str = "") -> Iterator[Call]:
        """Record the `with` block as one client operation, which begins on entry and returns on exit.

            with recorder.call("read", key="x") as call:
                call.result = store.get("x")

        The outcome is "failed" if the block calls `call.fail()`. Otherwise it is "ok" if the block ends normally, and
        "unknown" if the block raises an exception. The exception is suppressed if it has one of the recorder's
        `unknown` types, and is otherwise raised again. The argument and the result are copied, so later changes to them
        do not affect the history.

        Args:
            function: The kind of operation, as the consistency model names it, such as "read" or "write".
            argument: The operation's argument, as a JSON value that the model defines.
            key: The name of the register or other object that the operation acts on.
            client: The client's name. The default is the current thread's name, so concurrent asyncio tasks should each
                give their own.

        Raises:
            TypeError: The argument or the result is not a JSON value. Bytes and NaN are rejected too.
        """
        client, call = client or threading.current_thread().name, Call()
        with self._lock:
            number = next(self._ids)
            begun = self._operations[number] = Operation(
                id=number,
                client=client,
                function=function,
                key=str(key),
                argument=_copied(argument),
                outcome="unknown",
                invoke_us=self._now_us(),
            )
        try:
            yield call
        except BaseException as error:
            if call.outcome == "ok":
                call.outcome, call.error = "unknown", f"{type(error).__name__}: {error}"
            if not isinstance(error, self._unknown):
                if isinstance(error, Exception):
                    self._escapes.append(_Escape(begun, error, _current_task()))
                raise
        finally:
            result = _copied(call.result) if call.outcome == "ok" else None
            with self._lock:
                ended = replace(begun, result=result, outcome=call.outcome, error=call.error, return_us=self._now_us())
                self._operations[number] = ended

    @contextmanager
    def fault(self, name: str, *nodes: str) -> Iterator[None]:
        """Record the duration of the `with` block as a fault, to be shown on the history's timeline.

        The caller injects and heals the fault. The record does not affect the check, so it excuses no anomaly.

        Args:
            name: A label for the fault, such as "partition".
            *nodes: The names of the affected nodes.
        """
        with self._lock:
            start_us = self._now_us()
        try:
            yield
        finally:
            with self._lock:
                self._faults.append(Fault(name=name, nodes=nodes, start_us=start_us, end_us=self._now_us()))

    def _now_us(self) -> int:
        """Return the microseconds since the recorder was created. The caller must hold the lock.

        Each result is larger than the last, because operations with equal times would count as concurrent.
        """
        self._last_us = max(self._last_us + 1, (time.monotonic_ns() - self._began_ns) // 1000)
        return self._last_us


def assert_history(history: History, model: Model | str, deadline_s: float = 60.0) -> Verdict:
    """Assert that a history of client operations satisfies a consistency model, and return the accepting verdict.

    Args:
        history: The operations to check, such as `HistoryRecorder.history`.
        model: A model, or the name of one, such as "register". docs/verify/histories.md lists the models.
        deadline_s: The time limit for the check, in seconds from now.

    Raises:
        AssertionError: The history has an anomaly, or could not be checked, for example within the time limit. The
            message has the explanation.
        CannotCheck: There is no model with the given name.
    """
    __tracebackhide__ = True
    check = check_history(find_model(model) if isinstance(model, str) else model, history, deadline_s)
    if isinstance(history, _Interrupted):
        check = replace(check, reasons=[*history.reasons[:REASONS_MAX], *check.reasons])
    return _accepted(Verdict(checks=[check]), history)


def assert_trace(run: Path, manifest: Path | None = None, options: Options | None = None) -> Verdict:
    """Assert that the events of a run conform to a TLA+ spec, and return the accepting verdict.

    The function makes the same checks as `checker verify`, and waits until TLC has finished.

    Args:
        run: A directory that has the nodes' trace files in `traces/`, or a log that the manifest describes.
        manifest: The manifest that maps events to the spec's actions. The default is `options.manifest`, or else the
            manifest that `checker verify` would choose for the run.
        options: Further settings, such as a time limit for TLC. None selects the defaults.

    Raises:
        AssertionError: The run was refused, or could not be checked, for example because a trace is malformed or Java
            is missing. The message has the explanation.
    """
    __tracebackhide__ = True
    options = options or Options()
    return _accepted(verify(run, dataclasses.replace(options, manifest=manifest or options.manifest)), None)


def assert_follows(behaviours: Behaviours, driver: Callable[..., object]) -> DriveReport:
    """Assert that code follows the behaviours of a spec, and return a report of what was tested.

    The function issues a CoverageWarning if the report has gaps.

    Args:
        behaviours: The result of `checker.behaviours.simulate`.
        driver: A class with a method for each action, and the method `state` (see `checker.behaviours.drive`).

    Raises:
        AssertionError: The code and the spec differ, or the code raised an exception. The message has the shortest
            such behaviour that was found, the differing values, and the seed.
        CannotCheck: The driver does not fit the spec, for example because a method is missing.
    """
    __tracebackhide__ = True
    report = drive(behaviours, driver)
    if report.difference is not None:
        raise AssertionError(str(report)) from report.difference.error
    if any(report.gaps()):
        warnings.warn(str(report), CoverageWarning, stacklevel=2)
    return report


def _accepted(verdict: Verdict, history: History | None) -> Verdict:
    __tracebackhide__ = True
    if verdict.status != "accepted":
        raise AssertionError(f"\n{as_text(verdict, history)}")
    return verdict


def _current_task() -> "asyncio.Task[Any] | None":
    with suppress(RuntimeError):  # this thread has no event loop
        return asyncio.current_task()
    return None


def _copied(value: object) -> Any:
    """Return a deep copy of a value as plain JSON data. Raises TypeError if JSON cannot represent the value.

    Bytes and NaN are rejected, because as base64 or null they would mean something else to a consistency model.
    """
    try:
        return json.loads(json.dumps(msgspec.to_builtins(value, builtin_types=(bytes, bytearray)), allow_nan=False))
    except ValueError as error:
        raise TypeError(f"{value!r:.100} is not a JSON value: {error}") from None
