"""Incidents in which an operator adds, drains and replaces disks, while disks fail and the node crashes.

Most of these incidents run the same random walk, each on a different cluster. A client writes, deletes, reads and lists
throughout.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from impl.node.runtime import NodeRuntime
from tracegen.amberio.cluster.client.sender import Unavailable
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.origin import THROUGH
from tracegen.amberio.targets.incidents.site import FAST_POLL_S, LARGE, Incident, IncidentSite
from tracegen.core.errors import HarnessError

NODE: Final = "n1"
PATHS: Final = tuple(f"key-{number}" for number in range(12))
STEPS: Final = 5
CRASH_SHARE: Final = 0.6
CRASH_AFTER_S: Final = (0.01, 0.05, 0.1, 0.3, 1.0)
"""The choices for the upper bound of the random delay between requesting a change of disks and crashing the node."""
WAIT_S: Final = 120.0
HEALED_S: Final = 3.0
"""The time that a restarted node is given to find the writes that it missed while it was down."""
SWAPS: Final = 10
SWAP_WITHIN_S: Final = 0.6
"""The maximum random delay before each write, and before the swap of a disk, so that they overlap."""
BUSY_S: Final = 0.02
IDLE_STEPS: Final = 12
"""The number of extra pauses of `BUSY_S` that the client makes between requests while no slots are moving."""
INLINE_BYTES: Final = 16_000
"""The size of an inline body. At the simulator's rate of repair, several requests arrive while its row is copied."""


