"""Does a node's share of a membership change: it copies the slots that it gains, and drops those that it lost.

A node must begin a move without any row of the slots that it gains. An old row would bring back an object that was
deleted and forgotten while the slot was elsewhere. Spec: Drop, and the guard of Begin, in
spec/membership/Membership.tla.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from impl.base.errors import AmberioError, NotReady
from impl.base.model import UNPROMISED, Register
from impl.node.context import NodeContext
from impl.node.membership.calls import MoveProgress, outcomes
from impl.node.membership.register import MembershipRegister
from impl.node.membership.transfer import SlotTransfer
from impl.protocol.acceptor import AcceptorStep
from impl.protocol.membership import on_drop

PAUSE_S: Final = 0.01


class Mover:
    """Copies the slots that move to this node, and drops the rows of slots that have moved away.

    `new_transfer` creates the transfer that copies this node's share of the current move.
    """

    def __init__(
        self,
        context: NodeContext,
        register: MembershipRegister,
        new_transfer: Callable[[], SlotTransfer],
        progress: MoveProgress,
    ) -> None:
        self._advanced = context.settings.advanced
        self._context = context
        self._topology = context.topology
        self._store = context.store
        self._register = register
        self._new_transfer = new_transfer
        self._progress = progress
        self._transfer: SlotTransfer | None = None

    async def run_pass(self) -> None:
        """Copy the slots that this node gains in the current move or, between moves, drop those that it lost.

        An AmberioError is stored in `progress.trouble` instead of being raised.
        """
        try:
            await self._follow()
        except AmberioError as error:
            self._progress.trouble = str(error)
        else:
            self._progress.trouble = ""

    async def _follow(self) -> None:
        membership, progress = self._context.epochs.current, self._progress
        if not self._topology.is_serving:
            return  # a node that is out keeps its data: it may be the operator's last resort
        if not membership.move and progress.swept != membership.epoch:
            await self._sweep(membership.epoch)
        elif membership.move > progress.received and not membership.pace.is_paused:
            if self._transfer is None or self._transfer.move != membership.move:
                self._transfer = self._new_transfer()
                progress.paths = progress.size_bytes = 0
            await self._transfer.run()
            progress.received = membership.move

    async def _sweep(self, epoch: int) -> None:
        """Drop the rows of all slots that this node does not hold. The garbage collector then deletes their parts."""
        # before a restart, this node may have voted in a later epoch than the one that it recorded
        await self._register.read()
        await self._context.record.keep()
        await self._store.registers.await_steps()
        foreign = frozenset(range(len(self._topology.groups))).difference(self._topology.slots)
        after = "" if foreign else None
        while after is not None and self._topology.epoch == epoch:
            paths, after = await self._store.queries.known_page(foreign, after, self._advanced.job_page_rows)
            _, failures = await outcomes({path: self._drop(path, epoch) for path in paths})
            if failures:
                raise NotReady(f"rows of slots that have moved away cannot be dropped: {failures[0]}")
            await self._context.clock.sleep(PAUSE_S)
        if self._topology.epoch == epoch:
            self._progress.swept = epoch

    async def _drop(self, path: str, epoch: int) -> None:
        decide = partial(self._decide, path, epoch)
        await self._store.registers.apply(path, self._topology.locate(path)[0], decide, lambda _: decide(UNPROMISED))

    def _decide(self, path: str, epoch: int, register: Register) -> AcceptorStep:
        return on_drop(register, path) if self._topology.epoch == epoch else AcceptorStep(register, False, None)

    async def drop_lost(self, path: str) -> None:
        """Drop a corrupt row of a slot that this node does not hold. Raises AmberioError."""
        epoch = self._topology.epoch
        await self._register.read()
        await self._context.record.keep()
        await self._drop(path, epoch)
