"""Splits a run into the sequences of events that TLC replays: one behaviour for each key, cut into segments.

Keys are independent, so the cost grows linearly with the run.

Behaviours are cut at snapshots, which are events with the value of every variable. A snapshot ends one segment, where
it is compared with the state, and gives the initial state of the next segment. A behaviour is therefore accepted if and
only if all its segments are, and the segments can be replayed in parallel.
"""

from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE
from checker.trace.intervals import Window
from checker.trace.load import EVERY_KEY, NO_KEY, Traces, load
from checker.trace.logs import load_logs
from checker.trace.manifest import Manifest
from checker.trace.omissions import absent_fields
from checker.trace.order import intervals_of, ordered
from checker.trace.slots import slot_of


@dataclass(frozen=True, slots=True)
class Segment:
    """A contiguous part of one key's events that TLC can replay by itself. Most keys have a single segment.

    `offset` is the position, from 0, of the segment's first event among the key's events. `indices` identifies the
    events in `Traces`.
    """

    key: int
    offset: int
    indices: "array[int]"


def read_traces(run: Path, manifest: Manifest, more_dirs: Sequence[Path] = ()) -> Traces:
    """Load all events of a run from its trace files or, if the manifest has a [log] section, from its logs.

    `more_dirs` has further logs, or folders of them. Raises CannotCheck if the files are missing or malformed.
    """
    run = run if manifest.log is None or manifest.log.format == "history" else folder_of_logs(run, manifest.log.files)
    traces = (load if manifest.log is None else load_logs)(run, manifest, more_dirs)
    traces.intervals = intervals_of(traces, manifest)
    traces.absent = absent_fields(traces, manifest)
    traces.notes.extend(f"no event has the field {path!r}" for path in traces.absent)
    return traces


def folder_of_logs(run: Path, pattern: str) -> Path:
    """Return `run`, or the folder `traces` of a recorded run if only that has files that match the pattern."""
    if (run / "run.json").is_file() and set(run.glob(pattern)) <= {run / HISTORY_FILE}:
        return run / "traces" if any((run / "traces").glob(pattern)) else run
    return run


def behaviours_of(traces: Traces, manifest: Manifest, seed: int | None = None) -> list["array[int]"]:
    """Return, for each key in `traces.keys`, the indices of its events in the order in which to replay them.

    The manifest defines the order. A `seed` selects a random order among those that respect causality. Raises
    CannotCheck if the events cannot be ordered, for example because their causes form a cycle.
    """
    behaviours = by_key(traces, ordered(traces, manifest.order, seed))
    if manifest.spec is None or not manifest.spec.initial:
        return behaviours
    return [_initial_first(traces, manifest.spec.initial, behaviour) for behaviour in behaviours]


def only_since(traces: Traces, behaviours: list["array[int]"], since_ms: int) -> list["array[int]"]:
    """Return the keys' sequences of events, with those emptied that have had no activity since the time `since_ms`.

    A sequence is kept whole if the last event of any of its nodes has a `time_ms` of at least `since_ms`.
    """

    def is_recent(behaviour: "array[int]") -> bool:
        last = {traces.source[index]: index for index in behaviour}
        return any(traces.event(index).time_ms >= since_ms for index in last.values())

    return [behaviour if is_recent(behaviour) else behaviour[:0] for behaviour in behaviours]


def segments_of(traces: Traces, manifest: Manifest, key: int, behaviour: "array[int]") -> Iterator[Segment]:
    """Yield a key's events in segments that TLC can replay independently, cut at snapshots of the whole state.

    Neighbouring segments share the snapshot event between them. Cuts are at least `spec.segment_events` events apart,
    and only at snapshots that no other event overlaps.
    There is only one segment if the manifest has no [spec], or has properties to check.
    """
    begin = 0
    if manifest.spec is not None and not manifest.spec.properties:  # a property may have an initial predicate
        length, initial = manifest.spec.segment_events, initial_events(traces, manifest, behaviour)
        snapshots = {traces.kinds.index(name) for name, kind in manifest.kinds.items() if kind.transition.snapshot}
        windows = traces.open_order.windows(behaviour, initial) if traces.open_order and snapshots else None
        for place in range(initial, len(behaviour) - length) if snapshots else ():
            is_alone = windows is None or windows[place] == Window()
            if place - begin >= length and traces.kind[behaviour[place]] in snapshots and is_alone:
                yield Segment(key, begin, behaviour[begin : place + 1])
                begin = place
    yield Segment(key, begin, behaviour[begin:] if begin else behaviour)


def initial_events(traces: Traces, manifest: Manifest, behaviour: "array[int]") -> int:
    """Return the number of events at the start of a behaviour that describe its initial state and are not steps."""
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


def by_key(traces: Traces, order: Iterable[int]) -> list["array[int]"]:
    """Group events by key: return, for each key in `traces.keys`, the indices of its events in the given order.

    An event that applies to all keys is added to every group or, if it lists slots, to the groups of the keys in those
    slots. Such an event is left out of a group in which no event gives the trace's constants, such as its replicas.
    With the default constants, the event would be checked for nodes that have nothing to do with the key.

    Raises:
        CannotCheck: An event's list of slots is malformed.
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
    """Return the entries of `appends` for the keys in the slots that an event lists, or all if it has no list."""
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
