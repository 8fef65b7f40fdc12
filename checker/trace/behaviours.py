"""From a run to the sequences of events that TLC replays: one behaviour for each key, cut into segments at snapshots.

Keys are independent, so the cost grows linearly with the run.

A snapshot is an event with the value of every variable. It ends one segment, where it is compared with the state, and
begins the next, whose initial state it is. So a behaviour is accepted if and only if all its segments are, and they can
be replayed in parallel.
"""

from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec
from msgspec import UNSET

from checker.errors import CannotCheck
from checker.trace.load import EVERY_KEY, NO_KEY, Traces, load
from checker.trace.logs import load_logs
from checker.trace.manifest import Manifest
from checker.trace.mapping import lookup
from checker.trace.order import ordered
from checker.trace.slots import slot_of


@dataclass(frozen=True, slots=True)
class Segment:
    """The events of a key's behaviour from position `offset` (from 0) to the next cut. Most behaviours are just one."""

    key: int
    offset: int
    indices: "array[int]"


def read_traces(run: Path, manifest: Manifest, more_dirs: Sequence[Path] = ()) -> Traces:
    """The events of a run, from its traces or its logs. Raises CannotCheck if they are malformed."""
    traces = load(run, manifest, more_dirs) if manifest.log is None else load_logs(run, manifest)
    traces.notes.extend(_never_logged(traces, manifest))
    return traces


def behaviours_of(traces: Traces, manifest: Manifest, seed: int | None = None) -> list["array[int]"]:
    """For each key, the indices of its events in the manifest's order. Raises CannotCheck if there is no such order."""
    behaviours = by_key(traces, ordered(traces, manifest.order, seed))
    if manifest.spec is None or not manifest.spec.initial:
        return behaviours
    return [_initial_first(traces, manifest.spec.initial, behaviour) for behaviour in behaviours]


def only_since(traces: Traces, behaviours: list["array[int]"], since_ms: int) -> list["array[int]"]:
    """The behaviours in which some node's last event is at `since_ms` or later, whole; the others become empty."""

    def is_recent(behaviour: "array[int]") -> bool:
        last = {traces.source[index]: index for index in behaviour}
        return any(traces.event(index).time_ms >= since_ms for index in last.values())

    return [behaviour if is_recent(behaviour) else behaviour[:0] for behaviour in behaviours]


def segments_of(traces: Traces, manifest: Manifest, key: int, behaviour: "array[int]") -> Iterator[Segment]:
    """Cut a behaviour at snapshots. Neighbouring segments share the snapshot between them."""
    begin = 0
    if manifest.spec is not None and not manifest.spec.properties:  # a property may have an initial predicate
        length, initial = manifest.spec.segment_events, initial_events(traces, manifest, behaviour)
        for place in range(initial, len(behaviour) - length):
            if place - begin >= length and manifest.kinds[traces.kind_of(behaviour[place])].transition.snapshot:
                yield Segment(key, begin, behaviour[begin : place + 1])
                begin = place
    yield Segment(key, begin, behaviour[begin:] if begin else behaviour)


def initial_events(traces: Traces, manifest: Manifest, behaviour: "array[int]") -> int:
    """How many events at the start of a behaviour describe its initial state."""
    kinds = manifest.spec.initial if manifest.spec else ()
    return next((place for place, index in enumerate(behaviour) if traces.kind_of(index) not in kinds), len(behaviour))


def _initial_first(traces: Traces, kinds: tuple[str, ...], behaviour: "array[int]") -> "array[int]":
    """Move each node's initial events to the front, so that every prefix that is replayed starts in the same state."""
    initial, steps = array("l"), array("l")
    started: set[str] = set()
    for index in behaviour:
        if traces.kind_of(index) not in kinds:
            started.add(traces.node(index))
        (steps if traces.node(index) in started else initial).append(index)
    if steps and not initial:
        raise CannotCheck(f"{traces.place(steps[0])}: no node begins with {' or '.join(kinds)}; see spec.initial")
    return initial + steps


def _never_logged(traces: Traces, manifest: Manifest) -> Iterator[str]:
    """A misspelt path of a field that may be missing would silently switch its check off."""
    paths = {
        kind.name: {
            each.path or name for name, each in kind.sources.items() if each.optional or each.default is not None
        }
        for kind in manifest.kinds.values()
    }
    found: dict[str, bool] = {}
    for index in range(len(traces) if any(paths.values()) else 0):
        for path in paths.get(traces.kind_of(index), ()):
            found[path] = found.get(path) or lookup(traces.record(index), path) is not UNSET
    yield from (f"no event has the field {path!r}" for path in sorted(found) if not found[path])


def by_key(traces: Traces, order: Iterable[int]) -> list["array[int]"]:
    """For each key, numbered by its place in `traces.keys`, the indices of its events in the given order.

    An event of every key goes into all behaviours, or only into those of the slots that it lists. Raises CannotCheck if
    its list of slots is malformed. It is left out where no event names the trace's constants, such as its replicas:
    with their defaults, it would be checked for nodes that have nothing to do with the key.
    """
    behaviours = [array("l") for _ in traces.keys]
    appends = [behaviour.append for behaviour in behaviours]
    keys = traces.key
    for index in order:
        key = keys[index]
        if key >= 0:
            appends[key](index)
        elif key == EVERY_KEY:
            for append in _concerned(traces, index, appends):
                append(index)
        else:
            assert key == NO_KEY
    if not (traces.everywhere and traces.with_params):
        return behaviours
    pinning = {number for number, name in enumerate(traces.kinds) if name in traces.with_params}
    return [
        each
        if any(traces.kind[index] in pinning for index in each)
        else array("l", (at for at in each if keys[at] >= 0))
        for each in behaviours
    ]


def _concerned(traces: Traces, index: int, appends: list[Callable[[int], None]]) -> Iterable[Callable[[int], None]]:
    """The behaviours that an event of every key belongs to."""
    fields = traces.everywhere[traces.kinds[traces.kind[index]]]
    record = msgspec.json.decode(traces.line(index))
    slots, total = record.get(fields.slots), record.get(fields.total)
    if slots is None:
        return appends
    if not isinstance(slots, list) or not isinstance(total, int) or total < 1:
        raise CannotCheck(f"{traces.place(index)}: {fields.slots} is {slots!r} of {fields.total} {total!r}")
    wanted = frozenset(slots)
    return [
        append
        for key, append in zip(traces.keys, appends, strict=True)
        if slot_of(key, total, fields.hash, fields.hash_tag) in wanted
    ]
