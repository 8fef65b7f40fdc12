"""Finds the step that breaks an invariant or a property, and the values that make the formula false.

The trace is replayed without its promises, and a history variable notes the first that a behaviour breaks. For a
search, this also decides whether a promise is to blame: it is if the search now passes the event at which it had ended.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from checker.replay import search
from checker.replay.driver import Driver
from checker.replay.evaluate import Evaluated, Explanation
from checker.replay.reasons import Reasons
from checker.replay.replay import Replay
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.expression import Expression
from checker.tla.marks import Mark
from checker.tla.tla_value import items_of, parse
from checker.verdict import Conjunct

_BROKEN: Final = Mark("broken")
_NOTING: Final = r"""VARIABLE broken__
{visiting}
Init__ == {init} /\ broken__ = IF cursor = 0 THEN <<>> ELSE {initially}
Next__ == Visit__ /\ {step} /\ broken__' = IF Len(broken__) > 0 \/ {is_deferred} THEN broken__ ELSE {later}
View__ == {view}
Report__ == cursor <= Len(Traces[trace]) \/ {report}"""


@dataclass(frozen=True, slots=True)
class Broken:
    """The first promise that a behaviour breaks. `index` is that of the event, or None for the initial state."""

    rule: str
    name: str
    index: int | None
    is_guess: bool
    evaluated: Evaluated


@dataclass(frozen=True, slots=True)
class _Part:
    rule: str
    name: str
    kind: temporal.Kind
    formula: Expression


def first_broken(replay: Replay, explanations: Sequence[Explanation]) -> list[Broken | None]:
    """Return the promise that is broken on the way through the event of each explanation, if there is one."""
    driver, found = replay.driver, dict[int, Broken]()
    if not explanations or (own := driver.behaviour) is None:
        return [None] * len(explanations)
    parts, source = _parts(driver), driver.source.without(tlc_config.assignments(driver.config))
    config = f"{driver.constants}INIT Init__ NEXT Next__ VIEW View__ CONSTRAINT Report__\n"
    config += search.WITHOUT_PROMISES if driver.is_search else ""
    for reasons in (Reasons(source), None):  # a reason evaluates arguments, which may have no value
        definitions = _NOTING.format(
            visiting=explanations[0].visiting,
            init=own.init,
            step=own.step,
            is_deferred="traceAt' < 0" if driver.is_search else "FALSE",
            initially=_first(driver, parts, reasons, is_initial=True),
            later=_first(driver, parts, reasons, is_initial=False),
            view=own.view,
            report=_BROKEN.print("trace", "broken__"),
        )
        packed = [each.packed for each in explanations]
        outcome, _ = replay.run_beside(packed, "TraceBreaking", definitions, config, extends_config=False)
        if outcome.error is None:
            break
    for number, text in _BROKEN.found_in(outcome.printed):
        match items_of(parse(text)):
            case [int(which), int(position), bool(is_guess), state, why] if number not in found:
                explanation, part = explanations[number - 1], parts[which]
                lines = list(reasons.lines(why, explanation.show, explanation.false_conjunct)) if reasons else []
                conjunct = Conjunct(part.name, False, differences=lines, place=driver.place(part.formula))
                values = zip(driver.variables, items_of(state), strict=True)
                used = driver.source.variables_behind(part.formula)
                shown = {name: explanation.show(name, value) for name, value in values if name in used}
                evaluated = Evaluated([conjunct], shown, printed=outcome.printed, trace=number)
                index = explanation.packed.indices[position - 1] if position else None
                found[number] = Broken(part.rule, part.name, index, is_guess, evaluated)
    return [found.get(number) for number in range(1, len(explanations) + 1)]


def _parts(driver: Driver) -> list[_Part]:
    source = driver.source
    if driver.is_search:
        formulas = (source.definitions[search.promise_name(number)].body for number in range(len(driver.promises)))
        return [_Part(*each[:3], formula) for each, formula in zip(driver.promises, formulas, strict=True)]
    invariants = tlc_config.names(driver.config, "INVARIANT")
    parts = [_Part("invariant", name, "invariant", source.named(name)) for name in invariants]
    for name in tlc_config.names(driver.config, "PROPERTY"):
        for part in (each for each in temporal.parts(source, source.named(name)) if each.is_safety):
            formula = part.formula if part.kind == "initial" else part.formula.operands[0]
            parts.append(_Part("property", driver.violated_property(name), part.kind, formula))
    return [each for each in parts if source.can_print(each.formula)]


def _first(driver: Driver, parts: Sequence[_Part], reasons: Reasons | None, *, is_initial: bool) -> str:
    """Return TLA+ for the first part that the initial state or a step breaks: its number, event, state and reason."""
    printer, cases = driver.source.printer, ""
    state = f"<<{', '.join(driver.variables)}>>" + ("" if is_initial else "'")
    event = "0, FALSE" if is_initial else "TraceStepEvent, ~TraceIsLogged" if driver.is_search else "cursor, FALSE"
    for number, part in enumerate(parts):
        if part.kind != ("action" if is_initial else "initial"):
            prime = "'" if part.kind == "invariant" and not is_initial else ""
            formula = driver.source.expanded(part.formula) if part.formula.kind == ex.Kind.DEFINITION else None
            why = reasons.expression(formula or part.formula, printer) if reasons else "0"
            cases += f"\nIF ~(({printer.text(part.formula)}){prime})"
            cases += f" THEN <<{number}, {event}, {state}, ({why}){prime}>> ELSE"
    return f"{cases} <<>>"
