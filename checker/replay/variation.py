"""Tests whether fields matter: replays parts of an accepted run, each with another value in one field of one event.

A field matters if TLC refuses one such variant, or cannot evaluate it. The members of a record are varied separately.
Values that other events have in the field come first, since an invented one often stops TLC with an error, and the
remaining variants then need another run.
"""

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from msgspec import UNSET

from checker.replay.replay import Replay
from checker.tla.literals import corrupted
from checker.trace.pack import PackedTrace

EventField = tuple[str, str]
"""A pair of an event kind and one of its fields. The field is a name, or a path such as `message.term`."""

SEARCHED_EVENTS_MAX: Final = 20_000
"""The maximum number of a run's events that are searched for occurrences of the fields to vary."""
STEPS_MAX: Final = 9
"""The number of early occurrences of a field to consider. Every fourth of them and the last get an altered value."""
FOLLOWING_EVENTS: Final = 100
"""The number of events to replay after an altered event, because only a later event may contradict the new value."""
REPLAYED_EVENTS_MAX: Final = 5_000
"""The maximum total number of events in the altered traces that one run of TLC replays."""
BUDGET_S: Final = 20.0
"""The total time limit for all runs of TLC that try altered fields."""


@dataclass(frozen=True, slots=True)
class _Occurrence:
    """An occurrence of a field in one event. If the value is a record, `member` names the entry to vary."""

    trace: PackedTrace
    place: int
    column: int
    domain: str
    value: Any
    member: str | None

    @property
    def varied(self) -> Any:
        return self.value if self.member is None else self.value[self.member]

    @property
    def ordinal(self) -> int:
        return self.trace.rows[self.place][self.column]


def vary(replay: Replay, fields: Collection[EventField]) -> tuple[set[EventField], set[EventField]]:
    """Replay parts of an accepted run with altered values in `fields`, to find the fields that the spec ignores.

    Returns:
        The fields for which TLC accepted every altered trace, and the fields that could not be tried within the limits
        on time and events. A field for which an altered trace was refused is in neither set.
    """
    occurrences = _occurrences(replay, fields) if fields else {}
    untested = set(fields) - {(kind, path.partition(".")[0]) for kind, path in occurrences}
    accepted, end = set[EventField](), time.monotonic() + BUDGET_S
    for is_invented in (False, True):
        variants = {name: list(_variants(replay, own, is_invented)) for name, own in occurrences.items()}
        while (left_s := end - time.monotonic()) > 0 and (batch := _batch(variants)):
            results = replay.try_traces([trace for _, trace in batch], left_s)
            if not results:
                break
            refused = {batch[number][0] for number, is_accepted in results.items() if not is_accepted}
            for name in {batch[number][0] for number in results}:
                del variants[name]
                if name in refused:
                    del occurrences[name]
                elif is_invented:
                    accepted.add(name)
    return accepted, untested | (occurrences.keys() - accepted)


def _occurrences(replay: Replay, fields: Collection[EventField]) -> dict[EventField, list[_Occurrence]]:
    found: dict[EventField, list[_Occurrence]] = {}
    for trace in replay.first_segments(SEARCHED_EVENTS_MAX):
        for place, record in enumerate(replay.packer.records(trace.indices)):
            kind = replay.manifest.kinds[replay.traces.kind_of(trace.indices[place])]
            for column, (name, domain) in enumerate(kind.fields.items(), start=2):
                value = getattr(record, name)
                if (kind.name, name) not in fields or value is UNSET:
                    continue
                is_record = isinstance(value, dict) and value and not value.keys() & {"#set", "#map"}
                for member in value if is_record else [None]:
                    occurrence = _Occurrence(trace, place, column, domain, value, member)
                    found.setdefault((kind.name, f"{name}.{member}" if is_record else name), []).append(occurrence)
    return found


def _variants(replay: Replay, occurrences: Sequence[_Occurrence], is_invented: bool) -> Iterator[PackedTrace]:
    """Yield copies of traces in each of which one occurrence of a field has another value.

    The last initial event and a few early steps are varied, because the first step is often a special case. The value
    is taken from another occurrence, unless `is_invented` is true.
    """
    initial = [each for each in occurrences if each.place < each.trace.initial]
    steps = [each for each in occurrences if each.place >= each.trace.initial][:STEPS_MAX]
    for each in (*initial[-1:], *steps[:-1:4], *steps[-1:]):
        others = (other for other in occurrences if other.trace is each.trace and other.varied != each.varied)
        other = None if is_invented else next(others, each)
        row = [*each.trace.rows[each.place]]
        row[each.column] = _ordinal(replay, each, other)
        if row[each.column] != each.ordinal:
            end = max(each.place + 1, each.trace.initial) + FOLLOWING_EVENTS
            rows = [*each.trace.rows[: each.place], row, *each.trace.rows[each.place + 1 : end]]
            yield replace(each.trace, indices=each.trace.indices[:end], rows=rows)


def _ordinal(replay: Replay, own: _Occurrence, other: _Occurrence | None) -> int:
    """Return the ordinal that the field `own` would have with the value of `other`, or an invented value for None."""
    ordinals = replay.packer.ordinals
    table = ordinals.tables[own.domain]
    if own.member is not None:
        return table[own.value | {own.member: other.varied if other else corrupted(own.varied)}]
    if other is not None:
        return other.ordinal
    match replay.manifest.domains[own.domain].type:
        case "set":
            return table[() if own.value else replay.traces.nodes]
        case "list":
            return table[() if own.value else (0,)]
        case _:
            return ordinals.another(own.domain, own.ordinal)


def _batch(variants: dict[EventField, list[PackedTrace]]) -> list[tuple[EventField, PackedTrace]]:
    """Return (field, altered trace) for all variants of as many fields as fit into one run of TLC."""
    batch: list[tuple[EventField, PackedTrace]] = []
    left = REPLAYED_EVENTS_MAX
    for name, traces in variants.items():
        if (events := sum(len(trace.rows) for trace in traces)) <= left:
            batch += ((name, trace) for trace in traces)
            left -= events
    return batch
