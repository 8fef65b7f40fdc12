"""Wires the parts of a node that change its membership, and has all others follow each new epoch.

In epoch 0 none of this runs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.background import BackgroundTask, every
from impl.node.cache.tiering import Tiering
from impl.node.erasure.wiring import Striping
from impl.node.membership.addresses import addresses
from impl.node.membership.calls import Calls, GetLoad, Progress
from impl.node.membership.changes import Changes
from impl.node.membership.copier import Copier
from impl.node.membership.driver import Driver
from impl.node.membership.inventory import Inventory
from impl.node.membership.ledger import Check, Durability, Ledger
from impl.node.membership.mover import Mover
from impl.node.membership.register import MembershipRegister
from impl.node.membership.throttle import Throttle
from impl.node.membership.transfer import Transfer
from impl.node.membership.unfinished import Unfinished
from impl.node.node import Node
from impl.node.startup.wiring import Common, Serving
from impl.protocol import events
from impl.protocol.membership import Membership

EVERY_S: Final = 0.25

log = structlog.get_logger(__name__)


class Moves(Collector):
    """One node's part in changes of membership. `quiet` waits for the epoch to be durable, and for floors to rest."""

    def __init__(
        self,
        common: Common,
        serving: Serving,
        node: Node,
        striping: Striping,
        tiering: Tiering | None,
        quiet: Callable[[], Awaitable[None]],
    ) -> None:
        self._common = common
        self.epochs = common.record.epochs
        self.register = MembershipRegister(node, self.epochs)
        self.calls = Calls(node.node_id, common.peers)
        self.changes = Changes(node, common.settings, self.register, self.calls)
        self.progress = progress = Progress()
        self._throttle = throttle = Throttle(self.epochs, common.clock, self._highest_load)
        self.ledger = Ledger(common, serving, self.calls, throttle, striping, node=node, tiering=tiering)
        self.calls.answer = Inventory(common, serving.replica, node.load, progress, quiet).answer
        copier = Copier(common, serving, self.calls)
        new_transfer = partial(Transfer, common, serving.coordinator, copier, self.calls, throttle, progress)
        mover = Mover(common, self.register, new_transfer, progress)
        serving.coordinator.drop_lost = mover.drop_lost
        serving.coordinator.check_unfinished = Unfinished(common, self.calls).check
        driver = Driver(common, self.register, self.calls, self.ledger, progress)
        driver.check_shards = striping.check_settled
        looks = {"recording the epoch": common.record.keep, "moving": mover.look, "driving moves": driver.look}
        rest = every(common.clock, EVERY_S)
        self.tasks = tuple(BackgroundTask(name, look, rest, waits_first=False) for name, look in looks.items())
        self._is_started = False
        self._counting: asyncio.Task[None] | None = None

    def follow(self, membership: Membership) -> None:
        """Enter an epoch, in one step of the event loop (spec: Enter). The topology has done so already."""
        common, topology = self._common, self._common.topology
        log.info("membership", epoch=membership.epoch, nodes=membership.serving, is_moving=bool(membership.move))
        self._trace(membership)
        others = [node for node in membership.present if node != topology.node_id]
        common.liveness.follow(others, topology.others)
        # without links, a node that is out counts no reply
        common.peers.follow(addresses(common.settings, membership, others if topology.is_serving else ()))
        if not self._is_started:
            self._is_started = True
            for task in self.tasks:
                task.start()

    def count_copies(self, *, mends: bool, checks: Sequence[Check] = ()) -> Durability:
        """Begin a pass of the ledger, unless one that does as much is running; returns it."""
        ledger = self.ledger
        if self._counting is not None and not self._counting.done():
            if ledger.latest.mends or not mends:
                return ledger.latest
            self._counting.cancel()
        factor = self.epochs.current.placement.factor
        ledger.latest = Durability(self._common.clock.now_ms(), factor=factor, mends=mends)
        self._counting = asyncio.get_running_loop().create_task(ledger.count(checks))
        return ledger.latest

    async def close(self) -> None:
        """Stop all of it; that is as harmless as a kill."""
        self._is_started = True
        if self._counting is not None:
            self._counting.cancel()
        for task in self.tasks:
            await task.close()
        self._throttle.close()

    def collect(self) -> Iterator[Metric]:
        """The metrics of membership and durability, for Prometheus."""
        membership = self.epochs.current
        yield metrics.MEMBERSHIP_EPOCH.of(membership.epoch)
        yield metrics.SLOTS_MOVING.of(membership.slots_moving)
        yield metrics.OBJECTS_SHORT.of(self.ledger.latest.short)

    async def _highest_load(self) -> float:
        return max((await self.calls.ask_all(self.changes.nodes_up(), GetLoad(), float)).values(), default=0.0)

    def _trace(self, membership: Membership) -> None:
        for group, slots in membership.slots_of.items() if self._common.tracer.enabled else ():
            entered = events.Enter(
                slots=tuple(slots),
                total_slots=len(membership.groups),
                epoch=membership.epoch,
                move=membership.move if group.sides else 0,
                founders=tuple(node.node_id for node in self._common.settings.nodes if not node.is_added),
                serving=membership.serving,
                first=group.preferred,
                source=group.source.nodes,
                source_quorum=group.source.write_quorum,
                target=group.target.nodes,
                target_quorum=group.target.write_quorum,
            )
            self._common.tracer.emit(entered)
