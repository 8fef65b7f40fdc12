"""The ways in which an audit alters an accepted trace. Nothing here runs TLC, or knows the format of a log.

A *plausible* value is one that a check of the field's type or range would let pass, such as the value of another event.
Only the refusal of a plausible value shows that a field is checked. An *absurd* value is far from all logged ones.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, Final, NamedTuple

from checker.tla.literals import CORRUPTION, INTEGER_MAX

MEMBERS_MAX: Final = 6
"""The number of members of one list that are removed in turn."""
POOL_MAX: Final = 50
"""The number of a field's logged values among which a plausible one is chosen."""


class Event(NamedTuple):
    """An event of a trace. `fields` is a JSON value, and `id` identifies the logged event, also in a copy."""

    kind: str
    fields: Any
    id: int


class Change(NamedTuple):
    """A way to alter events of one kind. `sort` is that of the gap, and `path` names a field, as `entries[].term`."""

    kind: str
    sort: str
    path: str = ""

    @property
    def name(self) -> str:
        return f"{self.sort} {self.kind}" + (f".{self.path}" if self.path else "")


@dataclass(frozen=True, eq=False)
class Variant:
    """A sequence of events to replay, which was made from the first `end` of the trace with the number `trace`."""

    trace: int
    events: Sequence[Event]
    end: int = 0


class Trial(NamedTuple):
    """A test that shows a change to be noticed if `original` is accepted and all of `altered` are refused."""

    original: Variant
    altered: Sequence[Variant]


class Sampling(NamedTuple):
    """The limits on the trials of one change.

    Attributes:
        sites: The number of events at which the change is tried.
        following: The least number of events that are replayed after such an event, or None for the whole trace.
        events: The total length of the altered traces after which no further site is begun.
    """

    sites: int
    following: int | None = None
    events: int = INTEGER_MAX


class _Site(NamedTuple):
    place: int
    trace: int


