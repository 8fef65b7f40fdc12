"""Recovers the slots that this node lost with a disk, before the node votes in them again.

An acceptor that has forgotten its promises must not vote, so recovery has three steps:

1. Every other node discards the replies that this node gave in its earlier disk generation, and confirms that. From
   then on, whatever was decided with the help of those replies is on the disks of other nodes.
2. This node asks other replicas for all paths that they know. It needs enough replicas to overlap each quorum that it
   was part of. If none of them knows a path, nothing was decided there.
3. This node takes over each path, backed by the promises of those replicas.

The node does not coordinate before all others have confirmed, and its replica refuses requests until it is back
(replica.py). Spec: Lose, FenceDisk, Gather, Notify, Rejoin and Back of spec/register/Healing.tla.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, NotReady
from impl.base.model import NO_BALLOT, UNPROMISED, PartRef, Register, vacant
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.maintenance.garbage_collector import of_uploads
from impl.node.membership.calls import ListParts, MoveCalls
from impl.node.membership.register import Unfinished
from impl.node.register_store import RequestHandlers
from impl.node.topology import Topology
from impl.protocol import events
from impl.protocol.acceptor import raised_floor
from impl.protocol.rejoining import enough_others, is_sole_receiver
from impl.storage.uses import Part

EVERY_S: Final = 0.5
"""The pause between attempts to recover, which fail while a needed node is down."""
SLOT_CONCURRENCY: Final = 64
FIRST_DISK_GENERATION: Final = 1
LOSE_DISK_GENERATION: Final = "lose_disk_generation"
LOSE_INCARNATION: Final = "lose_incarnation"
LOSE_SEQ: Final = "lose_seq"

log = structlog.get_logger(__name__)


class Rejoiner(Job):
    """The background job that recovers from other replicas the slots that this node lost with a disk.

    `rejoin` recovers the register of one path.
    """

    def __init__(
        self,
        context: NodeContext,
        requests: RequestHandlers,
        calls: MoveCalls,
        unfinished: Unfinished,
        rejoin: Callable[[str], Awaitable[bool]],
    ) -> None:
        self._advanced = context.settings.advanced
        self._context = context
        self._node_id = context.topology.node_id
        self._topology = context.topology
        self._others = context.topology.others
        self._groups = context.topology.groups
        self._reads = context.topology.read_ids("b")
        self._store = context.store
        self._peers = context.peers
        self._fetch_uploaded = partial(fetch_uploaded, context, requests, calls)
        self._unfinished = unfinished
        self._rejoin_path = rejoin
        self._tracer = context.tracer
        self._timing = context.timing
        self._slots = _lost(context.topology, context.store.disks.behind)
        self._informed = context.fence.confirmations
        self._limit = asyncio.Semaphore(self._advanced.job_concurrency)
        self.recovering = asyncio.Lock()
        """The lock that is held during a pass of recovery. A caller of `lose` must hold it, too."""
        self.rejoined = 0
        self.tasks = (BackgroundTask("rejoining", self.run_pass, every(context.clock, EVERY_S), waits_first=False),)

    def start(self) -> None:
        if self._store.disks.behind:
            super().start()

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus counts of the slots that are still behind, and of the paths recovered."""
        yield metrics.REJOIN_SLOTS_BEHIND.of(self._context.slots_behind())
        yield metrics.REJOIN_PATHS.of(self.rejoined)

    async def run_pass(self) -> None:
        """Recover all slots that this node lost with a disk, if any. Raises NotReady while a needed node is down."""
        async with self.recovering:
            if self._store.disks.behind:
                await self._catch_up()

    async def lose(self, slots: Collection[int], disk_generation: int, attach: Callable[[], None]) -> None:
        """Begin a disk generation while the node serves, as an empty disk replaces a failed one (spec: Lose).

        The caller must hold `recovering`, and the disks must already have recorded the new generation and the lost
        slots. The other slots stay in service, because the node keeps its ballot rounds, and the failed disk has been
        silent.

        Args:
            slots: The slots of the failed disk, which are now recovered in the background.
            attach: A callback that puts the empty disk into service.
        """
        fence = self._context.fence
        fence.is_partial = fence.is_partial or self._context.not_ready() is None
        self._informed.clear()
        fence.advance()
        self._store.records.disk_generation = disk_generation
        self._store.disks.set_behind(slots, True)
        self._slots = _lost(self._topology, self._store.disks.behind)
        with suppress(AmberioError):  # the next pass tries again
            await self.trace_loss()
        attach()
        self.start()
        for node in tuple(self._others):  # a link states its disk generation; one at a time, to keep a quorum
            await self._peers.reconnect(node, self._timing.step_s)

    async def _catch_up(self) -> None:
        lose = await self.trace_loss()
        await self._inform_others(lose)
        read, epoch = next(self._reads), self._topology.epoch
        gather = self._tracer.emit(
            events.Gather(
                cause=tuple(event for event in self._informed.values() if event),
                read=read,
                counted=tuple(self._informed),
                slots=self._slots,
                total_slots=len(self._groups),
            )
        )
        if any(is_sole_receiver(self._groups[slot], self._node_id) for slot in self._store.disks.behind):
            await self._unfinished.check()
        pages = await self._gather(read, gather)
        await self._fetch_uploaded()
        await self._context.record.keep()
        if epoch != self._topology.epoch:
            raise NotReady("the membership has changed meanwhile")
        await self._back(read, pages)

    async def trace_loss(self) -> str:
        """Write the Lose event of the current disk generation unless it has been written, and return its id.

        The result is "" in the first disk generation, and without tracing. This must be the first event of the disk
        generation, even on a node that is not a replica, because that node has lost the record of its ballot rounds.
        """
        store, disk_generation = self._store, self._store.records.disk_generation
        if disk_generation == FIRST_DISK_GENERATION:
            return ""
        if await store.records.counter(LOSE_DISK_GENERATION) < disk_generation:
            event = self._tracer.emit(events.Lose(slots=self._slots, total_slots=len(self._groups)))
            self._tracer.flush()
            if event:
                await store.records.set_counter(LOSE_INCARNATION, store.records.incarnation)
                await store.records.set_counter(LOSE_SEQ, int(event.rpartition(".")[2]))
            await store.records.set_counter(LOSE_DISK_GENERATION, disk_generation)
        if not self._tracer.enabled:
            return ""
        latest = max((disk.state for disk in store.disks.serving), key=lambda state: state.number(LOSE_DISK_GENERATION))
        return f"{self._node_id}.{latest.number(LOSE_INCARNATION)}.{latest.number(LOSE_SEQ)}"

    async def _inform_others(self, lose: str) -> None:
        """Make all others discard this node's earlier replies; raises NotReady while one does not answer."""
        missing = [node for node in self._others if node not in self._informed]
        calls = (
            self._peers.fence_disk(node, self._store.records.disk_generation, lose, self._slots, self._timing.step_s)
            for node in missing
        )
        for node, response in zip(missing, await asyncio.gather(*calls, return_exceptions=True), strict=True):
            if isinstance(response, str):
                self._informed[node] = response
            elif not isinstance(response, AmberioError):
                raise response
        reason = self._context.not_ready()
        if reason is not None:
            raise NotReady(reason)

    async def _gather(self, read: str, gather: str) -> dict[str, wire.KnownPage]:
        """Recover all paths that other replicas know in the lost slots, and return a page for each such node.

        The page has the floors of the node's last response, and the trace event of its first.
        """
        pages: dict[str, wire.KnownPage] = {}

        async def ask(node: str) -> None:
            held = self._store.disks.behind.intersection(self._topology.slots)
            slots = tuple(slot for slot in sorted(held) if node in self._groups[slot].nodes)
            if slots:
                pages[node] = await self._take_over(node, slots, read, gather)

        others = [node for node in self._topology.nodes if node != self._node_id]
        responses = await asyncio.gather(*(ask(node) for node in others), return_exceptions=True)
        for node, response in zip(others, responses, strict=True):
            if isinstance(response, AmberioError):
                log.info("could not list the paths of a peer", peer=node, reason=str(response))
            elif isinstance(response, BaseException):
                raise response
        return pages

    async def _take_over(self, node: str, slots: tuple[int, ...], read: str, gather: str) -> wire.KnownPage:
        request = wire.AskKnown(read, gather, self._slots, slots, None, self._advanced.repair_batch)
        event = ""
        while True:
            page = await self._peers.known(node, request, self._timing.part_s)
            event = event or page.event
            rejoined = await asyncio.gather(*(self._rejoin(path) for path in page.paths))
            self.rejoined += sum(rejoined)
            if page.next_after is None:
                return wire.KnownPage(event, [], None, page.floors)
            request = wire.AskKnown(read, gather, self._slots, slots, page.next_after, self._advanced.repair_batch)

    async def _rejoin(self, path: str) -> bool:
        async with self._limit:
            return await self._rejoin_path(path)

    async def _back(self, read: str, pages: dict[str, wire.KnownPage]) -> None:
        """Return the lost slots to service, with the highest floors that other replicas reported (spec: Back).

        The floors stand for the promises of forgotten paths. Raises NotReady if too few replicas responded.
        """
        floors: dict[int, Register] = {}
        for slot in self._store.disks.behind:
            group = self._groups[slot]
            counted = [pages[node] for node in group.nodes if node in pages]
            others = group.source if is_sole_receiver(group, self._node_id) else group
            if self._node_id in group.nodes and not others.is_quorum(pages, enough_others):
                away = ", ".join(node for node in group.nodes if node not in pages and node != self._node_id)
                raise NotReady(
                    f"slot {slot} cannot be caught up without {away}; start it; if its disk is also lost, "
                    "restore the whole cluster from a backup (docs/operate/recovery.md#back-up)"
                )
            floors[slot] = _highest(floor for page in counted for of, floor in page.floors if of == slot)
        back = events.Back(
            cause=tuple(page.event for page in pages.values() if page.event),
            read=read,
            counted=tuple(pages),
            slots=self._slots,
            total_slots=len(self._groups),
        )
        await self._store.registers.caught_up(floors, back)
        log.info("caught up after a lost disk", slots=len(floors), paths=self.rejoined)


