"""Checks that a simulated cluster finishes all repair and cleanup by itself, once faults and clients are gone.

Such a cluster is called quiescent. Each check yields a message for each piece of unfinished work. A message is a
problem only if it appears at every poll for `TIMEOUT_S`. Work in progress is therefore never reported, and a run ends
as soon as its nodes are done.
"""

import asyncio
import gc
import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from impl.base.model import SYSTEM_START, UPLOAD_PARTS_START, object_of
from impl.protocol.versions import is_flushed
from tracegen.amberio.cluster.sim.audits import stripes, versions
from tracegen.amberio.cluster.sim.audits.disks import uploads_left
from tracegen.amberio.cluster.sim.inside import Inside, digests_in
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.scenarios.scenario import ClusterShape, OriginShape

TIMEOUT_S: Final = 45.0
"""The time allowed for becoming quiescent. It exceeds the longest request between nodes, and the longest back-off."""
FIRST_PAUSE_S: Final = 0.05
PAUSE_S_MAX: Final = 1.0
GROWTH: Final = 1.5
COLLECT_AFTER_S: Final = 10.0
"""The waiting time after which Python's garbage collector is run once.

Simulations postpone garbage collection, and a body that was not read to its end may be released only then.
"""
SOON_S: Final = 12.0
"""The longest configured delay, such as a grace period, that the checks wait for. Later work is not checked."""
PAGED_GRACE_S: Final = 0.04
"""The shortest grace period with which unused parts must be collected if lists have tiny pages.

A node collects parts only if it can list all uploads in half of the grace period.
"""
LINES_MAX: Final = 10

Nodes = Sequence[tuple[SimNode, Inside]]


