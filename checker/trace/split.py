"""Splits an ordered run by key. Each key's events are a behaviour of their own, so cost grows linearly with the run."""

from array import array
from collections.abc import Callable, Iterable

import msgspec

from checker.errors import CannotCheck
from checker.trace.load import EVERY_KEY, NO_KEY, Traces
from checker.trace.slots import slot_of


def by_key(traces: Traces, order: Iterable[int]) -> list["array[int]"]:
    """For each key, numbered by its place in `traces.keys`, the indices of its events in the given order.

    An event of every key goes into all behaviours, or only into those of the slots that it lists. Raises CannotCheck if
    its list of slots is malformed. It is left out where no event names the trace's constants, such as its replicas:
    with their defaults, it would be judged for nodes that have nothing to do with the key.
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
        append for key, append in zip(traces.keys, appends, strict=True) if slot_of(key, total, fields.hash) in wanted
    ]
