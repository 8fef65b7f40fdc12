"""What a simulated cluster must achieve by itself once faults and clients are gone: it becomes quiescent.

Each check lists what is not done yet. A line is a problem only if it is there at every poll for TIMEOUT_S, so work in
progress is never reported, and a run ends as soon as its nodes are done.
"""

import asyncio
import gc
import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from impl.base.model import SYSTEM_START, UPLOAD_PARTS_START, object_of
from impl.protocol.versions import is_flushed
from tracegen.systems.amberio.scenario import ClusterShape, OriginShape
from tracegen.systems.amberio.sim.audits import stripes, versions
from tracegen.systems.amberio.sim.audits.disks import uploads_left
from tracegen.systems.amberio.sim.inside import Inside, digests_in
from tracegen.systems.amberio.sim.node import SimNode

TIMEOUT_S: Final = 45.0
"""Longer than any request between nodes may take, and than the longest back-off."""
FIRST_PAUSE_S: Final = 0.05
PAUSE_S_MAX: Final = 1.0
GROWTH: Final = 1.5
COLLECT_AFTER_S: Final = 10.0
"""Simulations put garbage collection off, and a body that nobody reads to its end may be garbage."""
SOON_S: Final = 12.0
"""Work that a scenario's settings put off for longer than this is not waited for."""
PAGED_GRACE_S: Final = 0.04
"""A node collects only if it can list all uploads in half the grace period. Tiny pages need one this long."""
LINES_MAX: Final = 10

Nodes = Sequence[tuple[SimNode, Inside]]


class Quiescence:
    """The checks of one cluster."""

    def __init__(self, nodes: Sequence[SimNode], shape: ClusterShape, origin: OriginShape) -> None:
        self._nodes = nodes
        self._shape = shape
        self._origin = origin
        self._scrubs = shape.heal_every_s > 0 and 0 < shape.parts_grace_s <= SOON_S and shape.engine != "memory"
        self._heals = shape.heal_every_s > 0
        self._finalizes = origin.is_there and origin.request_lifetime_s <= SOON_S
        self._forgets = self._heals and 0 < shape.tombstone_grace_s <= SOON_S and self._finalizes == origin.is_there

    async def repaired(self) -> list[str]:
        """The damage that nodes fail to repair. Call it before the final reads and writes, which repair, too."""
        return await self._lasting(
            self._damage, self._stripes, *([_corrupt_rows, self._unshipped] if self._heals else [])
        )

    async def reached(self) -> list[str]:
        """Everything that keeps the cluster from being quiescent."""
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
        """Lost disks are rebuilt, and whatever is corrupt is fetched from another replica."""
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
        """Stripes are repaired, moved, converted and collected."""
        if self._scrubs and (self._shape.code, self._shape.later_code) != ("none", "same"):
            disks = {node.name: node.disk for node in self._nodes}
            first, later = self._shape.code, self._shape.later_code
            codes = {node.name: later if node.has_restarted and later != "same" else first for node in self._nodes}
            yield from stripes.when_quiescent(disks, [inside for _, inside in nodes], self._shape, codes)

    def _unshipped(self, nodes: Nodes) -> Iterator[str]:
        """Objects that the scenario ships reach the origin, whatever the nodes have queued or quarantined."""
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
        """Parts that nothing names are deleted, and tombstones are forgotten."""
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
        """What is shipped gets finalized, and is evicted while the disks hold too much."""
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
        """Background tasks keep succeeding. Those that sleep for hours after a failure are not waited for."""
        resting = ["chosen deletions"]  # until the next delete
        resting += [] if self._scrubs else ["parts", "shards", "scrubbing", "scrubbing shards", "scrubbing rows"]
        resting += [] if self._forgets else ["tombstones"]
        for node, _ in nodes:
            for task in node.background:
                if task.is_due and task.name not in resting:
                    yield f"the background task '{task.name}' of {node.name} hangs or fails since pass {task.passes}"


def _corrupt_rows(nodes: Nodes) -> Iterator[str]:
    """A row that the scrubber or a read has found corrupt is recovered. Without healing, nobody reads system paths."""
    for node, inside in nodes:
        for row in inside.rows:
            if row.register is None and not row.path.startswith(SYSTEM_START):
                yield f"the row of {row.path} on {node.name} is corrupt, and was never recovered"


def _leaks(nodes: Nodes) -> Iterator[str]:
    """Resources are released, and tasks end."""
    for node, inside in nodes:
        yield from (f"{node.name} leaks {what}" for what, used in inside.held().items() if used)
        yield from (f"{node.name} still waits in {task}" for task in node.unfinished())
        if node.reserves_short:
            yield f"{node.name} has not reserved the space for deletes again"


def _beliefs(nodes: Nodes) -> Iterator[str]:
    """A node's memory agrees with its disks, so that a restart changes nothing, and it knows the others' status."""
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