class Quiescence:
    """The checks that a simulated cluster finishes its background work once faults and clients are gone."""

    def __init__(self, nodes: Sequence[SimNode], shape: ClusterShape, origin: OriginShape) -> None:
        self._nodes = nodes
        self._shape = shape
        self._origin = origin
        self._scrubs = shape.heal_every_s > 0 and 0 < shape.parts_grace_s <= SOON_S and shape.engine != "memory"
        self._heals = shape.heal_every_s > 0
        self._finalizes = origin.is_there and origin.request_lifetime_s <= SOON_S
        self._forgets = self._heals and 0 < shape.tombstone_grace_s <= SOON_S and self._finalizes == origin.is_there

    async def repaired(self) -> list[str]:
        """Wait up to `TIMEOUT_S` for the nodes to repair all damage, and return messages about the remaining damage.

        Call this method before the run's final reads and writes, because they also trigger repairs.
        """
        return await self._lasting(
            self._damage, self._stripes, *([_corrupt_rows, self._unshipped] if self._heals else [])
        )

    async def reached(self) -> list[str]:
        """Wait up to `TIMEOUT_S` for the cluster to become quiescent, and return messages about the unfinished work."""
        return await self._lasting(
            self._damage, self._stripes, _corrupt_rows, self._garbage, self._shipping, self._stalls, _leaks, _beliefs
        )

    async def _lasting(self, *checks: Callable[[Nodes], Iterator[str]]) -> list[str]:
        nodes = self._running()
        left = {check: list(check(nodes)) for check in checks}
        waited_s, pause_s = 0.0, FIRST_PAUSE_S
        while any(left.values()) and waited_s < TIMEOUT_S:
            if waited_s < COLLECT_AFTER_S <= waited_s + pause_s:
                gc.collect()
            await asyncio.sleep(pause_s)
            waited_s, pause_s = waited_s + pause_s, min(GROWTH * pause_s, PAUSE_S_MAX)
            nodes = self._running()
            for check, lines in left.items():
                still = set(check(nodes)) if lines else set()
                left[check] = [line for line in lines if line in still]
        return [
            f"after {TIMEOUT_S:g} s without load or faults, {line}"
            for lines in left.values()
            for line in lines[:LINES_MAX]
        ]

    def _running(self) -> Nodes:
        return [(node, inside) for node in self._nodes if (inside := node.inside()) is not None]

    def _damage(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each node that has not rebuilt a lost disk, and for each missing or corrupt part."""
        for node, inside in nodes:
            if inside.slots_behind:
                yield f"{node.name} has not caught up after its lost disk"
            if not self._scrubs:
                continue
            parts, unreadable = node.parts(), node.disk.unreadable
            for (slot, digest), uses in inside.uses().items():
                content = parts.get((slot, digest))
                archived = [use.is_archived for use in uses]
                if self._origin.evict_above_bytes and (any(archived) if content is None else all(archived)):
                    continue  # all replicas may have evicted it
                if content is None or digest in unreadable or hashlib.sha256(content).hexdigest() != digest:
                    yield f"{node.name} has no good copy of the part {digest[:12]} of {uses[0].path}"

    def _stripes(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each stripe or shard that has yet to be repaired, moved, converted or collected."""
        if self._scrubs and (self._shape.code, self._shape.later_code) != ("none", "same"):
            disks = {node.name: node.disk for node in self._nodes}
            first, later = self._shape.code, self._shape.later_code
            codes = {node.name: later if node.has_restarted and later != "same" else first for node in self._nodes}
            yield from stripes.when_quiescent(disks, [inside for _, inside in nodes], self._shape, codes)

    def _unshipped(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each object that should be at the origin but is not, even if it is quarantined."""
        for node, inside in nodes if self._finalizes else ():
            for path, _, register in inside.rows:
                if register is None or register.head is None or object_of(path).startswith(SYSTEM_START):
                    continue
                if self._origin.mode_of(object_of(path)) == "none":
                    continue
                if self._heals and register.origin and not is_flushed(register.head):
                    yield f"{node.name} has versions of {path} that are not queued for the origin"
                is_due = not register.head.deleted and not register.head.is_imported
                if is_due and register.archived < register.generation:
                    yield f"{node.name} has generation {register.generation} of {path}, which is not archived"

    def _garbage(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each leftover: a tombstone, an unused part, an ended upload or an unflushed version."""
        heads = [
            (node.name, path, register.accepted, register.head)
            for node, inside in nodes
            for path, _, register in inside.rows
            if register is not None and register.head is not None
        ]
        for node, inside in nodes if self._forgets else ():
            for path, _, register in inside.rows:
                if self._origin.holds and self._origin.mode_of(path) == "none":
                    continue  # its tombstone hides an object that stays in the origin
                if register and register.head and register.head.index and not self._scrubs:
                    continue  # it waits for a flush, which is as rare as scrubbing
                if register is not None and register.is_tombstone and not object_of(path).startswith(SYSTEM_START):
                    yield f"{node.name} still has the tombstone of {path}"
        for node, _ in nodes if self._shape.engine == "memory" else ():
            if node.parts():
                yield f"{node.name} should keep everything in memory, and has parts on its disk"
        if not self._scrubs:
            return
        yield from uploads_left(each[1:] for each in heads)
        for _, inside in nodes[:1]:
            yield from versions.unflushed((each[1:] for each in heads), inside.running.node.advanced.head_versions_max)
        is_paged = self._shape.limits == "small" and any(path.startswith(UPLOAD_PARTS_START) for _, path, *_ in heads)
        has_time = not is_paged or self._shape.parts_grace_s >= PAGED_GRACE_S
        named = {digest for *_, head in heads for digest in digests_in(head)}
        for node, _ in nodes if has_time else ():
            for digest in sorted({digest for _, digest in node.parts()} - named):
                yield f"{node.name} still has the part {digest[:12]}, which nothing names"

    def _shipping(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each shipped object that is not finalized, or not evicted from a node over its limit."""
        if not self._finalizes or not self._heals:
            return
        uploading = {
            digest
            for _, inside in nodes
            for path, _, register in inside.rows
            if object_of(path).startswith(SYSTEM_START) and register is not None and register.head is not None
            for digest in digests_in(register.head)
        }
        for node, inside in nodes:
            for path, _, register in inside.rows:
                if register is not None and 0 < register.archived == register.generation and not register.is_finalized:
                    yield f"{node.name} has not finalized {path} in the origin"
            parts = node.parts()
            if 0 < self._origin.evict_above_bytes < sum(map(len, parts.values())):
                for part, uses in inside.uses().items():
                    if part in parts and part[1] not in uploading and all(use.is_archived for use in uses):
                        yield f"{node.name} is over its limit, and has not evicted {uses[0].path}"

    def _stalls(self, nodes: Nodes) -> Iterator[str]:
        """Yield a message for each background task that hangs or keeps failing.

        Tasks that may sleep for hours after a failure are exempt.
        """
        resting = ["chosen deletions"]  # until the next delete
        resting += [] if self._scrubs else ["parts", "shards", "scrubbing", "scrubbing shards", "scrubbing rows"]
        resting += [] if self._forgets else ["tombstones"]
        for node, _ in nodes:
            for task in node.background:
                if task.is_due and task.name not in resting:
                    yield f"the background task '{task.name}' of {node.name} hangs or fails since pass {task.passes}"


def _corrupt_rows(nodes: Nodes) -> Iterator[str]:
    """Yield a message for each corrupt row that has not been recovered.

    System paths are exempt, because without healing nothing may ever read them.
    """
    for node, inside in nodes:
        for row in inside.rows:
            if row.register is None and not row.path.startswith(SYSTEM_START):
                yield f"the row of {row.path} on {node.name} is corrupt, and was never recovered"


def _leaks(nodes: Nodes) -> Iterator[str]:
    """Yield a message for each resource that a node has not released, and for each task that has not ended."""
    for node, inside in nodes:
        yield from (f"{node.name} leaks {what}" for what, used in inside.held().items() if used)
        yield from (f"{node.name} still waits in {task}" for task in node.unfinished())
        if node.reserves_short:
            yield f"{node.name} has not reserved the space for deletes again"


def _beliefs(nodes: Nodes) -> Iterator[str]:
    """Yield a message wherever a node's memory disagrees with its disks, or with the other nodes' true status.

    Memory and disks must agree, so that a restart changes nothing.
    """
    running = {node.name for node, _ in nodes}
    for node, inside in nodes:
        if inside.is_whole and all(row.register is not None for row in inside.rows):
            for copy in inside.copies():
                if copy.in_memory != copy.on_disk:
                    yield f"memory and disk of {node.name} disagree on the {copy.what}"
        for disk, mark in inside.marks.items() if inside.is_whole else ():
            if not disk.startswith(f"{node.name}/") and inside.marks_on_disk.get(disk, 0) < mark:
                yield f"{node.name} has not persisted the watermark {mark} of disk {disk}"
        members = inside.running.node.members()
        if {member.node_id for member in members} != set(inside.running.node.membership().present):
            yield f"{node.name} lists other members than its epoch has"
        if running >= {member.node_id for member in members} and inside.running.node.no_quorum():
            yield f"{node.name} says that it reaches no quorum"
        for member in members:
            if member.node_id in running and member.status != "healthy":
                yield f"{node.name} does not consider {member.node_id} healthy"
        yield from (f"{node.name} keeps {what}" for what in inside.misplaced())
        if "full" in inside.running.node.disks().values():
            yield f"{node.name} considers a disk full"
