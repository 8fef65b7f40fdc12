"""Has TLC search depth first for a behaviour of a trace module that consumes the whole log.

A generated module extends the trace module, and looks at each state just before TLC explores it. Such a state has
passed the configuration's constraints, invariants and properties. The search ends at the first one whose position is
past the last event, unless it is exhaustive. An exhaustive search visits every state that plain TLC could visit. It
ignores VIEW and SYMMETRY, because the order of a search decides which states they hide.

Steps are explored in the module's own order, unless the log has only the names of events. Steps that change nothing but
the position are then explored last, for the reason that checker/replay/driver.py gives.

The furthest position is kept in a register. An old TLC has no hook at the end of a search, so a *sentinel* reports it:
a copy of an initial state, which lies at the bottom of the stack and has no successor.
"""

import re
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.replay.evaluate import EVENTS_BEFORE
from checker.tla import counterexample, serialized, tlc_config
from checker.tla.expression import Kind, Level
from checker.tla.literals import literal
from checker.tla.marks import Mark
from checker.tla.mismatch import brief, mismatch
from checker.tla.tlc import TlcResult
from checker.trace_module.inputs import EXIT_REGISTER, LEVEL
from checker.trace_module.log import Log, fields_of, require_no_placeholder
from checker.trace_module.module import TraceModule
from checker.trace_module.position import ADVICE

MODULE: Final = "TraceSearch__"
POSITION: Final = "position__"
NOTES: Final = "notes__"
"""A history variable: the set of the notes that the steps of a path have left. It does not distinguish states."""
HAS_ENDED: Final = "TLCGet(9995)"
"""TLA+ that says whether the search has found a path to the end of the log."""
REGISTER: Final = 9999
"""The register of TLC that holds the highest position so far. Modules and the probe use lower numbers."""
HEAP_MB: Final = 4096
STATES_KEPT: Final = 1000
_START, _EVENT, _END, _FURTHEST = Mark("start"), Mark("event"), Mark("end"), Mark("furthest")
_MISSED, _EXITED, _VIOLATED, _REASON = Mark("missed"), Mark("exited"), Mark("violated"), Mark("reason")
_SENTINEL: Final = str(-(10**9))
_IN_PROMISE: Final = re.compile(r"Evaluating (?:invariant|action property) ")
_FIRST_PATH: Final = "--first-path stops at the first behaviour that consumes the log"
_TEMPLATE: Final = r"""---- MODULE {module} ----
EXTENDS {name}, Integers, Sequences, TLC{reader}
VARIABLES position__, notes__
Length__ == Len({events})
Sentinel__ == {sentinel}
Printed__ == 9997
Stepped__ == 9996
{definitions}
Init__ == TLCSet({register}, 0) /\ TLCSet({exit_register}, FALSE) /\ TLCSet(Printed__, {{}}) /\ TLCSet(Stepped__, 0)
    /\ TLCSet(9995, FALSE) /\ \E is_sentinel__ \in {{0, 1}} : {init}
    /\ position__ = (IF is_sentinel__ = 0 THEN Sentinel__ ELSE {position}) /\ notes__ = {first_notes} /\ {print_start}
IsFirst__(mark__) == mark__ \notin TLCGet(Printed__) /\ TLCSet(Printed__, TLCGet(Printed__) \cup {{mark__}})
Recent__(last__) == \* If the module selects among the records, only all events show which record each of them is.
    \A at__ \in (IF Length__ = {record_count} THEN last__ - {events_before} - 1 ELSE 1)..last__ :
        at__ \in 1..Length__ => {print_recent}
Exited__ == (TLCGet({exit_register}) /\ TLCGet({register}) < Length__ /\ IsFirst__("exited")) => {print_exited}
Reached__ == TLCSet({register}, position__) /\ {reached}
Positions__ == (Sentinel__ + 1)..Length__
GoesOn__ ==
    IF position__ \in Positions__ THEN {exited}(position__ <= TLCGet({register}) \/ Reached__)
    ELSE IF position__ > Length__ THEN
        IF {goal} THEN (IsFirst__("end") => TLCSet(9995, TRUE) /\ {at_end} /\ {print_furthest}) /\ {after_end}
        ELSE IsFirst__("missed") => {print_missed}
    ELSE {print_furthest} /\ (TLCGet(9995) \/ Recent__(TLCGet({register}))) /\ FALSE
Step__ == {next}
Stutters__ == Step__ /\ ToString(<<{others}>>') = ToString(<<{others}>>)
Next__ == IF GoesOn__ THEN {step} ELSE FALSE
View__ == IF position__ = Sentinel__ THEN <<>> ELSE <<{view}>>
{formulas}
====
"""


