"""Healing: this node finds what other replicas have accepted and it has not, and adopts it.

Each node heals only itself, so no two undo each other's work, and it asks the others only for what they would report to
a reader. Slots are compared by digest, then path by path by accepted ballot. The parts of a head are fetched before the
head is adopted. If a promise forbids adopting a head, a full round of the register resolves it. Spec: Adopt.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Literal

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, InvalidArgument, NotReady, PeerError, RegisterLost
from impl.base.model import Ballot
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.interface import HealResult
from impl.node.replica import records
from impl.node.replica.part_pinning import PartPinning
from impl.protocol.acceptor import on_adopt
from impl.protocol.garbage import needs_no_tombstone
from impl.protocol.messages import Read, State
from impl.protocol.operations import READ

Outcome = Literal["healed", "forgotten", "failed"]
log = structlog.get_logger(__name__)


class Healer(Job):
    """The anti-entropy job, which copies to this node the heads that other replicas have and it has missed."""

    def __init__(self, context: NodeContext, pinning: PartPinning, coordinator: Coordinator) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._topology = context.topology
        self._others = context.topology.others
        self._groups = context.topology.groups
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids("h")
        self._store = context.store
        self._peers = context.peers
        self._coordinator = coordinator
        self._pinning = pinning
        self._timing = context.timing
        self._limit = asyncio.Semaphore(self._advanced.heal_concurrency)
        self.total = HealResult()
        self.tasks = (
            BackgroundTask(
                "healing", self.run_pass, every(context.clock, context.settings.healing.every_s), waits_first=False
            ),
        )

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus counts of paths that were behind, were healed, and could not be healed."""
        yield metrics.HEALING_BEHIND.of(self.total.behind)
        yield metrics.HEALING_HEALED.of(self.total.healed)
        yield metrics.HEALING_ERRORS.of(self.total.errors)

    async def run_pass(self) -> None:
        """Adopt the newer heads of each other node in turn. An unreachable node is skipped until the next pass."""
        for node in tuple(self._others):
            try:
                found = await self.compare(node)
            except AmberioError as error:
                log.debug("not compared", node=node, reason=str(error))
                continue
            if found.behind:
                log.info("healed", source=node, behind=found.behind, healed=found.healed, errors=found.errors)

    async def compare(self, node: str) -> HealResult:
        """Copy to this node all newer heads that `node` has in the slots that both hold, and return the counts.

        Raises PeerError if the node does not respond. A failure of a single path is only counted.
        """
        found = HealResult()
        slots = await self._different(node)
        after: str | None = None
        while slots:
            page = await self._peers.accepted(
                node, sorted(slots), after, self._advanced.repair_batch, self._timing.step_s
            )
            await self.heal(node, page.ballots, found)
            after = page.next_after
            if after is None:
                break
        return found

    async def repair(self, source: str, slot: int, paths: Sequence[str], dry_run: bool) -> HealResult:
        """Copy to this node the newer heads that the node `source` has in one slot, and return the counts.

        Args:
            paths: The paths to repair, or an empty sequence for all paths of the slot.
            dry_run: If true, only count the paths on which this node is behind.

        Raises:
            InvalidArgument: `source` is this node, or one of the two nodes is not a replica of the slot.
            PeerError: `source` does not respond.
        """
        for node in (source, self._node_id):
            if node not in self._groups[slot].nodes:
                held = ", ".join(self._groups[slot].nodes)
                raise InvalidArgument(f"{node} holds no replica of slot {slot}; those are {held}")
        if source == self._node_id:
            raise InvalidArgument(f"{source} cannot be repaired from itself; name another replica of slot {slot}")
        wanted = frozenset(paths)
        found = HealResult()
        after: str | None = None
        while True:
            page = await self._peers.accepted(source, [slot], after, self._advanced.repair_batch, self._timing.step_s)
            ballots = [(path, accepted) for path, accepted in page.ballots if not wanted or path in wanted]
            await self.heal(source, ballots, found, dry_run)
            after = page.next_after
            if after is None:
                return found

    async def _different(self, node: str) -> set[int]:
        """Return the slots that both nodes hold, that are in service here, and whose digests differ.

        A node that is still receiving a slot does not count as holding it. Healing would copy the slot a second time,
        and bypass the rate limit.
        """
        theirs = await self._peers.digests(node, self._timing.step_s)
        ours = self._store.registers.digests.all()
        return {
            slot
            for slot, digest in theirs.items()
            if digest != ours.get(slot, 0)
            and {node, self._node_id} <= set(self._groups[slot].source.nodes)
            and self._store.disks.is_serving(slot)
            and slot not in self._store.disks.behind
        }

    async def heal(
        self, node: str, ballots: Iterable[tuple[str, Ballot]], found: HealResult, dry_run: bool = False
    ) -> None:
        """Copy the head of each given path from `node`, if that node's ballot is higher than this node's.

        Args:
            ballots: Pairs of a path and the ballot that `node` has accepted for it.
            found: The counts, which this method increases.
            dry_run: If true, only count the paths on which this node is behind.
        """
        behind: list[str] = []
        for path, accepted in ballots:
            if self._locate(path)[0] in self._store.disks.behind:
                continue  # this replica lost its disk, and recovers from the other nodes (rejoiner.py)
            try:
                own = (await self._store.registers.read(path)).accepted
            except RegisterLost:
                continue  # the recoverer takes care of it
            if accepted > own:
                behind.append(path)
        if dry_run:
            found.behind += len(behind)
            return
        outcomes = await asyncio.gather(*(self._heal(node, path) for path in behind))
        for so_far in (found, self.total):
            so_far.behind += len(outcomes) - outcomes.count("forgotten")
            so_far.healed += outcomes.count("healed")
            so_far.errors += outcomes.count("failed")

    async def _heal(self, node: str, path: str) -> Outcome:
        async with self._limit:
            try:
                return "healed" if await self._adopt(node, path) else "forgotten"
            except AmberioError as error:
                log.warning("not healed", path=path, source=node, reason=str(error))
                return "failed"

    async def _adopt(self, node: str, path: str) -> bool:
        """Adopt the head that `node` has for a path. Return False if it is a tombstone that is not needed here."""
        read, epoch = next(self._reads), self._topology.epoch
        disk_generation = self._store.records.disk_generation
        found = await self._ask(node, path, read)
        if needs_no_tombstone(await self._store.registers.read(path), found):
            return False
        if epoch != self._topology.epoch or self._topology.is_foreign(path):
            raise NotReady("the membership has changed meanwhile")
        slot, _ = self._locate(path)
        decide = partial(on_adopt, path=path, read=read, found=found)
        async with self._pinning.held(path, found.head):
            if slot in self._store.disks.behind or disk_generation != self._store.records.disk_generation:
                raise NotReady("a disk of this node was replaced meanwhile")
            committed = await self._store.registers.apply(path, slot, decide)
        records.take_over(self._store.registers, path, slot, (found,))
        if not committed.taken and found.accepted > committed.found.accepted:
            await self._coordinator.run(path, READ)
        return True

    async def _ask(self, node: str, path: str, read: str) -> State:
        response = await self._peers.ask(node, Read(path, read, body=True), self._timing.step_s)
        if isinstance(response, State):
            return response
        raise (
            response
            if isinstance(response, AmberioError)
            else PeerError(f"{node} does not return {path!r}: {response}")
        )