class Changes:
    """The changes that apply to the traces of one run, and the trials of each. The same traces give the same trials.

    `declared` returns further plausible values for a field, given the logged value. `may_swap` says, by their ids,
    whether the log itself leaves the order of two neighbours open. To swap these would change nothing.
    """

    def __init__(
        self,
        traces: Sequence[Sequence[Event]],
        sampling: Sampling,
        declared: Callable[[Change, Any], Iterable[Any]] = lambda change, value: (),
        may_swap: Callable[[int, int], bool] = lambda first, second: False,
    ) -> None:
        self._may_swap = may_swap
        self._traces = traces
        self._sampling = sampling
        self._declared = declared
        self._originals: dict[tuple[int, int], Variant] = {}
        self._sites = defaultdict[Change, dict[_Site, Hashable]](dict)
        """The events to which a change applies, each with a value that is equal for similar events."""
        self._values = defaultdict[tuple[str, str], dict[str, Any]](dict)
        """The distinct logged values by kind and path. The kind "" stands for all kinds."""
        for number, events in enumerate(traces):
            for place in range(len(events)):
                self._add(_Site(place, number))

    def __iter__(self) -> Iterator[Change]:
        return iter(sorted(self._sites))

    def trials(self, change: Change) -> Iterator[Trial]:
        """Yield the trials of a change, with the most promising first. The sort "range" tries absurd values."""
        rng, replayed = random.Random(change.name), 0
        for site in self._chosen(change._replace(sort="field") if change.sort == "range" else change):
            original, tried = self._original(site), []
            for sequences in self._altered(change, original.events, site.place, rng):
                if original.events not in sequences and all(sequences) and sequences not in tried:
                    tried.append(sequences)
                    replayed += sum(map(len, sequences))
                    yield Trial(original, [Variant(site.trace, each, original.end) for each in sequences])
            if replayed > self._sampling.events:
                return

    def _add(self, site: _Site) -> None:
        event, *following = self._traces[site.trace][site.place : site.place + 2]
        parts = [] if event.fields == {} else list(_parts(event.fields))
        shape = hash(frozenset((path, _category(value)) for path, value in parts))
        is_ordered = following and not self._may_swap(event.id, following[0].id)
        for sort in ("drop", "repeat", "swap") if is_ordered else ("drop", "repeat"):
            self._sites[Change(event.kind, sort)][site] = following[0].kind if following and sort != "repeat" else shape
        for path, value in parts:
            if value and isinstance(value, list):
                self._sites[Change(event.kind, "member", path)][site] = shape
                continue
            self._sites[Change(event.kind, "field", path)][site] = shape
            for pool in (self._values[event.kind, path], self._values["", path]):
                if len(pool) < POOL_MAX:
                    pool[repr(value)] = value

    def _chosen(self, change: Change) -> list[_Site]:
        """Return dissimilar events to alter. Early ones are preferred, because they need only short replays."""
        shapes, seen, ranks = self._sites[change], Counter[Hashable](), {}
        sites = sorted(shapes)
        if change.sort == "member":  # to refuse an empty list is only a check of range
            events = {site: self._traces[site.trace][site.place] for site in sites}
            sites = [site for site in sites if len(_first(events[site], change.path)) > 1] or sites
        for site in sites:
            alike = shapes[site], site.place.bit_length()
            ranks[site] = seen[alike], shapes[site] in seen
            seen.update([alike, shapes[site]])
        return sorted(sites, key=ranks.__getitem__)[: self._sampling.sites]

    def _original(self, site: _Site) -> Variant:
        """Return the part of a trace to replay for a site. Sites share such parts, as each must be replayed too."""
        events, step = self._traces[site.trace], self._sampling.following
        end = min((site.place // step + 2) * step, len(events)) if step else len(events)
        return self._originals.setdefault((site.trace, end), Variant(site.trace, list(events[:end]), end))

    def _altered(
        self, change: Change, events: Sequence[Event], place: int, rng: random.Random
    ) -> Iterator[list[list[Event]]]:
        """Yield the altered sequences of each trial at one site.

        Altering all later events of the kind too tests many at once. The site is also altered alone, because a spec
        may rightly allow a consistent change.
        """
        later = {at for at in range(place, len(events)) if events[at].kind == change.kind}

        def edited(places: Collection[int], edit: Callable[[Any], Any]) -> list[Event]:
            return [_edited(each, {change.path}, edit) if at in places else each for at, each in enumerate(events)]

        def once(old: Any, new: Any) -> list[Event]:
            return edited({place}, lambda each: new if each is old else each)

        match change.sort:
            case "field":
                for places in (later, {place}):
                    yield [edited(places, lambda each: self._plausible(change, each, rng))]
                # Only one of the two neighbours can be outside a range.
                if type(value := _first(events[place], change.path)) is int and abs(value) < INTEGER_MAX:
                    yield [once(value, value + step) for step in ((1, -1) if value else (1,))]
            case "range":
                yield from ([absurd(events, [change], sign)] for sign in (1, -1))
            case "member":
                members = _first(events[place], change.path)
                lost = sorted({*range(len(members))[: MEMBERS_MAX - 1], len(members) - 1})
                yield [once(members, members[:at] + members[at + 1 :]) for at in lost]
            case _:
                if change.sort == "swap":
                    later = {
                        at for at in later - {len(events) - 1} if not self._may_swap(events[at].id, events[at + 1].id)
                    }
                yield from ([_rearranged(change.sort, events, places)] for places in (later, {place}))

    def _plausible(self, change: Change, value: Any, rng: random.Random) -> Any:
        """Return another plausible value for a field, or the same value if there is none."""
        if isinstance(value, bool):
            return not value
        for kind in (change.kind, ""):
            known = (*self._values[kind, change.path].values(), *self._declared(change, value))
            if others := [each for each in known if each != value and (value is None or type(each) is type(value))]:
                return rng.choice(others)
        return value


def absurd(events: Sequence[Event], fields: Collection[Change], sign: int) -> list[Event]:
    """Return the events with absurd values in these fields. Numbers rise if `sign` is 1, and fall if it is -1."""
    amounts = count(CORRUPTION)  # each value gets its own, because a spec may rightly allow a consistent renaming

    def wrong(value: Any) -> Any:
        match value:
            case bool():
                return not value
            case int() | float():
                far = value + sign * (next(amounts) + 2 * abs(value))
                return far if abs(value) > INTEGER_MAX else max(-INTEGER_MAX, min(far, INTEGER_MAX))
            case str():
                return f"{value}?{next(amounts)}"
            case _:
                return [next(amounts)]

    return [_edited(event, {each.path for each in fields if each.kind == event.kind}, wrong) for event in events]


def _parts(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the path and value of each list and of each innermost field."""
    if value and isinstance(value, dict):
        for name, member in value.items():
            yield from _parts(member, f"{path}.{name}" if path else name)
        return
    yield path, value
    for item in value if isinstance(value, list) else ():
        yield from _parts(item, f"{path}[]")


def _first(event: Event, path: str) -> Any:
    """Return an event's first value at a path or, if there are lists at that path, the longest one."""
    values = (value for own, value in _parts(event.fields) if own == path)
    return max(values, key=lambda each: len(each) if isinstance(each, list) else 0)


def _category(value: Any) -> Hashable:
    """Return the aspect of a value that is likely to select a branch of an action: a word, or whether it is set."""
    return value if isinstance(value, str) and value.replace("_", "").isalpha() else bool(value)


def _edited(event: Event, paths: Collection[str], edit: Callable[[Any], Any]) -> Event:
    def visit(value: Any, path: str) -> Any:
        if value and isinstance(value, dict):
            return {name: visit(each, f"{path}.{name}" if path else name) for name, each in value.items()}
        if path in paths:
            return edit(value)
        return [visit(each, f"{path}[]") for each in value] if isinstance(value, list) else value

    return event._replace(fields=visit(event.fields, "")) if paths else event


def _rearranged(sort: str, events: Sequence[Event], places: Collection[int]) -> list[Event]:
    """Return the events with those at `places` dropped, repeated, or swapped with their successors."""
    if sort != "swap":
        copies = 0 if sort == "drop" else 2
        return [each for at, each in enumerate(events) for _ in range(copies if at in places else 1)]
    swapped = list(events)
    for at in sorted(places):
        if at + 1 < len(events) and swapped[at] is events[at]:
            swapped[at : at + 2] = events[at + 1], events[at]
    return swapped
