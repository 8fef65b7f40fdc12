"""Joins the clients' histories with the nodes' traces: each response must come from an event of the node that gave it.

A history alone shows that clients got consistent responses, and traces alone that the nodes followed the protocol. Only
both together show that the responses reflect what the nodes did. The rules are:

- A successful write has an acknowledgement at the node that answered, for a proposal with its write id. That proposal
  matches the response (generation, ETag) and the request (condition).
- The response to a replayed write matches the proposal that first applied the write.
- A write takes effect once, although it may be proposed several times.
- A failed write has no acknowledged effect, and a refused write has the traced outcome that its status means.
- A write that failed without a decision is stored on no replica, as a later read could still make it take effect.
- A read has its own event at the node that answered, with the generation in the response. The content that it returned
  was proposed for that generation.

The section `history_options` of the manifest names these events. They must have the operation's request id, if it has
one.

The nodes' clocks may be wrong, so events are timed only by their order in a node's trace. An operation's event must
come after the events of all operations that had returned before it was invoked, and before the events of all that were
invoked after it returned.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import filterfalse, pairwise
from typing import Final

from checker.systems.amberio import contents, pages
from checker.systems.amberio.existing import is_existing
from checker.systems.amberio.forgetting import EVICTION, IMPORT
from checker.systems.amberio.generations import NULL_VERSION, PRECONDITION_FAILED
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import (
    DECIDED,
    OPERATIONS,
    Acknowledged,
    ResponseEvents,
    TracedEvent,
    TracedResponses,
    unserved,
)
from checker.verdict import Anomaly

_NEVER: Final = 1 << 62
Span = tuple[int, int]
"""The two trace positions that bound an operation's events. A write may be acknowledged several times."""

LISTS: Final = ("list", "list_versions")


def check(served: TracedResponses, operations: Sequence[ObjectOperation], responses: ResponseEvents) -> list[Anomaly]:
    """Return anomalies for the responses that the nodes' traces contradict or do not account for.

    Operations that name no node are not looked up in the traces.
    """
    checked = [operation for operation in operations if operation.node]
    if not checked:
        return []
    anomalies: list[Anomaly] = []
    pinned: defaultdict[str, list[tuple[ObjectOperation, Span]]] = defaultdict(list)
    writes = [operation for operation in checked if operation.is_write]
    decided = [write for write in writes if write.outcome == "ok" or _is_decided(write)]
    for write in decided:
        if found := served.returned(write):
            anomalies += _check_write(served, write, found)
            pinned[write.node].append((write, (found[0].place, found[-1].place)))
    anomalies += _check_failed(served, writes)
    anomalies += _check_given_up(served, writes)
    all_writes = [operation for operation in operations if operation.is_write]
    anomalies += _check_unasked(served, all_writes, responses)
    anomalies += _check_once(served, all_writes)
    anomalies += _check_retries(served, all_writes, responses.remembered_writes)
    windows = {node: _Windows(pinned[node]) for node in sorted({operation.node for operation in checked})}
    for node, own_writes in pinned.items():
        anomalies += _check_times(windows[node], own_writes)
    for write in decided:
        anomalies += _check_acknowledged(served, write, windows[write.node])
    for write in filter(_is_refusal_without_id, writes):
        anomalies += _check_refusal(served, write, windows[write.node])
    reads: defaultdict[tuple[str, str, str], list[ObjectOperation]] = defaultdict(list)
    for operation in checked:
        if operation.kind == "get" and operation.outcome == "ok":
            reads[operation.node, operation.path, operation.request].append(operation)
    for key, own in reads.items():
        anomalies += _check_reads(served.reads.get(key, []), own, windows[key[0]])
    anomalies += (unserved(read, text) for read, text in contents.check(served, checked))
    if responses.list is not None:
        lists = [each for each in checked if each.kind in LISTS and each.outcome == "ok"]
        existing = {(each.path, each.etag) for each in operations if is_existing(each)}
        anomalies += pages.check(served, lists, lambda each: windows[each.node].of(each), existing)
    return anomalies


def needs_event(operation: ObjectOperation) -> bool:
    """Return whether the node's trace must have an event for this operation's response.

    Successes and most refusals need one. Other errors do not, because a node may fail a request before taking any step.
    """
    return operation.outcome == "ok" or _is_decided(operation) or _needs_refusal(operation)


def _is_decided(write: ObjectOperation) -> bool:
    return write.is_write and write.outcome == "failed" and write.status in DECIDED and write.is_id_traced


def _is_refusal_without_id(write: ObjectOperation) -> bool:
    return write.is_write and write.outcome == "failed" and write.status in DECIDED and not write.is_id_traced


