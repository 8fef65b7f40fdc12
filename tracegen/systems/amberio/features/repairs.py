"""An operator compares the replicas and repairs them by hand, as the internal API lets one. Healing must be off.

What a node reports of itself, and what a repair counts, is compared with the rows on the disks.
"""

import asyncio
from collections.abc import Coroutine
from itertools import permutations
from typing import Any, Final, TypeVar

from impl.errors import InvalidArgument
from impl.model import NO_BALLOT, Register, present
from impl.node.runtime import NodeRuntime
from impl.storage.digests import path_hash
from tracegen.systems.amberio.features.workload import FeatureWorkload
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.inside import Inside

BUCKET: Final = "by-hand"
QUIET_S: Final = 6.0
"""Longer than any request stays in flight."""

Result = TypeVar("Result")


class RepairsWorkload(FeatureWorkload):
    """The iterations only write: faults leave the replicas different. All nodes must hold all slots."""

    _cluster: SimCluster

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._repaired = 0
        await self.configure(f"/{BUCKET}")

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        await self.ask("DELETE" if number % 4 == 3 else "PUT", f"/{BUCKET}/{self.rng.randrange(40)}", str(number))

    async def outstanding(self) -> list[str]:
        """Repair each node from each other, slot by slot."""
        await asyncio.sleep(QUIET_S)
        for slot in range(self._cluster.operators.shape.slots):
            for node, source in permutations(self._cluster.nodes, 2):
                await self._compare(slot, node, source)
                await self._repair(slot, node, source)
        for node in self._cluster.nodes:
            await self._check_live_heads(node)
        return [] if self._repaired else ["no replica had missed anything, so the workload has tested nothing"]

    async def _compare(self, slot: int, *nodes: str) -> None:
        """Digests differ where the heads do, and count them."""
        found = [await self._at(node, self._running(node).replica.slotlets(slot, 1)) for node in nodes]
        for digit in "0123456789abcdef":
            reported = [[(each.digest, each.objects) for each in of_node if each.prefix == digit] for of_node in found]
            held = [self._generations(node, slot, digit) for node in nodes]
            if (reported[0] == reported[1]) != (held[0] == held[1]) or sum(count for _, count in reported[0]) != len(
                held[0]
            ):
                self.findings.append(f"{nodes} hold {held} in group {digit} of slot {slot}, and report {reported}")
            heads = await self._at(nodes[0], self._running(nodes[0]).replica.heads(slot, [digit]))
            if {path: head.generation for path, head in heads} != held[0]:
                self.findings.append(f"{nodes[0]} holds {held[0]} in group {digit} of slot {slot}, and shows {heads}")

    async def _repair(self, slot: int, node: str, source: str) -> None:
        """A dry run changes nothing, a repair of one path nothing else, and one of all leaves nothing."""
        behind, healer = self._behind(slot, node, source), self._running(node).healer
        for paths, is_dry_run, left in (([], True, behind), (behind[:1], False, behind[1:]), ([], False, [])):
            counted = len(paths or self._behind(slot, node, source))
            done = await self._at(node, healer.repair(source, slot, paths, is_dry_run))
            found = done.behind, done.healed, self._behind(slot, node, source)
            if found != (wanted := (counted, 0 if is_dry_run else counted, left)):
                self.findings.append(
                    f"a repair of {paths or 'all'} on {node} from {source} gives {found}, not {wanted}"
                )
        self._repaired += len(behind)
        try:
            await self._at(node, healer.repair(node, slot, [], False))
        except InvalidArgument:
            return
        self.findings.append(f"{node} repairs slot {slot} from itself")

    async def _check_live_heads(self, node: str) -> None:
        async def live() -> list[str]:
            return [path async for path, _ in self._running(node).replica.live_heads(f"{BUCKET}/")]

        rows = self._registers(node).items()
        held = [path for path, each in rows if path.startswith(BUCKET) and each.head and not each.head.deleted]
        if (reported := await self._at(node, live())) != held:
            self.findings.append(f"{node} holds {held}, and walks through {reported}")

    def _behind(self, slot: int, node: str, source: str) -> list[str]:
        own = {path: each.accepted for path, each in self._registers(node, slot).items()}
        theirs = self._registers(source, slot)
        return [path for path, each in theirs.items() if each.accepted > own.get(path, NO_BALLOT)]

    def _generations(self, node: str, slot: int, digit: str) -> dict[str, int]:
        rows = self._registers(node, slot).items()
        return {path: each.generation for path, each in rows if present(each.head) and path_hash(path)[0] == digit}

    def _registers(self, node: str, slot: int | None = None) -> dict[str, Register]:
        rows = Inside(self._running(node)).rows
        return {row.path: row.register for row in rows if row.register is not None and slot in (None, row.slot)}

    def _running(self, node: str) -> NodeRuntime:
        return self._cluster.sim_node(node).expect_inside().running

    async def _at(self, node: str, work: Coroutine[Any, Any, Result]) -> Result:
        """Run code in a node's context."""
        return await self._cluster.sim_node(node).complete(work)
