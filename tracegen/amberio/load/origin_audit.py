"""The final audit of the origin: once everything is shipped, it holds exactly what clients can read.

It also checks that the origin never went back to an older object, and that no write was acknowledged as shipped too
early.
"""

import asyncio
import hashlib
import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final
from urllib.parse import quote

import msgspec

from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.origin import OriginEvent, OriginKeys
from tracegen.amberio.cluster import foreign
from tracegen.amberio.cluster.client.retrying import Client
from tracegen.amberio.cluster.origin.records import is_reserved
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.load.workload.client import Shared
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, AmberioScenario, OriginShape
from tracegen.core.bandwidth import Channel, SharedLink
from tracegen.core.cluster import Cluster, ControlledOrigin, OriginChange, OriginEntry, Response
from tracegen.core.recovery import RECOVERY_FACTOR

SHIPPED_S: Final = 60.0
"""The time within which the origin must match the cluster after all faults are healed.

This covers a node's longest wait before it retries an origin that was down (half a minute), its later check of objects
that it left to another node, and one more check after the maximum lifetime of a request.
"""
POLL_S: Final = 0.2
DRAIN_POLL_S: Final = 2.0
REQUEST_BYTES: Final = 1000
"""An allowance for the headers that a shipment sends and receives."""
ASK_S: Final = 5.0
LINES_MAX: Final = 20
BLOBS: Final = "/_/api/v1/blobs"
SIMULTANEOUS_US: Final = 10
"""The tolerance within which two times may be equal, because the history rounds times to microseconds."""
FOREVER_US: Final = 1 << 62
DELETES: Final = ("delete", "mark")


@dataclass(frozen=True)
class Current:
    """The state of an object as clients currently read it from the cluster. `sha256` is None if it is deleted."""

    generation: int
    sha256: str | None
    size_bytes: int = 0


class _State(msgspec.Struct):
    pending: int
    pending_bytes: int


class _Item(msgspec.Struct):
    path: str
    generation: int
    deleted: bool


class _Listing(msgspec.Struct):
    items: list[_Item]
    next_cursor: str | None


async def audit(shared: Shared, scenario: AmberioScenario, operations: Sequence[ObjectOperation]) -> list[str]:
    """Check the origin at the end of a run, and return a message for each problem, shortened after `LINES_MAX`.

    Within `SHIPPED_S`, the origin must hold what clients can read. It must never have gone back to an older object, and
    no write-through write may have been acknowledged before it reached the origin. Call this after all faults are
    healed and the clients have stopped writing.
    """
    origin = shared.cluster.origin
    if origin is None:
        return []
    shape = scenario.origin
    try:
        problems = await _await_shipping(
            shared, origin, scenario, {each.path for each in operations if each.kind == "tag"}
        )
    except BrokenPromise as error:
        problems = [f"the origin cannot be audited: {error}"]
    zero_s = asyncio.get_running_loop().time() - shared.recorder.clock.now_us() / 1e6
    past = Past(origin.changes(), KEY_PREFIX, zero_s)
    problems += past.steps_back() + acknowledged_too_early(operations, past, shape)
    if len(problems) > LINES_MAX:
        problems = [*problems[:LINES_MAX], f"... and {len(problems) - LINES_MAX} more of the origin"]
    return problems


@contextmanager
def remaining_link(cluster: Cluster) -> Iterator[SharedLink | None]:
    """Yield the link to the origin if it has stayed slow after the load, and lift its limit at the end of the block."""
    routes = [cluster.origin.route(node).faults for node in cluster.nodes] if cluster.origin else []
    try:
        yield next((route.link for route in routes if route.link), None)
    finally:
        for route in routes:
            route.lift_link()


def needed_s(link: SharedLink, channel: Channel, size_bytes: int, requests: int) -> float:
    """Return the time that sequential requests need on a link, if their bodies all go through `channel`."""
    slower_rate = min(link.up.bytes_per_s, link.down.bytes_per_s)
    return size_bytes / channel.bytes_per_s + requests * (link.round_trip_s + REQUEST_BYTES / slower_rate)


def allowed_s(needs_s: float) -> float:
    """Return the time that nodes get for transfers for which the link needs `needs_s`, once all faults are healed."""
    return SHIPPED_S + RECOVERY_FACTOR * needs_s