@dataclass(frozen=True)
class Additions:
    """TLA+ text with which an explanation, a count or an audit extends a search.

    Attributes:
        before: A condition on a state that is about to be explored.
        after: A condition on each step.
        reached: A true formula for each state that is the first to be explored at its position or beyond.
        at_end: A true formula for the first state in which the log is accepted.
        init: An initial predicate in place of the module's.
        config: Further sections of the configuration.
        first_notes, notes: The value of `NOTES` in an initial state, and after a step.
        reasons: An expression to print if an invariant is false, by the invariant's index in `Formulas.kept`.
        prints_events: Whether TLC prints each event that it reaches. That is slow, but shows where an error arises.
    """

    definitions: str = ""
    before: str = "TRUE"
    after: str = "TRUE"
    reached: str = "TRUE"
    at_end: str = "TRUE"
    init: str = ""
    config: str = ""
    first_notes: str = "{}"
    notes: str = NOTES
    reasons: Mapping[int, str] = field(default_factory=dict)
    prints_events: bool = True


@dataclass(frozen=True)
class Outcome:
    """The result of a search that has reached a verdict.

    Attributes:
        length: The number of events, as the module counts them.
        stepped: The number of events at which a step began. It is known only for an accepted log.
        events: The printed value of events, by their positions. Without `Additions.prints_events`, these are only the
            events up to a dead end or a violated invariant.
        refused_at: The position of the refused event, or None if the log is accepted.
        broken: The name of the violated invariant or property, if any.
        mismatch: TLC's sentence about values that do not fit, if that has ended the search.
        path: The position and the printed variables of the last STATES_KEPT states before either of those happened.
        reason: The key and the printed value of the entry of `Additions.reasons` for the violated invariant.
        notes: The printed value of `NOTES` at the end of the accepted path.
    """

    tlc: TlcResult
    length: int
    stepped: int
    events: Mapping[int, str]
    refused_at: int | None
    broken: str | None
    mismatch: str | None
    path: Sequence[tuple[int, Mapping[str, str]]]
    reason: tuple[int, str] | None
    notes: str


