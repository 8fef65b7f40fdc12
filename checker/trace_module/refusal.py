"""Explains why a trace module refuses a log: the event, the state before it, and the conjunct that is false.

The search is repeated up to the first states at the refused event, where checker/replay/probe.py finds the attempt to
consume the event that came closest.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from checker.replay import probe
from checker.replay.evaluate import Evaluated
from checker.replay.explain import CAUSES_MAX, NOT_A_STEP, condition_lines, titled
from checker.tla import tla_source, tla_value
from checker.tla.literals import as_json
from checker.tla.tla_value import Value, differences, parse
from checker.trace_module.inputs import text_behind
from checker.trace_module.log import Log, fields_of, kind_field, kind_of
from checker.trace_module.module import TraceModule, variables_behind
from checker.trace_module.search import POSITION, REGISTER, Additions, Outcome, run_tlc
from checker.verdict import Anomaly, Conjunct, RefusedEvent, ShownEvent

STATES_MAX: Final = 10
"""The number of states at a refused event in which the nearest attempt is looked for."""
EARLIER_SHOWN: Final = 3
_INVERTED: Final = "if this violation is how the module signals success, remove the formula from the configuration"


def explain(module: TraceModule, log: Log, outcome: Outcome, timeout_s: float | None) -> Anomaly:
    """Return the anomaly for a refused log. This runs TLC again, unless TLC has already named the cause."""
    position, field = outcome.refused_at, kind_field(log.records, module.strings)
    assert position is not None
    events = {at: as_json(parse(text)) for at, text in outcome.events.items() if at <= position}
    kind, line = kind_of(events.get(position, {}), field), _lines(log, events).get(position, 0)
    if outcome.broken:
        watched = {*variables_behind(module.source, outcome.broken)} & {
            *variables_behind(module.source, module.position)
        }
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
    )
    return Anomaly(outcome.broken or NOT_A_STEP, "\n".join(lines), key=str(log.file), event=event)


class _PlainValues:
    """A `probe.Presenter` that shows values as they are, because no manifest has encoded them."""

    def __init__(self, variables: Sequence[str]) -> None:
        self.state_probes = {name: name for name in variables}

    def state(self, values: Mapping[str, Value]) -> tuple[dict[str, str], list[str]]:
        return {name: self.show(name, value) for name, value in values.items()}, []

    def show(self, name: str, value: Value) -> str:
        return tla_value.show(value, None, _undecoded)

    def false_conjunct(self, text: str, sides: Sequence[Value], of: str) -> Conjunct:
        if (compared := tla_source.comparison(text)) is None or len(sides) != 2:
            return Conjunct(text, False, of=of)
        found = differences(sides[0], compared[1], sides[1], None, _undecoded)
        return Conjunct(text, False, self.show("", sides[0]), self.show("", sides[1]), of, found)


class _EventCopy(probe.InstrumentedCopy):
    """An instrumented copy of those parts of a next-state relation that may consume one kind of event."""

    def __init__(self, module: TraceModule, kind: str, others: Collection[str], *, is_thorough: bool) -> None:
        super().__init__(module.source, frozenset(), is_thorough=is_thorough)
        variables = "|".join(variables_behind(module.source, module.position))
        self._advances = re.compile(rf"\b({variables})'(?!\s*=\s*\1\b\s*[^\s+])")
        self._kind, self._others = kind, others

    def worth_showing(self, disjuncts: Sequence[str]) -> Sequence[str]:
        texts = {each: self._action_text(each) for each in disjuncts}
        consuming = [each for each in disjuncts if self._advances.search(texts[each])] or disjuncts
        own = [each for each in consuming if f'"{self._kind}"' in texts[each]]
        is_dispatch = any(f'"{other}"' in texts[each] for each in {*consuming} - {*own} for other in self._others)
        return own if own and is_dispatch else consuming

    def _action_text(self, formula: str) -> str:
        """Return the text behind a formula, without the constants that the module derives from the whole log."""
        names = self.source.used_by(re.findall(r"\w+(?:!\w+)*", formula))
        own = (
            each for each in names if self.source.levels[each] or "Deserialize" not in text_behind(self.source, each)
        )
        return "\n".join([formula, *(self.source.definitions[each].body for each in own), "."])

    def _scores(self, conjuncts: Sequence[str]) -> Iterator[str]:
        return iter(())  # the fields of an event exist only if the conjunct about its kind has held


def _nearest_attempt(
    module: TraceModule, log: Log, position: int, kind: str, others: Collection[str], timeout_s: float | None
) -> Evaluated:
    presenter = _PlainValues(module.source.variables)
    for is_thorough in (True, False):  # see `probe.probe`
        copy = _EventCopy(module, kind, others, is_thorough=is_thorough)
        consumes = f"({copy.formula(module.next)} /\\ ({module.position})' > {position})"
        # From the highest position on, the register also counts the states at that position.
        count = f"TLCGet({REGISTER})"
        counts = f'TLCSet({REGISTER}, {count} + 1) /\\ ({count} >= {position + STATES_MAX} => TLCSet("exit", TRUE))'
        probed = f"Probed__ == {POSITION} = {position} => ({probe.attempts_at('1', presenter, consumes)} /\\ {counts})"
        result = run_tlc(module, log, timeout_s, Additions("\n".join([*copy.definitions, probed]), "(Probed__ = TRUE)"))
        if result.error is None:
            if states := probe.dead_ends(result.printed).get(1):
                return probe.nearest_attempt(presenter, copy, states)
            return Evaluated(reason="a step consumes it, but breaks a constraint or does not lead to the final state")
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
