"""Has TLC search depth first for a behaviour of a trace module that consumes the whole log.

A generated module extends the trace module, and looks at each state just before TLC explores it. Such a state has
passed the configuration's constraints, invariants and properties. The search ends at the first one whose position is
past the last event, unless it is exhaustive. An exhaustive search visits every state that plain TLC could visit. It
ignores VIEW and SYMMETRY, because the order of a search decides which states they hide.

Steps are explored in the module's own order, unless the log has only the names of events. Steps that change nothing but
the position are then explored last, for the reason that checker/replay/driver.py gives.
"""

import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.tla import counterexample, tlc_config
from checker.tla.expression import Level
from checker.tla.literals import literal
from checker.tla.marks import Mark
from checker.tla.mismatch import mismatch
from checker.tla.tlc import TlcResult
from checker.trace_module.inputs import EXIT_REGISTER, LEVEL
from checker.trace_module.log import Log, fields_of, require_no_placeholder
from checker.trace_module.module import TraceModule
from checker.trace_module.position import ADVICE

MODULE: Final = "TraceSearch__"
POSITION: Final = "position__"
NOTES: Final = "notes__"
"""A history variable: the set of the notes that the steps of a path have left. It does not distinguish states."""
REGISTER: Final = 9999
"""The register of TLC that holds the highest position so far. Modules and the probe use lower numbers."""
HEAP_MB: Final = 4096
_START, _REACHED, _END = Mark("start"), Mark("reached"), Mark("end")
_MISSED, _EXITED = Mark("missed"), Mark("exited")
_PRINTED_REGISTER: Final = 9997
_FIRST_PATH: Final = "--first-path stops at the first behaviour that consumes the log"
_TEMPLATE: Final = r"""---- MODULE {module} ----
EXTENDS {name}, Integers, Sequences, TLC
VARIABLES position__, notes__
Length__ == Len({events})
{definitions}
Init__ == TLCSet({register}, 0) /\ TLCSet({exit_register}, FALSE) /\ TLCSet({printed_register}, {{}})
    /\ {init} /\ position__ = ({position}) /\ notes__ = {first_notes} /\ {print_start}
IsFirst__(mark__) ==
    mark__ \notin TLCGet({printed_register}) /\ TLCSet({printed_register}, TLCGet({printed_register}) \cup {{mark__}})
Exited__ ==
    IF position__ <= Length__ /\ TLCGet({exit_register}) /\ TLCGet({register}) < Length__ /\ IsFirst__("exited")
    THEN {print_exited}
    ELSE TRUE
GoesOn__ ==
    IF position__ <= Length__ THEN TRUE
    ELSE IF {goal} THEN (IsFirst__("end") => {print_end}) /\ {after_end}
    ELSE IsFirst__("missed") => {print_missed}
Reached__ ==
    IF position__ > TLCGet({register}) /\ position__ <= Length__
    THEN TLCSet({register}, position__) /\ {print_reached}
    ELSE TRUE
Step__ == {next}
Stutters__ == {has_only_names} /\ Step__ /\ ToString(<<{others}>>') = ToString(<<{others}>>)
Next__ ==
    IF Exited__ /\ GoesOn__
    THEN Reached__ /\ {before} /\ (Stutters__ \/ Step__) /\ position__' = ({position})' /\ {after}
        /\ ({counts_steps} => position__' <= position__ + 1)
        /\ notes__' = notes__ \cup {notes}
    ELSE FALSE
View__ == <<{view}>>
{formulas}
====
"""


@dataclass(frozen=True)
class Additions:
    """TLA+ text with which an explanation or an audit extends a search.

    Attributes:
        before: A condition on a state that is about to be explored.
        after: A condition on each step.
        first_notes, notes: The sets that an initial state and each step add to `NOTES`.
    """

    definitions: str = ""
    before: str = "TRUE"
    after: str = "TRUE"
    first_notes: str = "{}"
    notes: str = "{}"


@dataclass(frozen=True)
class Outcome:
    """The result of a search that has reached a verdict.

    Attributes:
        length: The number of events, as the module counts them.
        events: The printed value of each event that the search has reached, by its position.
        refused_at: The position of the refused event, or None if the log is accepted.
        broken: The name of the violated invariant or property, if any.
        mismatch: TLC's sentence about values that do not fit, if that has ended the search.
        state: The printed value of each variable where either of those two happened.
        notes: The printed value of `NOTES` at the end of the accepted path.
    """

    tlc: TlcResult
    length: int
    events: Mapping[int, str]
    refused_at: int | None
    broken: str | None
    mismatch: str | None
    state: Mapping[str, str]
    notes: str


