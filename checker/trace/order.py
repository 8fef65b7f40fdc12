"""The order in which a run is replayed: a linear extension of each node's own order and of the causes of events.

By default no clock is used. Which extension is taken makes no difference if the spec's unordered events commute; `seed`
picks another one to test that. For logs that lack causes, the manifest's [order] picks one by line, field or clock.
If the clock leaves several orders open, this is only the first that TLC tries (checker/trace/intervals.py).
Real time between clients is not in this graph: it is checked on the clients' histories.
"""

import heapq
import random
from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby, pairwise

from msgspec import UNSET

from checker.errors import CannotCheck
from checker.trace.clocks import Instant, duration, read_clocks
from checker.trace.intervals import NEVER, Intervals, narrowed
from checker.trace.load import Traces
from checker.trace.manifest import Manifest
from checker.trace.mapping import Order, lookup

_Before = Callable[[int], Sequence[int]]
_OWN_ORDER = "is before, on the same node,"

STEPS_DOUBLED_MAX = 6
"""The base-2 logarithm of the most events that a random causal order takes from one node in one turn.

The limit of each turn is drawn uniformly from 1, 2, 4 and so on. A node may therefore stop at any event, and another
node may run far ahead of it.
"""


def ordered(traces: Traces, order: Order, seed: int | None = None) -> "array[int]":
    """Return the indices of all events, sorted in the replay order that a manifest's [order] section defines.

    A `seed` selects a random order among those that respect causality, and is allowed only with ordering by cause.
    Raises CannotCheck if the seed is not allowed, if an event lacks the ordering field, or if the causes contradict the
    order.
    """
    if order.by == "cause":
        return linear_extension(traces, seed)
    if seed is not None:
        raise CannotCheck(f"--seed-order needs a partial order, but the manifest orders by {order.by}; leave it out")
    if traces.intervals:
        return array("l", traces.intervals.order)
    indices, are_vectors = range(len(traces)), False
    if order.field:
        values = [lookup(traces.record(index), order.field) for index in indices]
        instants, are_vectors, _ = read_clocks(values, list(map(traces.node, indices)), traces.place)
    else:
        instants = list(map(traces.position, indices))
    chains = [[index, index + 1] for index in indices] if are_vectors else _chains(traces)
    merged = _earliest_first(traces, instants, chains, traces.causes_of)
    for before, after in pairwise(merged if order.by != "clock" else ()):
        if instants[after] < instants[before]:
            raise CannotCheck(
                f"{traces.place(after)}: depends on {traces.place(before)}, which is later by {order.field or 'line'}; "
                'order by "cause" or by "clock" instead'
            )
    return merged


def intervals_of(traces: Traces, manifest: Manifest) -> Intervals | None:
    """Return when each event may have happened, or None if TLC is not to search the orders of this manifest.

    Raises CannotCheck if a time is missing or malformed, or if the causes form a cycle.
    """
    order, indices = manifest.order, range(len(traces))
    if order.by != "clock" or manifest.spec is None or not order.field:
        return None
    records, nodes = list(map(traces.record, indices)), list(map(traces.node, indices))
    values = [lookup(record, order.field) for record in records]
    ending = [lookup(record, order.end) for record in records] if order.end else []
    for index in (index for index, end in enumerate(ending) if end is UNSET):
        raise CannotCheck(f"{traces.place(index)}: has no time at {order.end!r}; log null if an event has not ended")
    values += [value if end is None else end for value, end in zip(values, ending, strict=False)]
    clocks = read_clocks(values, nodes * (1 + bool(ending)), lambda index: traces.place(index % len(traces)))
    if clocks.are_vectors:
        if order.has_intervals:
            raise CannotCheck(f"{manifest.path}: order.field is a vector clock, so remove end, uncertainty and late")
        return None
    begins = finishes = clocks.instants[: len(traces)]
    if ending:
        finishes = [
            NEVER if end is None else at for end, at in zip(ending, clocks.instants[len(traces) :], strict=True)
        ]
        for index in (index for index in indices if finishes[index] < begins[index]):
            raise CannotCheck(f"{traces.place(index)}: ends before it begins; correct order.field or order.end")
    of_numbers = clocks.are_numbers and not (manifest.log and manifest.log.format == "otlp")
    error = duration(order.uncertainty, f"{manifest.path}: order.uncertainty", of_numbers=of_numbers)
    lateness = order.late if isinstance(order.late, dict) else dict.fromkeys(manifest.kinds, order.late)
    late = [
        duration(lateness.get(kind, 0), f"{manifest.path}: order.late", of_numbers=of_numbers) for kind in traces.kinds
    ]
    earliest = [begin - late[kind] for begin, kind in zip(begins, traces.kind, strict=True)]
    # A client's calls follow each other, but the spans of a service need not.
    is_sequential = not order.end or bool(manifest.log and manifest.log.format == "history")

    def linked(sequences: Iterable[Sequence[int]]) -> list[list[int]]:
        before = [list(traces.causes_of(index)) for index in indices]
        for own in sequences:
            by_clock = _by_own_clock(own, earliest, begins, finishes, 2 * error, is_sequential=is_sequential)
            for earlier, later in by_clock if order.end or order.late else pairwise(own):
                before[later].append(earlier)
        return before

    chains, own = _chains(traces), None
    before = linked(range(first, past) for first, past in chains)
    if not traces.causes:  # only its node orders an event, so each key's order can be read from its own events
        by_key = defaultdict[tuple[str, int], list[int]](list)
        for index, group in enumerate(zip(nodes, traces.key, strict=True)):
            by_key[group].append(index)
        own = before if len(by_key) == len(chains) else linked(by_key.values())
    if order.end or order.late:
        chains = [[index, index + 1] for index in indices]
    causal = _earliest_first(traces, finishes, chains, before.__getitem__)
    starts, ends = [each - error for each in earliest], [each + error for each in finishes]
    return narrowed(starts, ends, before, causal, traces.key, own)