class _Walk:
    """A random sequence of added, drained and lost disks on one node, with crashes and a concurrent client.

    Args:
        least: The minimum number of disks that the node keeps.
        tolerance: The number of disks that are lost together. All data must survive such a loss.
    """

    def __init__(self, site: IncidentSite, least: int, tolerance: int) -> None:
        self._site = site
        self._rng = site.rng
        self._once = Operator(site.deployment, retry_for_s=0)
        self._least = least
        self._tolerance = tolerance
        self._node = site.cluster.sim_node(NODE)
        self._disks = {each.path: self._node.disk.at(each.path) for each in self._node.settings.node(NODE).disks}
        self._client_may_run = asyncio.Lock()

    async def run(self) -> None:
        await self._site.put(*PATHS[:8], size_bytes=LARGE)
        client = asyncio.ensure_future(self._be_client())
        try:
            for _ in range(STEPS):
                steps = [self._drain] * (len(self._used) > self._least) + [self._add] * (
                    len(self._used) < len(self._disks)
                )
                await self._rng.choice(2 * steps + [self._lose] * (2 if self._tolerance else 0))()
                await self._until_whole()
                if client.done():
                    client.result()
        finally:
            async with self._client_may_run:
                client.cancel()

    async def _be_client(self) -> None:
        site = self._site
        for _ in range(100_000):
            async with self._client_may_run:
                path, draw = self._rng.choice(PATHS), self._rng.random()
                if draw < 0.5:
                    site.bodies[path] = body = self._rng.randbytes(LARGE if draw < 0.04 else INLINE_BYTES)
                    await site.client.must(201, "PUT", path, body)
                elif draw < 0.7:
                    site.bodies[path] = None
                    await site.client.must((200, 404, 410), "DELETE", path)
                elif draw < 0.95:
                    await site.read(*site.bodies.keys() & {path})
                else:
                    await self._check_list()
            await asyncio.sleep(self._rng.uniform(0, BUSY_S))
            for _ in range(IDLE_STEPS):
                await asyncio.sleep(0 if self._is_moving else BUSY_S)

    @property
    def _running(self) -> NodeRuntime:
        return self._site.deployment.runtime(NODE)

    @property
    def _is_moving(self) -> bool:
        work = (inside := self._node.inside()) and inside.running.rebalancer.progress()
        return bool(work and work.slots and not work.obstacles)

    @property
    def _used(self) -> dict[Path, int]:
        """The numbers of the disks that the node uses, by directory."""
        return {each.path: number for number, each in self._running.context.directories.by_number.items()}

    async def _drain(self) -> None:
        path, number = self._rng.choice(list(self._used.items()))
        await self._change(lambda: self._once.drain_disk(NODE, number))
        if path not in self._used:
            expect(f"the files left in {path.name}", [name for name, _ in self._disks[path].files("/slots/")], [])
            self._disks[path].empty()

    async def _add(self) -> None:
        path = self._rng.choice([path for path in self._disks if path not in self._used])
        await self._change(lambda: self._once.add_disk(NODE, str(path), self._rng.choice((1.0, 3.0))))

    async def _change(self, operation: Callable[[], Coroutine[Any, Any, object]]) -> None:
        """Run an operator's change of disks, perhaps crash the node meanwhile, and wait for the rebalancing.

        After a crash, the node may be started once with a disk missing.
        """
        before = list(self._used)
        asked = asyncio.ensure_future(operation())
        if self._rng.random() < CRASH_SHARE:
            await asyncio.sleep(self._rng.uniform(0, self._rng.choice(CRASH_AFTER_S)))
            await self._crash()
            if self._rng.random() < 0.5:
                await self._start_without(self._rng.choice(before))
            await self._site.operator.start(NODE)
            with suppress(Unavailable):
                await asked
        else:
            await asked
        await self._until_whole()

    async def _start_without(self, path: Path) -> None:
        """Start the node with one disk unplugged, let it serve for a second, and crash it again.

        The node's responses in that time must be correct, and must still hold when the disk is back. The node may
        refuse to start only if it has no disk left.
        """
        site = self._site
        with self._unplugged(path):
            try:
                await site.cluster.start_node(NODE)
            except HarnessError as error:
                expect(f"whether `{error}` is about its last disk", "no disk of" in str(error), True)
                return
            await asyncio.sleep(1.0)
            await self._crash()

    async def _lose(self) -> None:
        """Fail as many disks as must be tolerated, check the data, replace the disks, and wait for the recovery.

        The disks fail while the node is serving or while it is down, and either together or one after the other.
        """
        site, lost = self._site, dict(self._rng.sample(list(self._used.items()), self._tolerance))
        is_live, rows = (
            self._rng.random() < 0.5,
            {path for path, generation in site.deployment.rows(NODE).items() if generation},
        )
        if not is_live:
            await self._crash()
        for path in lost:
            self._disks[path].unplug()
            await asyncio.sleep(self._rng.choice((0.0, 0.0, 1.5)) * is_live)
        if not is_live:
            await site.operator.start(NODE)
        await until(
            "the loss is noticed", lambda: list(self._running.node.disks().values()).count("failed") == len(lost)
        )
        await self._until_linked()
        await self._check_writes()
        await self._check_all()
        for path, number in lost.items():
            await self._once.replace_disk(NODE, number, str(path))
        if self._rng.random() < CRASH_SHARE:
            await asyncio.sleep(self._rng.uniform(0, self._rng.choice(CRASH_AFTER_S)))
            await self._crash()
            await site.operator.launch(NODE)
        await until("the node has recovered", lambda: NODE in site.deployment.ready(), FAST_POLL_S)
        expect("the rows that it lacks when it is ready", rows - site.deployment.rows(NODE).keys(), set())

    async def _crash(self) -> None:
        cluster = self._site.cluster
        await self._rng.choice((cluster.kill, cluster.cut_power))(NODE)

    @contextmanager
    def _unplugged(self, path: Path) -> Iterator[None]:
        self._disks[path].unplug()
        yield
        self._disks[path].is_failing = False

    async def _until_linked(self) -> None:
        await until("the links are up", lambda: not self._running.context.peers.unreachable())

    async def _until_whole(self) -> None:
        site = self._site

        def is_done() -> bool:
            is_repaired = not site.deployment.metric("stripes_damaged") and not site.deployment.metric(
                "stripes_unchecked"
            )
            return is_repaired and self._running.rebalancer.progress() is None and NODE in site.deployment.ready()

        await until("the disks are rebalanced", is_done, timeout_s=WAIT_S)
        await self._until_linked()
        expect("the disks out of service", set(self._running.node.disks().values()), {"healthy"})
        async with self._client_may_run:
            await asyncio.sleep(HEALED_S * (len(site.cluster.nodes) > 1))
            found = await site.operator.count_copies(NODE)
        expect("the objects that lack copies", (found["trouble"], found["examples"]), ("", []))
        survived = min((each.get("disks", each["nodes"]) for each in found["slots"].values()), default=self._tolerance)
        expect(f"whether all survives {self._tolerance} lost disks, by {survived}", survived >= self._tolerance, True)
        await self._check_all()

    async def _check_writes(self) -> None:
        """Check that the node accepts each write at the first attempt, whichever disk the path's slot is on."""
        site = self._site
        async with self._client_may_run:
            for path in 2 * PATHS:
                site.bodies[path] = body = self._rng.randbytes(self._rng.choice((1, 1, 1, LARGE)))
                expect(f"the status of writing {path}", (await site.client.ask("PUT", path, body, at=NODE)).status, 201)

    async def _check_all(self) -> None:
        async with self._client_may_run:
            await self._site.read(*self._site.bodies)
            await self._check_list()

    async def _check_list(self) -> None:
        there = sorted(path for path, body in self._site.bodies.items() if body is not None)
        expect("the list", await self._site.client.listed(), there)