def _needs_refusal(write: ObjectOperation) -> bool:
    """Return whether this is a refused write without a traced write id, whose refusal the trace must show.

    A multipart upload is exempt if it may have failed before its completing request: the upload may be gone, or the
    source of a part may have changed.
    """
    may_fail_early = write.parts and (write.source or write.status != PRECONDITION_FAILED)
    return _is_refusal_without_id(write) and not may_fail_early


def _check_write(served: TracedResponses, write: ObjectOperation, found: Sequence[Acknowledged]) -> Iterator[Anomaly]:
    """Yield anomalies unless the write matches at least one of the attempts that its node acknowledged."""
    differences = [_differences(served, write, each) for each in found]
    if all(differences):
        yield from (unserved(write, text) for text in differences[-1])


def _check_acknowledged(served: TracedResponses, write: ObjectOperation, windows: "_Windows") -> Iterator[Anomaly]:
    if not served.returned(write) and not _was_complete(served, write, windows):
        what = "it succeeded" if write.outcome == "ok" else f"it failed with status {write.status}"
        yield unserved(write, f"{write.node} answered that {what}, but its trace acknowledges no such write")


def _was_complete(served: TracedResponses, write: ObjectOperation, windows: "_Windows") -> bool:
    """Return whether the write may be the repeated completion of a multipart upload.

    The node then finds by a read that the upload is complete, and writes nothing.
    """
    generation, (after, before) = write.generation or 0, windows.of(write)
    reads = served.reads.get((write.node, write.path, write.request), ())
    is_read = any(found >= generation and after < place < before for place, found in reads)
    return write.parts > 0 and is_read and bool(_makers(served, write))


def _makers(served: TracedResponses, write: ObjectOperation) -> list[TracedEvent]:
    """Return the proposals, from any node, that match the write's kind and its returned generation and ETag."""
    return [
        proposal
        for proposal in served.applied.get((write.path, write.generation or 0), ())
        if proposal.operation == OPERATIONS.get(write.kind, write.kind) and write.etag in (None, proposal.etag)
    ]


def _differences(served: TracedResponses, write: ObjectOperation, found: Acknowledged) -> list[str]:
    """Return a message for each difference between an acknowledged proposal and the client's view of the write."""
    proposal = found.proposal
    if write.outcome == "ok" and found.outcome == "refused":
        return [f"{write.node} answered that it succeeded, but its trace says that it was refused"]
    if write.outcome == "failed" and found.outcome not in DECIDED[write.status]:
        return [f"{write.node} refused it with status {write.status}, but its trace says that it was {found.outcome}"]
    if write.kind == "tag":  # the node reads the object, and adds a condition of its own
        if proposal.operation != OPERATIONS["tag"] or write.of_version not in (None, proposal.version):
            return [f"the trace of {write.node} has the {proposal.operation} of version {proposal.version} instead"]
        return []
    is_replay = write.outcome == "ok" and found.outcome == "replayed"
    if is_replay and not _was_applied(served, write, found):
        response = f"generation {write.generation} and etag {write.etag}"
        return [f"{write.node} replayed it with {response}, but no trace has applied it so by then"]
    compared: dict[str, tuple[object, object]] = {
        "kind": (OPERATIONS.get(write.kind, write.kind), proposal.operation),
        "condition": (write.condition, proposal.condition),
        "condition's etag": (write.condition_etag, proposal.condition_etag),
        "condition's generation": (write.condition_generation, proposal.condition_generation),
        "version": (write.of_version or NULL_VERSION, proposal.version),
        "versioning": (write.versioned, proposal.versioned),
        "size": (write.size_bytes if proposal.operation == "put" else 0, proposal.size_bytes),
    }
    if found.outcome == "applied":
        compared |= {"generation": (write.generation, found.generation), "etag": (write.etag, proposal.etag)}
    elif found.outcome != "replayed" and write.generation:  # 0 may stand for a forgotten tombstone
        compared["generation"] = write.generation, found.generation
    return [
        f"its {name} is {returned}, but {traced} in the trace of {write.node}"
        for name, (returned, traced) in compared.items()
        if returned is not None and (name, traced) != ("size", None) and returned != traced
    ]


def _was_applied(served: TracedResponses, write: ObjectOperation, replay: Acknowledged) -> bool:
    """Return whether the response to a retry matches an earlier proposal with the same write id."""
    return any(
        first.write_id == replay.proposal.write_id and first.generation <= replay.generation
        for first in _makers(served, write)
    )