def _lost(topology: Topology, behind: Collection[int]) -> tuple[int, ...] | None:
    """Return the slots that a node has lost, or None if it has lost every slot that it ever used."""
    return (
        None
        if len(behind) == len(topology.groups) or (not topology.epoch and set(topology.slots) <= set(behind))
        else tuple(sorted(behind))
    )


def _highest(floors: Iterable[Register]) -> Register:
    highest = Register(NO_BALLOT, NO_BALLOT, vacant(0))
    for floor in floors:
        highest = raised_floor(highest, floor)
    return highest if highest.promised else UNPROMISED


async def fetch_uploaded(context: NodeContext, requests: RequestHandlers, calls: MoveCalls) -> None:
    """Fetch from other replicas the parts of unfinished multipart uploads in the slots that this node lost.

    No head in their slot refers to these parts, so recovering the heads does not bring them back. Call this after the
    heads have been recovered. A part that cannot be fetched is only logged. Stripes need none of this, because they are
    repaired whatever refers to them.
    """
    missing = await _only_elsewhere(context, calls)
    wanted = {digest for _, digest in missing}
    if wanted:
        with suppress(AmberioError):  # without a quorum for the list, any of them may be needed
            wanted = await of_uploads(requests.lister, wanted)
    for slot, digest in sorted(part for part in missing if part[1] in wanted):
        try:
            await requests.uploads.have(slot, context.topology.groups[slot], [PartRef(digest, 0)])
        except AmberioError as error:
            log.warning("could not fetch a part of an upload", slot=slot, digest=digest, reason=str(error))


async def _only_elsewhere(context: NodeContext, calls: MoveCalls) -> set[Part]:
    """Return the slot and digest of each part in the lost slots that another replica has, and this one lacks."""
    topology = context.topology
    lost = sorted(context.store.disks.behind.intersection(topology.slots))
    missing: set[Part] = set()
    for node in tuple(topology.others):
        shared = [slot for slot in lost if node in topology.groups[slot].nodes]
        with suppress(AmberioError):  # the other replicas have most of its parts, too
            for first in range(0, len(shared), SLOT_CONCURRENCY):
                slots = shared[first : first + SLOT_CONCURRENCY]
                listed = await calls.ask(node, ListParts(frozenset(slots)), list[Part])
                missing |= set(listed).difference(await context.parts.names(slots))
    return missing