def run_tlc(module: TraceModule, log: Log, timeout_s: float | None, additions: Additions) -> TlcResult:
    """Run the search, and return TLC's result. Raises CannotCheck if TLC cannot be started."""
    operand = module.source.printer.operand
    formulas = _formulas(module)
    text = _TEMPLATE.format(
        print_start=_START.print(POSITION, "Length__"),
        print_reached=_REACHED.print(POSITION, f"{module.events}[{POSITION}]"),
        print_end=_END.print(POSITION, NOTES),
        print_missed=_MISSED.print(POSITION),
        print_exited=_EXITED.print(POSITION),
        after_end=literal(not module.formulas.stops_at_end) if module.is_exhaustive else '~TLCSet("exit", TRUE)',
        counts_steps=literal(module.formulas.counts_steps),
        exit_register=EXIT_REGISTER,
        printed_register=_PRINTED_REGISTER,
        module=MODULE,
        register=REGISTER,
        name=module.name,
        goal=" /\\ ".join(operand(each) for _, each in module.formulas.goals) or "TRUE",
        events=module.events,
        position=module.position,
        init=" /\\ ".join(map(operand, module.init)),
        next=operand(module.next),
        others=", ".join(each for each in module.source.variables if each not in module.position_variables),
        has_only_names=literal(all(len(list(fields_of(each))) == 1 and each for each in log.records)),
        view=", ".join(_view(module)),
        formulas="\n".join(f"{name} == {text}" for name, (_, _, text) in formulas.items()),
        **vars(additions),
    )
    config = tlc_config.without(module.config, "VIEW", *(["SYMMETRY"] if module.is_exhaustive else []))
    config += "INIT Init__\nNEXT Next__\nVIEW View__\n"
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
    starts, events, ends = (dict(mark.found_in(result.printed)) for mark in (_START, _REACHED, _END))
    require_no_placeholder(result.error or "", list(events.values()))
    steps = counterexample.parse(result.behaviour).steps
    states = [each.values for each in steps if each.values.get(POSITION, "").isdecimal()]
    misfit = (mismatch(result.error) or result.false_formula) if states or events else None
    if result.error and ends and not result.false_formula:
        raise CannotCheck(
            f"the log was consumed, but the search of the other states failed: {misfit or result.error}; {_FIRST_PATH}"
        )
    if result.error and not misfit:
        progress = f"; the search had reached event {max(events):,}" if events else ""
        raise CannotCheck((mismatch(result.error) or result.false_formula or result.error) + progress)
    if wrong := [each for each in starts if each < 1 or (each > 1 and module.must_start_at_one)]:
        raise CannotCheck(f"{module.position} begins at {wrong[0]}; {ADVICE}")
    if not starts or not (events or ends or result.violated):
        raise CannotCheck(f"{module.name} has no initial state that leads to an event; check its Init and constants")
    if (length := int(starts[max(starts)])) < max(*starts, 1):
        raise CannotCheck(f"{module.name} finds no event to check: {module.events} has the length {length}")
    if not states and misfit:  # the bundled TLC prints no states for an error in a standard operator
        refused_at: int | None = max(events)
    elif result.violated or misfit:  # a violation belongs to the step that led to the last state
        refused_at = int((states if misfit else states[:-1] or states)[-1][POSITION]) if states else 1
    else:
        refused_at = None if ends else max(events)
    if refused_at is None:
        _require_no_doubt(module, result)
    names = {generated: name for generated, (_, name, _) in _formulas(module).items()}
    return Outcome(
        tlc=result,
        length=length,
        events=events,
        refused_at=refused_at and min(refused_at, length),
        broken=result.violated and names.get(result.violated, " or ".join(module.properties) or result.violated),
        mismatch=misfit,
        state={name: text for name, text in (states[-1] if states else {}).items() if name not in (POSITION, NOTES)},
        notes=next(iter(ends.values()), "{}"),
    )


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


def _formulas(module: TraceModule) -> dict[str, tuple[str, str, str]]:
    """Return the keyword, the original name and the text of each formula, by the name of a generated definition."""
    formulas = {}
    for number, (keyword, name, formula) in enumerate(module.formulas.kept):
        text = module.source.printer.operand(formula)
        if keyword != "PROPERTY":  # TLC reports a constant invariant as a mistake in the configuration
            text = f"{POSITION} = {POSITION} /\\ {text}"
        elif formula.level < Level.TEMPORAL:  # TLC would split the formula, and report the name of a part
            text = f"IF {text} THEN TRUE ELSE FALSE"
        formulas[f"Formula{number}__"] = keyword, name, text
    return formulas