def _check_once(served: TracedResponses, writes: Sequence[ObjectOperation]) -> Iterator[Anomaly]:
    """Yield an anomaly for each write id that took effect too often.

    A write id may make one generation, and one more for each later write that reused it, because nodes forget old ids.
    """
    by_id: defaultdict[tuple[str, str], list[ObjectOperation]] = defaultdict(list)
    for write in filterfalse(is_existing, writes):  # that is imported again after each eviction
        by_id[write.path, write.sent_id].append(write)
    made: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
    for (_, path, write_id), acknowledged in served.writes.items():
        made[path, write_id].update(each.generation for each in acknowledged if each.outcome == "applied")
    for key, own in by_id.items():
        # a delete may be answered with a tombstone that it only found
        returned = {each.generation or 0 for each in own if each.outcome == "ok" and each.kind == "put"}
        generations = made[key] | returned
        if made[key] and len(generations) > 1 + sum(bool(each.used_id) for each in own):
            yield unserved(own[0], f"it took effect more than once, as the generations {sorted(generations)}")


def _check_retries(
    served: TracedResponses, writes: Sequence[ObjectOperation], remembered_writes: int
) -> Iterator[Anomaly]:
    """Yield an anomaly for each resent put that was applied again while its write id had to be remembered.

    A path remembers an id for `remembered_writes` generations, unless it is deleted in between.
    """
    made: defaultdict[tuple[str, str, str | None], set[int]] = defaultdict(set)
    for (_, path, write_id), acknowledged in served.writes.items():
        for each in acknowledged:
            if each.outcome == "applied" and each.proposal.operation == "put":
                made[path, write_id, each.proposal.etag].add(each.generation)
    resent = {(write.path, write.sent_id): write for write in writes if write.used_id}
    for (path, write_id, _), generations in made.items():
        for first, second in pairwise(sorted(generations)) if (path, write_id) in resent else ():
            between = (each for number in range(first, second) for each in served.applied.get((path, number), ()))
            if second - first <= remembered_writes and not any(each.operation == "delete" for each in between):
                yield unserved(resent[path, write_id], f"it was applied again, as the generations {first} and {second}")


def _check_refusal(served: TracedResponses, write: ObjectOperation, windows: "_Windows") -> Iterator[Anomaly]:
    """Yield an anomaly if a refused write without a traced write id has no event that justifies the refusal.

    During the request, the node must have acknowledged a refusal or have read the path. A read does not count if the
    node went on to propose the refusal, because it must then wait for the acknowledgement.
    """
    after, before = windows.of(write)
    key = write.node, write.path, write.request
    if key not in served.declined and not _needs_refusal(write):
        return
    places = [
        place for place, outcome in served.outcomes.get(key, ()) if outcome in ("refused", *DECIDED[write.status])
    ]
    for path in (write.path, write.source or write.path):
        reads = served.reads.get((write.node, path, write.request), ())
        places += (place for place, _ in reads if place > served.declined.get(key, -1))
    if not any(after < place < before for place in places):
        yield unserved(write, f"{write.node} refused it, but its trace has no refusal or read of the path at that time")


def _check_times(windows: "_Windows", writes: Sequence[tuple[ObjectOperation, Span]]) -> Iterator[Anomaly]:
    """Yield an anomaly for each write whose acknowledgement, by the trace's order, precedes its request.

    Checking one side is enough: if one write is acknowledged too late, another appears too early.
    """
    for write, (_, last) in writes:
        after, _ = windows.of(write)
        if last <= after:
            yield unserved(write, f"{write.node} answered, but its trace acknowledges the write at another time")


def _check_unasked(
    served: TracedResponses, writes: Sequence[ObjectOperation], responses: ResponseEvents
) -> Iterator[Anomaly]:
    """Yield an anomaly for each proposal to apply a write whose id or size no client sent.

    Unacknowledged proposals count too, because a later proposal may complete them. Nothing is checked unless the traces
    have the clients' ids for all writes.
    """
    if not all(write.is_id_traced for write in writes):
        return
    sent = {(write.path, write.sent_id) for write in writes}
    evicted = {path for (path, _), each in served.proposals.items() if (each.write_id or "").startswith(EVICTION)}
    sizes: defaultdict[tuple[str, str], set[int | None]] = defaultdict(set)
    for write in writes:
        sizes[write.path, write.sent_id].add(write.size_bytes)
    for (path, _), proposal in served.proposals.items():
        if proposal.outcome not in ("", "applied") or (responses.internal and path.startswith(responses.internal)):
            continue
        if proposal.write_id and (path, proposal.write_id) not in sent and not _is_repeat(proposal, evicted):
            text = (
                f"the traces have a {proposal.operation} under the write id {proposal.write_id}, which no client sent"
            )
            yield Anomaly("served", text, key=path)
        sent_bytes = sizes.get((path, proposal.write_id or ""), {None})
        is_known = proposal.operation == "put" and None not in sent_bytes
        if is_known and proposal.size_bytes not in {None, *sent_bytes}:
            text = f"the traces have {proposal.write_id} with {proposal.size_bytes} bytes, which no client sent"
            yield Anomaly("served", text, key=path)