async def drain(shared: Shared, link: SharedLink, factor: int) -> list[str]:
    """Wait until the nodes have shipped their backlog over a slow link, and return a message if it stops shrinking.

    The nodes may begin after `SHIPPED_S`. Then they get `RECOVERY_FACTOR` times as long as the link needs for the
    backlog. That time is counted anew for whatever is left, so a good start does not excuse a later standstill. Call
    this after all other faults are healed and the clients have stopped. `factor` is the number of replicas.
    """
    clock, end_s, complaint = asyncio.get_running_loop().time, math.inf, ""
    since_s = was_sent_bytes = 0.0
    while True:
        states = [await _state(shared, node) for node in shared.cluster.nodes]
        objects, sizes = sum(state.pending for state in states), [state.pending_bytes for state in states]
        if not objects:
            return []
        left_bytes = max(*sizes, sum(sizes) // factor)
        needs_s = needed_s(link, link.up, left_bytes, objects)
        if (due_s := clock() + allowed_s(needs_s)) < end_s:
            end_s, since_s, was_sent_bytes = due_s, clock(), link.up.sent_bytes
            complaint = f"{left_bytes} bytes, for which the link needs {needs_s:.0f} s"
        if clock() > end_s:
            return [
                f"the backlog makes no progress on a slow link: of {complaint}, {left_bytes} are left after "
                f"{clock() - since_s:.0f} s, in which the nodes sent {link.up.sent_bytes - was_sent_bytes:.0f} bytes"
            ]
        await asyncio.sleep(DRAIN_POLL_S)


async def _await_shipping(
    shared: Shared, origin: ControlledOrigin, scenario: AmberioScenario, tagged: Collection[str]
) -> list[str]:
    """Wait until everything is shipped and the origin matches. Returns what is still wrong at the deadline.

    The origin may differ for a while after the nodes report that everything is shipped: a late write may have put an
    old object back, which they notice at their next check, when no request can still be in flight.
    """
    clock = asyncio.get_running_loop().time
    end_s = clock() + SHIPPED_S
    keys = OriginKeys(KEY_PREFIX, scenario.key_prefix)
    while True:
        wrong = await _unshipped(shared, origin)
        if not wrong:
            current = await _read_everything(shared, scenario.key_prefix)
            held = {key: each for key, each in (await origin.contents()).items() if not is_reserved(key)}
            if scenario.cluster.feature != "none":  # it checks its own buckets
                held = {key: each for key, each in held.items() if key.startswith(keys.prefix + keys.paths)}
            puts = (each for each in shared.recorder.operations if each.kind in ("put", "copy") and each.node)
            unwritten = current.keys() - {each.path for each in puts if each.outcome == "ok"}
            wrong = compare(current, held, scenario.origin, keys, {*tagged, *unwritten})
        if not wrong:
            return []
        if clock() > end_s:
            return [f"{line}, {SHIPPED_S:g} s after all faults are healed" for line in wrong]
        await asyncio.sleep(POLL_S)


async def _unshipped(shared: Shared, origin: ControlledOrigin) -> list[str]:
    states = {node: await _state(shared, node) for node in shared.cluster.nodes}
    left = [
        f"{node} has {state.pending} objects of {state.pending_bytes} bytes left to ship"
        for node, state in states.items()
        if state.pending or state.pending_bytes
    ]
    return [*left, f"{origin.late} requests are held back"] if origin.late else left


async def _state(shared: Shared, node: str) -> _State:
    return msgspec.convert(await Client(shared.cluster, timeout_s=ASK_S, retry_for_s=SHIPPED_S).shipping(node), _State)


async def _read_everything(shared: Shared, prefix: str) -> dict[str, Current]:
    """Return the state of each path with this prefix, including deleted paths, as read from the first node."""
    node = shared.cluster.nodes[0]
    items: list[_Item] = []
    first = target = f"{BLOBS}?prefix={quote(prefix, safe='')}&limit=1000&include_deleted=true"
    while True:
        listing = msgspec.json.decode((await _get(shared, node, target)).body, type=_Listing)
        items += listing.items
        if listing.next_cursor is None:
            break
        target = f"{first}&cursor={quote(listing.next_cursor, safe='')}"
    return {item.path: await _current(shared, node, item) for item in items}


async def _current(shared: Shared, node: str, item: _Item) -> Current:
    if item.deleted:
        return Current(item.generation, None)
    response = await _get(shared, node, f"{BLOBS}/{quote(item.path)}")
    generation = int(response.headers.get(b"x-amberio-generation", b"0"))
    return Current(generation, hashlib.sha256(response.body).hexdigest(), len(response.body))


async def _get(shared: Shared, node: str, target: str) -> Response:
    return await Client(shared.cluster, timeout_s=ASK_S, retry_for_s=SHIPPED_S).must(200, "GET", target, at=node)


def compare(
    current: Mapping[str, Current],
    held: Mapping[str, OriginEntry],
    shape: OriginShape,
    keys: OriginKeys,
    imported: Collection[str] = (),
) -> list[str]:
    """Return a message for each difference between the cluster's objects and the origin's, after all uploads.

    Args:
        current: The objects as clients read them from the cluster, by path.
        held: The objects in the origin, by key.
        shape: The origin's settings, which say which paths are uploaded.
        keys: The mapping from paths to the origin's keys.
        imported: The paths at which the origin may still hold an object from before the cluster, whatever their
            generation. A lookup numbers such an object above any forgotten generations, and new tags of an imported
            object are not uploaded.
    """
    lines = []
    for path, head in sorted(current.items()):
        there = held.get(keys.prefix + path)
        if shape.holds and path in imported and there is not None and there.generation is None:
            head = replace(head, generation=1)
        wrong = _difference(head, there, shape.mode_of(path), may_be_older=shape.holds > 0)
        if wrong:
            lines.append(f"{path} {wrong}")
    known = {keys.prefix + path for path in current}
    for key in sorted(held.keys() - known):
        if shape.holds and held[key].generation is None and shape.mode_of(key.removeprefix(keys.prefix)) == "none":
            continue
        what = (
            "clients find nothing there, nor that it was deleted"
            if key.startswith(keys.prefix + keys.paths)
            else "no node has such a key"
        )
        lines.append(f"the origin holds {key}: {what}")
    return lines


def _difference(head: Current, held: OriginEntry | None, mode: str, *, may_be_older: bool) -> str:
    """Return how the origin's copy of an object disagrees with the cluster's state, or "" if it does not.

    If `may_be_older` is true, the origin's object may date from before the cluster.
    """
    if held is not None and held.generation is not None and foreign.is_protected(held.metadata):
        return "is a foreign object, and was rewritten without its properties"
    is_older = may_be_older and held is not None and held.generation is None
    if mode == "none":
        return (
            "" if held is None or is_older else f"has mode none, and the origin holds its generation {held.generation}"
        )
    if head.sha256 is None:
        gone = f"was deleted as generation {head.generation}"
        return "" if held is None else f"{gone}, and the origin holds its generation {held.generation}"
    if held is None:
        return f"is at generation {head.generation}, and the origin does not hold it"
    if held.generation is None and not (is_older and head.generation == 1):
        return "is in the origin without its generation among the metadata"
    if (held.generation or 0) > head.generation:
        return f"is at generation {head.generation}, and the origin is ahead: {held.generation}"
    if (held.sha256, held.size_bytes) != (head.sha256, head.size_bytes):
        return (
            f"is at generation {head.generation} with {head.size_bytes} bytes, "
            f"and the origin holds other bytes: {held.size_bytes} of generation {held.generation}"
        )
    return ""


class Past:
    """The sequence of changes that the cluster made to each object in an origin, for queries about earlier times."""

    def __init__(self, changes: Iterable[OriginChange], prefix: str, zero_s: float) -> None:
        """Index an origin's changes by path, which is the key without `prefix`.

        `zero_s` is the time, on the clock of the changes, at which the run's clock was 0.
        """
        self._of: defaultdict[str, list[OriginChange]] = defaultdict(list)
        self._zero_s = zero_s
        for change in changes:
            if change.is_refused or change.is_foreign:
                continue
            self._of[change.key.removeprefix(prefix)].append(change)

    def steps_back(self) -> list[str]:
        """Return a message for each time that an older generation replaced a newer one in the origin.

        Two cases are excused, because S3's preconditions cannot stop a late write in them: the newer object has been
        deleted, or the current object has the same bytes as an earlier one. The final audit checks that such a write
        does not last.
        """
        lines = []
        for path, changes in sorted(self._of.items()):
            lines += [f"the origin went back: {path} {step}" for step in _steps_back(changes)]
        return lines

    def newest(self, path: str, at_us: int) -> int:
        """Return the highest generation of a path that the origin had held by `at_us` on the run's clock, or 0."""
        return max((change.generation or 0 for change in self._until(path, at_us)), default=0)

    def kept(self, path: str, from_us: int, to_us: int) -> int:
        """Return the highest generation of a path in the origin during a period, or 0 if it was ever absent then."""
        before = self._until(path, from_us - 2 * SIMULTANEOUS_US)
        seen = [*before[-1:], *self._until(path, to_us)[len(before) :]]
        if not before or not all(change.is_there for change in seen):
            return 0
        return max(change.generation or 0 for change in seen)

    def _until(self, path: str, at_us: int) -> Sequence[OriginChange]:
        changes = self._of.get(path, [])
        return changes[
            : bisect_right(changes, self._zero_s + (at_us + SIMULTANEOUS_US) / 1e6, key=lambda each: each.at_s)
        ]


def _steps_back(changes: Sequence[OriginChange]) -> Iterator[str]:
    # An object from before the cluster has no line, but the condition of the write that replaced it has its etag.
    seen = {(0, changes[0].condition_etag)}  # generations, with the etags of their bytes
    for before, after in pairwise(changes):
        was, now = before.generation or 0, after.generation or 0
        seen.add((was, before.etag))
        is_older = before.is_there and after.is_there and now < was
        if is_older and not any(earlier < now and etag == before.etag for earlier, etag in seen):
            yield f"was at generation {was}, and then at {now}"


def finalized_early(events: Sequence[OriginEvent], request_lifetime_s: float) -> list[str]:
    """Return a message for each `Finalize` event that came too early, or overstates how long its node waited.

    `Finalize` asserts that no request for an older generation can still reach the origin. Such requests may be sent
    until the generation's first event other than `Stage`, and can take effect for `request_lifetime_s` after that. The
    check is valid only if no node's clock was skewed.
    """
    first_ms: dict[tuple[str, int], int] = {}
    lines = []
    for each in sorted((each for each in events if each.event != "Stage"), key=lambda each: each.time_ms):
        waited_ms = each.time_ms - first_ms.setdefault((each.path, each.generation), each.time_ms)
        if each.event == "Finalize" and waited_ms + 1 < 1000 * request_lifetime_s:  # times are rounded down
            lines.append(
                f"{each.id} finalizes generation {each.generation} of {each.path} after {waited_ms} ms, "
                f"and an older request may arrive for {request_lifetime_s:g} s"
            )
        elif each.event == "Finalize" and waited_ms + 1 < each.waited_ms:
            lines.append(f"{each.id} claims to have waited {each.waited_ms} ms, and at most {waited_ms} have passed")
    return lines


def acknowledged_too_early(operations: Sequence[ObjectOperation], past: Past, shape: OriginShape) -> list[str]:
    """Return a message for each write or deletion in write-through mode that was acknowledged before the origin had it.

    A write need not have reached the origin if a concurrent deletion overtook it or, when a retry is acknowledged, a
    later deletion did. A deleted object may reappear for a while because of a late write.
    """
    deleted: defaultdict[str, list[tuple[int, int, int]]] = defaultdict(list)
    made: Counter[tuple[str, int | None]] = Counter()
    for operation in operations:
        if operation.kind in DELETES and operation.outcome != "failed":
            made[operation.path, operation.generation] += 1
            # without a response, it may still take effect at any time
            over_us = FOREVER_US if operation.return_us is None else operation.return_us
            deleted[operation.path].append((operation.invoke_us, over_us, operation.generation or 0))
    lines = []
    for operation in operations:
        if operation.outcome != "ok" or operation.return_us is None or operation.generation is None:
            continue
        if shape.mode_of(operation.path) != "write_through" or not operation.node:
            continue
        path, generation, at_us = operation.path, operation.generation, operation.return_us
        reply = f"{operation.client}/{operation.op} learned at {at_us / 1e6:.3f} s that {path} is"
        if operation.kind in ("put", "copy"):
            newest = past.newest(path, at_us)
            is_overtaken = any(
                began <= at_us and (over >= operation.invoke_us or of > generation) for began, over, of in deleted[path]
            )
            if newest < generation and not is_overtaken:
                lines.append(f"{reply} at generation {generation}, and the origin had only had {newest}")
        elif operation.kind in DELETES and operation.of_version is None and operation.deleted:
            if made[path, None] or made[path, generation] > 1:
                continue  # it may have found the path already deleted, and written nothing
            held = past.kept(path, operation.invoke_us, at_us)
            if 0 < held < generation:
                lines.append(f"{reply} deleted as generation {generation}, and the origin still held {held}")
    return lines