def run_tlc(module: TraceModule, log: Log, timeout_s: float | None, additions: Additions) -> TlcResult:
    """Run the search, and return TLC's result. Raises CannotCheck if TLC cannot be started."""
    operand = module.source.printer.operand
    formulas = _formulas(module, additions.reasons)
    has_only_names = all(len(list(fields_of(each))) == 1 and each for each in log.records)
    may_exit = any(each.kind == Kind.NUMBER and each.name == str(EXIT_REGISTER) for each in module.source.walk())
    step = [
        additions.before,
        "(Stutters__ \\/ Step__)" if has_only_names else "Step__",
        f"{POSITION}' = ({module.position})'",
        additions.after,
        f"{POSITION}' <= {POSITION} + 1" if module.formulas.counts_steps else "TRUE",
        f"{NOTES}' = ({additions.notes})",
    ]
    reached = [
        "TRUE" if module.formulas.counts_steps else "TLCSet(Stepped__, TLCGet(Stepped__) + 1)",
        _EVENT.print(POSITION, f"{module.events}[{POSITION}]") if additions.prints_events else "TRUE",
        additions.reached,
    ]
    text = _TEMPLATE.format(
        print_start=_START.print(module.position, "Length__"),
        reached=_conjunction(reached),
        print_recent="TRUE" if additions.prints_events else _EVENT.print("at__", f"{module.events}[at__]"),
        print_furthest=_FURTHEST.print(f"TLCGet({REGISTER})", "TLCGet(Stepped__)"),
        at_end=_conjunction([_END.print(POSITION, NOTES), additions.at_end]),
        print_missed=_MISSED.print(POSITION),
        print_exited=_EXITED.print(POSITION),
        exited="Exited__ /\\ " if may_exit else "",
        after_end=literal(not module.formulas.stops_at_end) if module.is_exhaustive else '~TLCSet("exit", TRUE)',
        exit_register=EXIT_REGISTER,
        module=MODULE,
        register=REGISTER,
        sentinel=_SENTINEL,
        record_count=len(log.records),
        events_before=EVENTS_BEFORE,
        name=module.name,
        reader=f", {serialized.MODULE}" if "Json" in module.inputs.tool.features.missing_modules else "",
        goal=" /\\ ".join(operand(each) for _, each in module.formulas.goals) or "TRUE",
        events=module.events,
        position=module.position,
        init=additions.init or " /\\ ".join(map(operand, module.init)),
        first_notes=additions.first_notes,
        next=operand(module.next),
        step=_conjunction(step),
        others=", ".join(each for each in module.source.variables if each not in module.position_variables),
        view=", ".join(_view(module)),
        definitions=additions.definitions,
        formulas="\n".join(f"{name} == {text}" for name, (_, _, text) in formulas.items()),
    )
    config = tlc_config.without(module.config, "VIEW", *(["SYMMETRY"] if module.is_exhaustive else []))
    config += f"INIT Init__\nNEXT Next__\nVIEW View__\n{additions.config}"
    config += "".join(f"{keyword} {name}\n" for name, (keyword, _, _) in formulas.items())
    with tempfile.TemporaryDirectory(prefix="trace-module-") as scratch:
        module.inputs.write(log, Path(scratch))
        (file := Path(scratch, f"{MODULE}.tla")).write_text(text, encoding="utf-8")
        file.with_suffix(".cfg").write_text(config, encoding="utf-8")
        return module.inputs.tool.replay(file, module.inputs.libraries, HEAP_MB, timeout_s)


def search(module: TraceModule, log: Log, timeout_s: float | None, additions: Additions | None = None) -> Outcome:
    """Decide whether a module accepts a log. The errors are those of `run_tlc` and `outcome_of`."""
    return outcome_of(module, run_tlc(module, log, timeout_s, additions or Additions()))


def outcome_of(module: TraceModule, result: TlcResult) -> Outcome:
    """Interpret the result of `run_tlc`.

    Raises:
        CannotCheck: TLC has failed or timed out, the module has no initial state or no event to consume, or plain
            TLC might refute a log that the search has consumed.
    """
    starts, events, ends = (dict(mark.found_in(result.printed)) for mark in (_START, _EVENT, _END))
    furthest, stepped = max(_FURTHEST.found_in(result.printed), default=(max(events, default=0), "0"))
    require_no_placeholder(result.error or "", list(events.values()))
    states = _path(result, min(starts, default=1))
    misfit = (mismatch(result.error) or result.false_formula) if states or events else None
    if result.error and ends and not result.false_formula:
        cause = misfit or brief(result.error)
        raise CannotCheck(f"the log was consumed, but the search of the other states failed: {cause}; {_FIRST_PATH}")
    if result.error and not misfit:
        progress = f"; the search had reached event {max(events):,}" if events else ""
        raise CannotCheck((mismatch(result.error) or result.false_formula or brief(result.error)) + progress)
    if wrong := [each for each in starts if each < 1 or (each > 1 and module.must_start_at_one)]:
        raise CannotCheck(f"{module.position} begins at {wrong[0]}; {ADVICE}")
    if not starts or not (furthest or ends or result.violated):
        raise CannotCheck(f"{module.name} has no initial state that leads to an event; check its Init and constants")
    if (length := int(starts[max(starts)])) < max(*starts, 1):
        raise CannotCheck(f"{module.name} finds no event to check: {module.events} has the length {length}")
    if not states and misfit:  # the bundled TLC prints no states for an error in a standard operator
        refused_at: int | None = max(events)
    elif result.violated or misfit:  # a violation belongs to the step that led to the last state
        is_in_action = misfit and not _IN_PROMISE.search(result.error or "")
        refused_at = (states if is_in_action else states[:-1] or states)[-1][0] if states else 1
    else:
        refused_at = None if ends else furthest
    if refused_at is None:
        _require_no_doubt(module, result)
    names = {generated: name for generated, (_, name, _) in _formulas(module, {}).items()}
    return Outcome(
        tlc=replace(result, distinct=result.distinct - 1),  # without the sentinel
        length=length,
        stepped=max(0, furthest - min(starts) + 1) if module.formulas.counts_steps else int(stepped),
        events=events,
        refused_at=refused_at and min(refused_at, length),
        broken=result.violated and names.get(result.violated, " or ".join(module.properties) or result.violated),
        mismatch=misfit,
        path=states,
        reason=next(_REASON.found_in(result.printed), None),
        notes=next(iter(ends.values()), "{}"),
    )


