"""Explains why a trace module refuses a log: the event, the state before it, and the conjunct that is false.

The search is repeated up to the first states at the refused event, where checker/replay/probe.py finds the attempt to
consume the event that came closest.
"""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from checker.replay import probe
from checker.replay.evaluate import Evaluated
from checker.replay.explain import CAUSES_MAX, NOT_A_STEP, condition_lines, titled
from checker.tla import expression as ex
from checker.tla import tla_source, tla_value, tlc_config
from checker.tla.expression import Expression, Kind, canonical
from checker.tla.literals import as_json
from checker.tla.printer import Printer
from checker.tla.tla_value import Value, differences, parse
from checker.trace_module.inputs import reads_in, strings_in
from checker.trace_module.log import Log, fields_of, kind_field, kind_of
from checker.trace_module.module import TraceModule
from checker.trace_module.search import POSITION, REGISTER, Additions, Outcome, run_tlc
from checker.verdict import Anomaly, Conjunct, RefusedEvent, ShownEvent

STATES_MAX: Final = 10
"""The number of states at a refused event in which the nearest attempt is looked for."""
EARLIER_SHOWN: Final = 3
_INVERTED: Final = "if this violation is how the module signals success, name the formula with --set-aside"


def explain(module: TraceModule, log: Log, outcome: Outcome, timeout_s: float | None) -> Anomaly:
    """Return the anomaly for a refused log. This runs TLC again, unless TLC has already named the cause."""
    position, field = outcome.refused_at, kind_field(log.records, module.strings)
    assert position is not None
    events = {at: as_json(parse(text)) for at, text in outcome.events.items() if at <= position}
    kind, line = kind_of(events.get(position, {}), field), _lines(log, events).get(position, 0)
    if outcome.broken:
        watched = {*module.source.variables_behind(module.source.named(outcome.broken))} & {*module.position_variables}
        note = _INVERTED if watched and position >= outcome.length else ""
        found = Evaluated(state=dict(outcome.state), note=note, reason=f"{outcome.broken} is violated")
    elif outcome.mismatch:
        found = Evaluated(state=dict(outcome.state), reason=f"its values do not fit the spec: {outcome.mismatch}")
    else:
        others = {kind_of(each, field) for each in log.records} - {kind}
        found = _nearest_attempt(module, log, position, kind, others, timeout_s)
    earlier = [f"{at} {json.dumps(events[at])}" for at in sorted(events, reverse=True) if at < position]
    state = [f"{name}: {text}" for name, text in found.state.items()]
    lines = [
        f"{log.file}{f':{line}' if line else ''}: {kind}, event {position} of {outcome.length}: {found.reason}",
        *titled("the event", [json.dumps(events[position])] if position in events else []),
        *condition_lines(found.conjuncts),
        *titled("the state that violates it" if outcome.broken else "the state before it", state),
        *titled("the preceding events, newest first", earlier[:EARLIER_SHOWN]),
        *([f"  {found.note}"] if found.note else []),
    ]
    context = [_shown(at, events[at], field) for at in sorted(events)[-CAUSES_MAX:]] if position in events else []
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

    def false_conjunct(self, formula: Expression, sides: Sequence[Value], of: str) -> Conjunct:
        text, place = self._source.text(formula), self._source.place(formula)
        if len(sides) != 2:
            return Conjunct(text, False, of=of, place=place)
        found = differences(sides[0], formula.name, sides[1], None, _undecoded)
        return Conjunct(text, False, self.show("", sides[0]), self.show("", sides[1]), of, found, place=place)


class _EventCopy(probe.InstrumentedCopy):
    """An instrumented copy of those parts of a next-state relation that may consume one kind of event."""

    def __init__(self, module: TraceModule, kind: str, others: Collection[str], *, is_thorough: bool) -> None:
        definitions = module.source.definitions.items()
        called = frozenset(name for name, each in definitions if module.replacements.misapplied_in(each.body))
        super().__init__(module.source, called, is_thorough=is_thorough)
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


def _nearest_attempt(
    module: TraceModule, log: Log, position: int, kind: str, others: Collection[str], timeout_s: float | None
) -> Evaluated:
    presenter = _PlainValues(module.source)
    for is_thorough in (True, False):  # see `probe.probe`
        copy = _EventCopy(module, kind, others, is_thorough=is_thorough)
        consumes = f"({copy.formula(module.next, module.source.printer)} /\\ ({module.position})' > {position})"
        # From the highest position on, the register also counts the states at that position.
        count = f"TLCGet({REGISTER})"
        counts = f'TLCSet({REGISTER}, {count} + 1) /\\ ({count} >= {position + STATES_MAX} => TLCSet("exit", TRUE))'
        probed = f"Probed__ == {POSITION} = {position} => ({probe.attempts_at('1', presenter, consumes)} /\\ {counts})"
        result = run_tlc(module, log, timeout_s, Additions("\n".join([*copy.definitions, probed]), "(Probed__ = TRUE)"))
        if result.error is None:
            if states := probe.dead_ends(result.printed).get(1):
                return probe.nearest_attempt(presenter, copy, states)
            names = dict.fromkeys(name for keyword, name, _ in module.formulas.kept if keyword == "CONSTRAINT")
            constraints = " or ".join([*names, *tlc_config.names(module.config, "ACTION_CONSTRAINT")])
            breaks = f"breaks the constraint {constraints} or " if constraints else ""
            return Evaluated(reason=f"a step consumes it, but {breaks}does not lead to the final state")
    return Evaluated(note=f"TLC could not look into the action: {result.error}")


def _lines(log: Log, events: Mapping[int, Any]) -> dict[int, int]:
    """Return the line of each event that is an unchanged record of the log, by its position."""

    def comparable(value: Any) -> set[tuple[str, Any]]:
        """TLC changes large numbers and fractions, and does not tell an empty object from an empty array."""
        fields = (pair for pair in fields_of(value) if isinstance(pair[1], int | float) or pair[1])
        return {(path, each if isinstance(each, str) else int(each) % 2**32) for path, each in fields}

    records, lines, start = list(map(comparable, log.records)), {}, 0
    for position in sorted(events):
        with suppress(ValueError):
            start = records.index(comparable(events[position]), max(start, position - 1)) + 1
            lines[position] = log.lines[start - 1]
    return lines


def _shown(position: int, event: Any, field: str) -> ShownEvent:
    fields = {path: json.dumps(value) for path, value in fields_of(event) if path != field}
    return ShownEvent(str(position), "log", kind_of(event, field), fields=fields)


def _undecoded(domain: str, number: int) -> str:
    return str(number)
