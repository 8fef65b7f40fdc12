"""Explains why a trace module refuses a log: the event, the state before it, and the conjunct that is false.

The run that finds a violated invariant also prints why it is false. If no step consumes an event, the search is
repeated from a checkpoint to the first states at that event, where checker/replay/probe.py finds the attempt that came
closest. That needs a copy of the actions for this kind of event, which would slow down a run that accepts its log.
"""

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any, Final

import msgspec

from checker.replay import path, probe
from checker.replay.evaluate import EVENTS_BEFORE, VISITED_MAX, Evaluated
from checker.replay.explain import NOT_A_STEP, RAW_CHARACTERS_MAX, condition_lines, titled
from checker.replay.reasons import Reasons
from checker.support.terminal import one_line
from checker.tla import expression as ex
from checker.tla import temporal, tla_source, tla_value, tlc_config
from checker.tla.expression import Expression, Kind, canonical
from checker.tla.literals import as_json
from checker.tla.marks import Mark
from checker.tla.printer import Printer
from checker.tla.tla_value import Value, cut, differences, parse
from checker.trace_module.checkpoints import resuming
from checker.trace_module.inputs import reads_in, strings_in
from checker.trace_module.log import UNNAMED, Log, columns, fields_of, kind_field, kind_of
from checker.trace_module.module import TraceModule
from checker.trace_module.search import POSITION, REGISTER, Additions, Outcome, run_tlc
from checker.verdict import Anomaly, Conjunct, RefusedEvent, ShownEvent

STATES_MAX: Final = 10
"""The number of states at a refused event in which the nearest attempt is looked for."""
EARLIER_SHOWN: Final = 3
_WHY: Final = Mark("why")
_INVERTED: Final = "if this violation is how the module signals success, name the formula with --set-aside"


def reasons_of(module: TraceModule) -> tuple[Reasons, dict[int, str]]:
    """Return `Additions.reasons` for the module's invariants, after the builder that can read their values."""
    source = module.source
    builder = Reasons(source.without(_not_copied(module)))
    return builder, {
        number: builder.expression(_body(module, formula), source.printer)
        for number, (keyword, _, formula) in enumerate(module.formulas.kept)
        if keyword == "INVARIANT"
    }


def explain(module: TraceModule, log: Log, outcome: Outcome, timeout_s: float | None) -> Anomaly:
    """Return the anomaly for a refused log. This runs TLC again, unless TLC has already named the cause."""
    position, fields, steps = outcome.refused_at, columns(log.records), outcome.path
    assert position is not None
    field, first = kind_field(fields, module.strings), max(1, position - EVENTS_BEFORE)
    is_selection = outcome.length != len(log.records)
    needed = range(1 if is_selection else first, position + 1)
    events = {at: as_json(parse(text)) for at, text in sorted(outcome.events.items()) if at in needed}
    indices = _indices(log, events, is_selection=is_selection)
    events = {at: log.records[indices[at]] if at in indices else each for at, each in events.items() if at >= first}
    lines_of = {at: log.lines[index] for at, index in indices.items()}
    kind, line = kind_of(events.get(position, {}), field), lines_of.get(position, 0)
    last = dict(steps[-1][1]) if steps else {}
    if outcome.broken:
        watched = {*module.source.variables_behind(module.source.named(outcome.broken))} & {*module.position_variables}
        note = _INVERTED if watched and position >= outcome.length else ""
        found = Evaluated(
            _violated(module, log, outcome, timeout_s), last, note=note, reason=f"{outcome.broken} is violated"
        )
    elif outcome.mismatch:
        found = Evaluated(state=last, reason=f"its values do not fit the spec: {outcome.mismatch}")
    else:
        others = {UNNAMED, *map(one_line, set(map(str, fields.get(field, ()))))} - {kind}
        found = _nearest_attempt(module.unchecked, log, outcome, kind, others, timeout_s)
        moments = path.paths(found.printed).get(1, [])
        if moments and moments[-1].cursor == position:
            steps = [(each.cursor, dict(zip(module.source.variables, each.texts, strict=True))) for each in moments]
    earlier = [f"{at} {json.dumps(events[at])}" for at in sorted(events, reverse=True) if at < position]
    state = [f"{name}: {text}" for name, text in found.state.items()]
    side = "after" if steps and steps[-1][0] > position else "before"
    lines = [
        f"{log.file}{f':{line}' if line else ''}: {kind}, event {position} of {outcome.length}: {found.reason}",
        *titled("the event", [json.dumps(events[position])] if position in events else []),
        *condition_lines(found.conjuncts),
        *titled("the state that violates it" if outcome.broken else f"the state {side} it", state),
        *titled("the preceding events, newest first", earlier[:EARLIER_SHOWN]),
        *([f"  {found.note}"] if found.note else []),
    ]
    shown = {at: _shown(log, at, each, field, lines_of.get(at, 0)) for at, each in events.items()}
    context = _with_states(module, shown, steps) if position in events else []
    event = RefusedEvent(
        id=str(position),
        action=kind,
        position=position,
        file=str(log.file),
        line=line,
        conjuncts=found.conjuncts,
        state=found.state,
        context=context,
        violated=outcome.broken or "",
        unchecked_events=max(0, outcome.length - position),
    )
    return Anomaly(outcome.broken or NOT_A_STEP, "\n".join(lines), key=str(log.file), event=event)