async def slots_move(site: IncidentSite) -> None:
    """While slots move between the disks of a single node, no crash loses a write or brings back old data."""
    await _Walk(site, least=1, tolerance=0).run()


async def two_disks_are_lost(site: IncidentSite) -> None:
    """A single node with six or more disks and a 4+2 erasure code loses no data when any two disks fail, repeatedly."""
    await _Walk(site, least=6, tolerance=2).run()


async def disks_change_in_a_cluster(site: IncidentSite) -> None:
    """A node in a cluster accepts all writes as disks are added, drained and lost, and refills a replaced disk."""
    await _Walk(site, least=2, tolerance=1).run()


async def swap_disk(site: IncidentSite, node: str, disk: dict[str, Any]) -> None:
    """Unplug a disk, given by its entry in the node's report, and replace it as soon as the node has noticed."""
    site.deployment.unplug_disk(node, disk["path"])
    statuses = site.deployment.runtime(node).node.disks
    await until("the loss is noticed", lambda: "failed" in statuses().values(), FAST_POLL_S)
    await site.operator.replace_disk(node, disk["disk"], disk["path"])


async def disks_are_swapped_under_load(site: IncidentSite) -> None:
    """Work that began before a disk failed does not vote with the empty disk that replaces it a moment later.

    The node has slow links, so that writes and the healing of missed writes are under way during each swap.
    """

    async def write(path: str) -> None:
        await asyncio.sleep(site.rng.uniform(0, SWAP_WITHIN_S))
        await site.put(path, size_bytes=site.rng.choice((1, LARGE, LARGE)), at="n2")

    ways = [way for ends, way in site.cluster.network.ways.items() if NODE in ends]
    for _ in range(SWAPS):
        disk = site.rng.choice(await site.operator.await_rebalancing(NODE))
        if site.rng.random() < 0.5:
            await site.operator.stop(NODE)
            await site.put(*PATHS[::2], at="n2")
            await site.operator.start(NODE)
        for way in ways:
            way.delay_s = site.rng.uniform(0, SWAP_WITHIN_S / 4)
        writes = asyncio.gather(*map(write, PATHS[1::2]))
        await asyncio.sleep(site.rng.uniform(0, SWAP_WITHIN_S))
        await swap_disk(site, NODE, disk)
        await writes
        await site.operator.await_rebalancing(NODE)
        for way in ways:
            way.delay_s = 0.0


ALONE: Final = ClusterShape(nodes=1, factor=1, min_write_replicas=1, slots=8, disks_per_node=3)
THREE: Final = ClusterShape(slots=8, disks_per_node=3)
INCIDENTS: Final = {
    "slots-move-between-disks": Incident(slots_move, ALONE, seeds=range(1, 5)),
    "slots-move-between-disks-of-files": Incident(slots_move, replace(ALONE, engine="files"), seeds=range(1, 2)),
    "two-of-six-disks-are-lost": Incident(two_disks_are_lost, replace(ALONE, disks_per_node=7, code="rs 4+2")),
    "disks-change-in-a-cluster": Incident(disks_change_in_a_cluster, replace(THREE, code="rs 4+2"), seeds=range(1, 2)),
    "disks-are-swapped-under-load": Incident(disks_are_swapped_under_load, replace(THREE, disks_per_node=2)),
    "disks-change-with-write-through": Incident(disks_change_in_a_cluster, THREE, THROUGH, seeds=range(1, 2)),
}