def _is_repeat(proposal: TracedEvent, evicted: set[str]) -> bool:
    return proposal.path in evicted and (proposal.write_id or "").startswith((EVICTION, IMPORT))


def _check_failed(served: TracedResponses, writes: Sequence[ObjectOperation]) -> Iterator[Anomaly]:
    """Yield an anomaly for each failed write that a node acknowledged as applied.

    A write is exempt if another operation with the same write id may have succeeded.
    """
    may_have_effect = {write.sent_id for write in writes if write.outcome != "failed"}
    for write in writes:
        if write.outcome != "failed" or not write.is_id_traced or write.sent_id in may_have_effect:
            continue
        for node in sorted(served.nodes):
            for found in served.writes.get((node, write.path, write.sent_id), ()):
                if found.outcome == "applied":
                    text = f"it failed with status {write.status}, but {node} acknowledges it as {found.generation}"
                    yield unserved(write, text)


def _check_given_up(served: TracedResponses, writes: Sequence[ObjectOperation]) -> Iterator[Anomaly]:
    """Yield an anomaly for each write that failed with an error other than a refusal, yet is on a replica.

    A refusal is a decision, and supersedes earlier attempts. After any other error a stored write may still take
    effect, so its outcome should have been unknown.
    """
    excused = {write.sent_id for write in writes if write.outcome != "failed" or write.status in DECIDED}
    for write in (each for each in writes if each.is_id_traced and each.sent_id not in excused):
        if node := served.accepted.get((write.path, write.sent_id)):
            yield unserved(write, f"it failed with status {write.status}, but {node} has stored it")


class _Windows:
    """An index that gives, for any operation, the interval of a node's trace in which it must have been served."""

    def __init__(self, pinned: Sequence[tuple[ObjectOperation, Span]]) -> None:
        """Build the index from operations whose events are known, each with its first and last trace position."""
        returned = sorted((write.return_us or _NEVER, first) for write, (first, _) in pinned)
        invoked = sorted((write.invoke_us, last) for write, (_, last) in pinned)
        self._returned_us = [at for at, _ in returned]
        self._invoked_us = [at for at, _ in invoked]
        self._last, self._first = [-1], [_NEVER]
        for _, place in returned:
            self._last.append(max(self._last[-1], place))
        for _, place in reversed(invoked):
            self._first.append(min(self._first[-1], place))
        self._first.reverse()

    def of(self, operation: ObjectOperation) -> Span:
        """Return the exclusive bounds on the trace position of the operation's event."""
        assert operation.return_us is not None
        before = bisect_left(self._returned_us, operation.invoke_us)
        after = bisect_right(self._invoked_us, operation.return_us)
        return self._last[before], self._first[after]


def _check_reads(
    events: Sequence[tuple[int, int]], reads: Sequence[ObjectOperation], windows: _Windows
) -> Iterator[Anomaly]:
    """Match the reads of a path at a node one to one with events, and yield an anomaly for each unmatched read.

    `events` has (trace position, generation) pairs. A response without a generation fits any event that is left over.
    So does a response with generation 0: after a tombstone is collected, clients get 0 although the register continues
    above it.
    """
    places: defaultdict[int, list[int]] = defaultdict(list)
    for place, generation in sorted(events):
        places[generation].append(place)
    by_generation: defaultdict[int, list[ObjectOperation]] = defaultdict(list)
    for read in reads:
        by_generation[read.generation or 0].append(read)
    without = by_generation.pop(0, [])
    left = [read for generation, own in by_generation.items() for read in _unmatched(places[generation], own, windows)]
    for read in left:
        what = f"generation {read.generation}"
        yield unserved(read, f"{read.node} answered, but its trace has no read of {what} at that time")
    if without and not left:
        for read in _unmatched(sorted(place for place, _ in events), reads, windows):
            yield unserved(read, f"{read.node} answered, but its trace has too few reads of the path at that time")


def _unmatched(places: Sequence[int], reads: Sequence[ObjectOperation], windows: _Windows) -> list[ObjectOperation]:
    """Match reads one to one with the events at these sorted trace positions, and return the unmatched reads.

    Each event goes to the read whose window ends first, which is optimal.
    """
    waiting = sorted(((*windows.of(read), number) for number, read in enumerate(reads)), reverse=True)
    open_now: list[tuple[int, int]] = []
    left = []
    for place in places:
        while waiting and waiting[-1][0] < place:
            _, end, number = waiting.pop()
            heappush(open_now, (end, number))
        while open_now and open_now[0][0] < place:
            left.append(heappop(open_now)[1])
        if open_now:
            heappop(open_now)
    left += [number for _, number in open_now] + [number for _, _, number in waiting]
    return [reads[number] for number in sorted(left)]
