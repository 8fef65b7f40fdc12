"""Assembles a node's components for membership changes, and updates its links in each new epoch.

The background tasks do not run in epoch 0, before the first change.
"""

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.node.context import NodeContext
from impl.node.maintenance.striping import Striping
from impl.node.membership.calls import GetLoad, MoveCalls, MoveProgress
from impl.node.membership.changes import Changes
from impl.node.membership.driver import MoveDriver
from impl.node.membership.ledger import Durability, ExtraCheck, Ledger
from impl.node.membership.mover import Mover
from impl.node.membership.register import MembershipRegister
from impl.node.membership.throttle import Throttle
from impl.node.membership.transfer import Copier, SlotTransfer
from impl.node.node import Node
from impl.node.register_store import RequestHandlers
from impl.node.replica.part_pinning import PartPinning
from impl.node.store import ExternalCopies
from impl.node.topology import addresses
from impl.protocol import events
from impl.protocol.membership import Membership

EVERY_S: Final = 0.25

log = structlog.get_logger(__name__)


class Moves(Job):
    """The job that carries out membership changes on one node, and that starts checks of durability.

    The background tasks start only once the node is in an epoch above 0.
    """

    def __init__(
        self,
        context: NodeContext,
        node: Node,
        requests: RequestHandlers,
        pinning: PartPinning,
        striping: Striping,
        external: ExternalCopies,
        calls: MoveCalls,
        progress: MoveProgress,
    ) -> None:
        self._context = context
        self._coordinator = requests.coordinator
        self.epochs = context.epochs
        self.register = MembershipRegister(node, self.epochs)
        self.calls = calls
        self.changes = Changes(node, context.settings, self.register, calls)
        self.progress = progress
        self._throttle = throttle = Throttle(self.epochs, context.clock, self._highest_load)
        self.ledger = Ledger(context, requests, calls, throttle, striping, external)
        copier = Copier(context, pinning, calls)
        new_transfer = partial(SlotTransfer, context, requests.coordinator, copier, calls, throttle, progress)
        self._mover = mover = Mover(context, self.register, new_transfer, progress)
        driver = MoveDriver(context, self.register, calls, self.ledger, progress, striping)
        passes = {
            "recording the epoch": context.record.keep,
            "moving": mover.run_pass,
            "driving moves": driver.run_pass,
        }
        wait = every(context.clock, EVERY_S)
        self.tasks = [BackgroundTask(name, run_pass, wait, waits_first=False) for name, run_pass in passes.items()]
        self._counting: asyncio.Task[None] | None = None

    def follow(self, membership: Membership) -> None:
        """Update the node's links and liveness tracking for a new membership epoch (spec: Enter).

        This happens in one step of the event loop. The topology must already be in the new epoch.
        """
        context, topology = self._context, self._context.topology
        log.info("membership", epoch=membership.epoch, nodes=membership.serving, is_moving=bool(membership.move))
        self._trace(membership)
        others = [node for node in membership.present if node != topology.node_id]
        context.liveness.follow(others, topology.others)
        # without links, a node that is out counts no reply
        context.peers.follow(addresses(context.settings, membership, others if topology.is_serving else ()))
        self.start()

    def start(self) -> None:
        if self.epochs.current.epoch:
            super().start()

    async def rejoin(self, path: str) -> bool:
        """Recover a lost register from other replicas, and return whether it was recovered.

        If the path's slot has moved away, the row is dropped instead, and the result is False. Otherwise the result and
        the errors are those of `Coordinator.rejoin`.
        """
        if self._context.topology.is_foreign(path):
            await self._mover.drop_lost(path)
            return False
        return await self._coordinator.rejoin(path)

    def count_copies(self, *, repairs: bool, checks: Sequence[ExtraCheck] = ()) -> Durability:
        """Start to verify the copies of all objects in the background, and return the totals that the pass updates.

        If a pass is already running, its totals are returned instead. A running pass that does not repair is replaced
        if `repairs` is true. `checks` verify data outside the registers.
        """
        ledger = self.ledger
        if self._counting is not None and not self._counting.done():
            if ledger.latest.repairs or not repairs:
                return ledger.latest
            self._counting.cancel()
        factor = self.epochs.current.placement.factor
        ledger.latest = Durability(self._context.clock.now_ms(), factor=factor, repairs=repairs)
        self._counting = asyncio.get_running_loop().create_task(ledger.count(checks))
        return ledger.latest

    async def close(self) -> None:
        """Cancel the background tasks and any durability pass. This is as safe as killing the process."""
        if self._counting is not None:
            self._counting.cancel()
        await super().close()
        self._throttle.close()

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of membership and durability."""
        membership = self.epochs.current
        yield metrics.MEMBERSHIP_EPOCH.of(membership.epoch)
        yield metrics.SLOTS_MOVING.of(membership.slots_moving)
        yield metrics.OBJECTS_SHORT.of(self.ledger.latest.short)

    async def _highest_load(self) -> float:
        return max((await self.calls.ask_all(self.changes.nodes_up(), GetLoad(), float)).values(), default=0.0)

    def _trace(self, membership: Membership) -> None:
        for group, slots in membership.slots_of.items() if self._context.tracer.enabled else ():
            entered = events.Enter(
                slots=tuple(slots),
                total_slots=len(membership.groups),
                epoch=membership.epoch,
                move=membership.move if group.sides else 0,
                founders=tuple(node.node_id for node in self._context.settings.nodes if not node.is_added),
                serving=membership.serving,
                first=group.preferred,
                source=group.source.nodes,
                source_quorum=group.source.write_quorum,
                target=group.target.nodes,
                target_quorum=group.target.write_quorum,
            )
            self._context.tracer.emit(entered)