def _by_own_clock(
    indices: Sequence[int],
    earliest: Sequence[Instant],
    begins: Sequence[Instant],
    ends: Sequence[Instant],
    reach: Instant,
    *,
    is_sequential: bool,
) -> Iterator[tuple[int, int]]:
    """Yield the pairs of one node's events whose order its clock shows, without most that follow from others.

    The error of a clock does not separate its own times, so pairs that are up to `reach` apart must be listed. If
    `is_sequential` is true, an event also follows one that ends just as it begins, unless it may have been logged late.
    """
    own = sorted(indices, key=lambda index: (ends[index], begins[index]))
    times = [ends[index] for index in own]
    for place, index in enumerate(own):
        find = bisect_right if is_sequential and earliest[index] == begins[index] else bisect_left
        implied = earliest[index] - reach
        for at in reversed(range(find(times, earliest[index], 0, place))):
            if times[at] < implied:
                break
            yield own[at], index
            if is_sequential and earliest[own[at]] == times[at]:
                break
            implied = max(implied, earliest[own[at]])


def linear_extension(traces: Traces, seed: int | None = None) -> "array[int]":
    """Return the indices of all events, ordered so that each follows its causes and its node's earlier events.

    A `seed` selects a random such order, and None selects a fixed one.

    Raises:
        CannotCheck: The dependencies form a cycle, which the message lists. No system can produce such traces, so the
            instrumentation is wrong.
    """
    chains = _chains(traces)
    emitted = bytearray(len(traces))
    order = array("l")
    append = order.append
    causes, cause_first = traces.causes, traces.cause_first
    draw = random.Random(seed)
    while chains:
        progress = False
        if seed is not None:
            draw.shuffle(chains)
        for chain in chains:
            begin, end = chain
            index = begin
            stop = end if seed is None else min(end, begin + (1 << draw.randint(0, STEPS_DOUBLED_MAX)))
            while index < stop:
                first, past = cause_first[index], cause_first[index + 1]
                if first != past and not all(emitted[cause] for cause in causes[first:past]):
                    break
                emitted[index] = 1
                append(index)
                index += 1
            progress = progress or index > begin
            chain[0] = index
        if not progress:
            raise CannotCheck(_cycle(traces, chains, emitted, traces.causes_of))
        if any(begin == end for begin, end in chains):
            chains = [chain for chain in chains if chain[0] < chain[1]]
    return order


def _earliest_first(
    traces: Traces, instants: Sequence[Instant], chains: list[list[int]], before: _Before
) -> "array[int]":
    """Return all event indices in causal order, always taking the earliest event whose causes have been taken."""
    emitted, order = bytearray(len(traces)), array("l")
    ready: list[tuple[Instant, int, list[int]]] = []
    waiting: dict[int, list[list[int]]] = {}
    woken = chains
    while True:
        for chain in (chain for chain in woken if chain[0] < chain[1]):
            missing = next((cause for cause in before(chain[0]) if not emitted[cause]), None)
            if missing is None:
                heapq.heappush(ready, (instants[chain[0]], traces.position(chain[0]), chain))
            else:
                waiting.setdefault(missing, []).append(chain)
        if not ready:
            break
        *_, chain = heapq.heappop(ready)
        order.append(chain[0])
        emitted[chain[0]] = 1
        woken = [chain, *waiting.pop(chain[0], [])]
        chain[0] += 1
    if waiting:
        raise CannotCheck(_cycle(traces, [chain for chain in chains if chain[0] < chain[1]], emitted, before))
    return order


def _chains(traces: Traces) -> list[list[int]]:
    """Return [first index, last index + 1] for each node's events. The files of one node have adjacent indices."""
    chains = []
    for _, files in groupby(traces.files, key=lambda file: file.node):
        own = list(files)
        chains.append([own[0].first, own[-1].first + own[-1].count])
    return chains


def _cycle(traces: Traces, chains: list[list[int]], emitted: bytearray, causes: _Before) -> str:
    """Describe a cycle among the events that block progress: the next event of each node, and what it waits for."""
    import networkx as nx  # imported here because it is slow to import, and a good run never needs it

    graph: nx.DiGraph[int] = nx.DiGraph()
    for index, _ in chains:
        for cause in causes(index):
            if not emitted[cause]:
                graph.add_edge(cause, index, why="causes" if cause in traces.causes_of(index) else _OWN_ORDER)
                before = next(begin for begin, end in chains if begin <= cause < end)
                if before != cause:
                    graph.add_edge(before, cause, why=_OWN_ORDER)
    lines = [
        f"  {traces.id(before)} {graph.edges[before, after]['why']} {traces.id(after)} ({traces.place(after)})"
        for before, after in nx.find_cycle(graph)
    ]
    return "the causes contradict the nodes' own order, so the instrumentation is wrong; a cycle:\n" + "\n".join(lines)