def has_failed_in_reason(result: TlcResult) -> bool:
    """Return whether TLC has failed after it had begun to evaluate one of `Additions.reasons`."""
    return bool(result.error) and any(_VIOLATED.found_in(result.printed))


def _conjunction(conjuncts: Sequence[str]) -> str:
    """TLC evaluates the result for each event, so it leaves out what is TRUE."""
    return " /\\ ".join(each for each in conjuncts if each != "TRUE") or "TRUE"


def _path(result: TlcResult, start: int) -> list[tuple[int, Mapping[str, str]]]:
    path: list[tuple[int, Mapping[str, str]]] = []
    for step in counterexample.parse(result.behaviour[-STATES_KEPT:]).steps:
        position = step.values.get(POSITION, "").replace(_SENTINEL, str(start))
        if position.isdecimal():
            path.append((int(position), {n: text for n, text in step.values.items() if n not in (POSITION, NOTES)}))
    return path


def _require_no_doubt(module: TraceModule, result: TlcResult) -> None:
    if exited := dict(_EXITED.found_in(result.printed)):
        raise CannotCheck(
            f'the module stops TLC with TLCSet("exit", ...) before event {min(exited)}; '
            "remove that call, or name its formula with --set-aside"
        )
    if module.is_exhaustive and any(_MISSED.found_in(result.printed)):
        goals = " and ".join(name for name, _ in module.formulas.goals)
        raise CannotCheck(f"only some states after the last event satisfy {goals}; if one is enough, use --first-path")


def _view(module: TraceModule) -> list[str]:
    """Return the expressions that distinguish states."""
    if not module.is_exhaustive:
        return [POSITION, *(tlc_config.names(module.config, "VIEW") or module.source.variables)]
    # A level goes on rising after the last event, even in a cycle of states.
    capped = f"IF {POSITION} > Length__ + 1 THEN 0 ELSE {POSITION}"
    return [capped if each == LEVEL else each for each in module.source.variables]


def _formulas(module: TraceModule, reasons: Mapping[int, str]) -> dict[str, tuple[str, str, str]]:
    """Return the keyword, the original name and the text of each formula, by the name of a generated definition."""
    formulas = {}
    for number, (keyword, name, formula) in enumerate(module.formulas.kept):
        text = module.source.printer.operand(formula)
        if number in reasons:
            report = _VIOLATED.print("0"), f"Recent__({module.position})", _REASON.print(str(number), reasons[number])
            text = f"IF {text} THEN TRUE ELSE " + " /\\ ".join([*report, "FALSE"])
        if keyword != "PROPERTY":  # TLC reports a constant invariant as a mistake in the configuration
            text = f"{POSITION} = {POSITION} /\\ {text}"
        elif formula.level < Level.TEMPORAL:  # TLC would split the formula, and report the name of a part
            text = f"IF {text} THEN TRUE ELSE FALSE"
        formulas[f"Formula{number}__"] = keyword, name, text
    return formulas