class _PlainValues:
    """A `probe.Presenter` that shows values as they are, because no manifest has encoded them."""

    def __init__(self, source: tla_source.Source) -> None:
        self._source = source
        self.state_probes = {name: name for name in source.variables}

    def state(self, values: Mapping[str, Value]) -> tuple[dict[str, str], list[str]]:
        return {name: self.show(name, value) for name, value in values.items()}, []

    def show(self, name: str, value: Value) -> str:
        return tla_value.show(value, None, _undecoded)

    def compare(self, name: str, old: Value, new: Value) -> list[str]:
        return tla_value.changes(name, old, new, None, _undecoded)

    def false_conjunct(self, formula: Expression, sides: Sequence[Value], of: str) -> Conjunct:
        text, place = self._source.text(formula), self._source.place(formula)
        if len(sides) != 2:
            return Conjunct(text, False, of=of, place=place)
        found = differences(sides[0], formula.name, sides[1], None, _undecoded)
        return Conjunct(text, False, self.show("", sides[0]), self.show("", sides[1]), of, found, place=place)


class _EventCopy(probe.InstrumentedCopy):
    """An instrumented copy of those parts of a next-state relation that may consume one kind of event."""

    def __init__(self, module: TraceModule, kind: str, others: Collection[str], *, is_thorough: bool) -> None:
        super().__init__(module.source, _not_copied(module), is_thorough=is_thorough)
        self._position = set(module.position_variables)
        self._kind, self._others = kind, others

    def worth_showing(self, disjuncts: Sequence[Expression]) -> Sequence[Expression]:
        behind = {each: self._behind(each) for each in disjuncts}
        consuming = [each for each in disjuncts if self._advances(behind[each])] or disjuncts
        own = [each for each in consuming if self._kind in strings_in(behind[each])]
        is_dispatch = any(strings_in(behind[each]).intersection(self._others) for each in {*consuming} - {*own})
        return own if own and is_dispatch else consuming

    def _behind(self, formula: Expression) -> list[Expression]:
        """Return the expressions behind a formula, without the constants that the module derives from the whole log."""
        bodies = (self.source.definitions[each].body for each in self.source.used_by(formula.names(Kind.DEFINITION)))
        own = (body for body in bodies if body.level or not reads_in(self.source.behind(body)))
        return [each for body in (formula, *own) for each in body.walk()]

    def _advances(self, expressions: Sequence[Expression]) -> bool:
        """Return whether a variable `i` of the position is primed anywhere but in `i' = i`."""
        primed = {each for each in expressions if each.operator == ex.PRIME and each.operands[0].name in self._position}
        equations = (each.operands for each in expressions if each.operator == "=" and each.operands[0] in primed)
        return bool(primed - {left for left, right in equations if canonical(left.operands[0]) == canonical(right)})

    def _scores(self, conjuncts: Sequence[Expression], printer: Printer) -> Iterator[str]:
        return iter(())  # the fields of an event exist only if the conjunct about its kind has held


def _not_copied(module: TraceModule) -> frozenset[str]:
    """Return the definitions whose bodies would mean something else in a copy."""
    definitions = module.source.definitions.items()
    return frozenset(name for name, each in definitions if module.replacements.misapplied_in(each.body))


def _body(module: TraceModule, formula: Expression) -> Expression:
    """Return the definition of a formula that is only a name, if it may be copied."""
    is_name = formula.kind == Kind.DEFINITION and not formula.operands
    body = module.source.expanded(formula) if is_name else None
    return body if body and not module.replacements.misapplied_in(body) else formula


def promises_of(module: TraceModule, name: str) -> Iterator[tuple[Expression, bool]]:
    """Yield what each step must satisfy for an invariant or a property to hold, and whether that is an invariant."""
    for keyword, own, formula in module.formulas.kept:
        if keyword == "INVARIANT" and own == name:
            yield formula, True
        elif keyword == "PROPERTY" and own in name.split(" or "):
            parts = (each for each in temporal.parts(module.source, formula) if each.kind != "initial")
            yield from ((each.formula.operands[0], each.kind == "invariant") for each in parts)


def _violated(module: TraceModule, log: Log, outcome: Outcome, timeout_s: float | None) -> list[Conjunct]:
    """Return the violated invariant or property, with the values that make it false. A property takes another run."""
    builder, source = reasons_of(module)[0], module.source
    found, formulas = outcome.reason, [each[2] for each in module.formulas.kept]
    if found is None:
        promises = promises_of(module, outcome.broken or "")
        formulas = [each for each, is_invariant in promises if not is_invariant and source.can_print(each)]
        tests = [
            f"(IF {source.printer.operand(each)} THEN TRUE"
            f" ELSE {_WHY.print(str(number), builder.expression(each, source.printer))})"
            for number, each in enumerate(formulas)
        ]
        additions = Additions(after=" /\\ ".join(tests), prints_events=False)
        found = next(_WHY.found_in(run_tlc(module, log, timeout_s, additions).printed), None) if tests else None
    if found is None:
        return []
    presenter, formula = _PlainValues(source), formulas[found[0]]
    lines = list(builder.lines(parse(found[1]), presenter.show, presenter.false_conjunct))
    return [Conjunct(source.text(formula), False, differences=lines, place=source.place(formula))]


def _nearest_attempt(
    module: TraceModule, log: Log, outcome: Outcome, kind: str, others: Collection[str], timeout_s: float | None
) -> Evaluated:
    presenter, position = _PlainValues(module.source), outcome.refused_at
    assert position is not None
    first, variables = max(1, position - EVENTS_BEFORE), module.source.variables
    visiting = path.visiting(path.Progress("1", POSITION), str(first), str(position), variables, VISITED_MAX)
    for is_thorough in (True, False):  # see `probe.probe`
        copy = _EventCopy(module, kind, others, is_thorough=is_thorough)
        consumes = f"({copy.formula(module.next, module.source.printer)} /\\ ({module.position})' > {position})"
        # From the highest position on, the register also counts the states at that position.
        count = f"TLCGet({REGISTER})"
        counts = f'TLCSet({REGISTER}, {count} + 1) /\\ ({count} >= {position + STATES_MAX} => TLCSet("exit", TRUE))'
        probed = f"Probed__ == {POSITION} = {position} => ({probe.attempts_at('1', presenter, consumes)} /\\ {counts})"
        additions = Additions(
            "\n".join([*copy.definitions, visiting, probed]), "((Visit__ /\\ Probed__) = TRUE)", prints_events=False
        )
        resumed = resuming(module, outcome, first, additions)
        result = run_tlc(module, log, timeout_s, resumed or additions)
        if resumed and (result.error or not probe.dead_ends(result.printed).get(1)):
            result = run_tlc(module, log, timeout_s, additions)
        if result.error is None:
            if states := probe.dead_ends(result.printed).get(1):
                return replace(probe.nearest_attempt(presenter, copy, states), printed=result.printed)
            names = dict.fromkeys(name for keyword, name, _ in module.formulas.kept if keyword == "CONSTRAINT")
            constraints = " or ".join([*names, *tlc_config.names(module.config, "ACTION_CONSTRAINT")])
            breaks = f"breaks the constraint {constraints} or " if constraints else ""
            reason = f"a step consumes it, but {breaks}does not lead to the final state"
            return Evaluated(reason=reason, printed=result.printed)
    return Evaluated(note=f"TLC could not look into the action: {result.error}")


def _indices(log: Log, events: Mapping[int, Any], *, is_selection: bool) -> dict[int, int]:
    """Return the index in `log.records` of each event that is an unchanged record, by its position.

    If the module selects among the records, `events` must begin with the first event.
    """

    def comparable(value: Any) -> frozenset[tuple[str, Any]]:
        """TLC does not tell an empty object from an empty array."""
        return frozenset(pair for pair in fields_of(value) if isinstance(pair[1], int) or pair[1])

    if not is_selection and all(comparable(each) == comparable(log.records[at - 1]) for at, each in events.items()):
        return {at: at - 1 for at in events}
    indices, found, start = defaultdict[object, list[int]](list), {}, 0
    for index, record in enumerate(log.records):
        indices[comparable(record)].append(index)
    for position, event in events.items():
        equal = indices[comparable(event)]
        if (at := bisect_left(equal, max(start, position - 1))) < len(equal):
            found[position], start = equal[at], equal[at] + 1
    return found


def _shown(log: Log, position: int, event: Any, field: str, line: int) -> ShownEvent:
    fields = {name: json.dumps(value) for name, value in fields_of(event) if name != field}
    raw = cut(log.texts[line - 1] if line else json.dumps(event), RAW_CHARACTERS_MAX)
    return ShownEvent(
        str(position), "log", kind_of(event, field), fields=fields, file=str(log.file), line=line, raw=raw
    )


def _with_states(
    module: TraceModule, events: Mapping[int, ShownEvent], steps: Sequence[tuple[int, Mapping[str, str]]]
) -> list[ShownEvent]:
    """Return the events with the states that they have led to. `steps` has the position and the state along a path."""
    states: list[Mapping[str, str]] = []
    taken, guessed = list[tuple[int, int]](), 0
    for (position, before), (following, after) in pairwise(steps):
        if position in events:
            states = states or [before]
            if following > position:
                states.append(after)
                taken.append((position, guessed))
            guessed = 0 if following > position else guessed + 1
    states = [{name: text for name, text in each.items() if name not in module.position_variables} for each in states]
    presenter, shown = _PlainValues(module.source), dict(events)
    changes = path.state_changes(states, presenter.show, presenter.compare)
    for (position, guessed), (state, lines) in zip(taken, changes, strict=True):
        shown[position] = msgspec.structs.replace(shown[position], state=state, changes=lines, guessed=guessed)
    return list(shown.values())


def _undecoded(domain: str, number: int) -> str:
    return str(number)
