"""Takes the cluster from one epoch to the next until it is stable. Spec: Begin and Finish of Membership.tla.

The first live node drives. If several believe that they are the first, the register lets one of them take each step.
"""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from impl.base.errors import AmberioError, NotReady
from impl.node.context import NodeContext
from impl.node.maintenance.striping import Striping
from impl.node.membership.calls import GetProgress, MoveCalls, MoveProgress
from impl.node.membership.ledger import Ledger, LedgerEntry
from impl.node.membership.register import MembershipRegister
from impl.protocol.membership import Membership, advanced, finished, receivers, repairing, wanting


class MoveDriver:
    """Advances a membership change from epoch to epoch, while this node is the first live member.

    The driver reports what it is waiting for in `progress.waits_for`.
    """

    def __init__(
        self,
        context: NodeContext,
        register: MembershipRegister,
        calls: MoveCalls,
        ledger: Ledger,
        progress: MoveProgress,
        striping: Striping,
    ) -> None:
        self._advanced = context.settings.advanced
        self._context = context
        self._epochs = context.epochs
        self._register = register
        self._calls = calls
        self._ledger = ledger
        self._progress = progress
        self._striping = striping
        self._next: Membership
        self._planned_for: tuple[int, list[str]] | None = None
        self._verified = (0, "")
        self._down_since_s: dict[str, float] = {}

    async def run_pass(self) -> None:
        """Begin or finish a move of slots, or declare an overdue node dead, if this node is the driver.

        If the step cannot be taken yet, the reason is stored in the node's progress, and no error is raised.
        """
        context, now, waits_for = self._context, self._epochs.current, ""
        overdue = self._overdue(now)
        is_due = (overdue or not now.is_stable) and not now.pace.is_paused
        if is_due and context.liveness.first_live(now.serving) == context.topology.node_id:
            try:
                if await self._register.read() is now:
                    step = self._finish if now.move else self._begin
                    await self._register.advance(overdue or await step(now))
            except AmberioError as error:
                waits_for = str(error)
        self._progress.waits_for = waits_for

    def _overdue(self, now: Membership) -> Membership | None:
        """Return the membership in which a node that has been down for too long is declared dead.

        Return None if there is no such node, or if the other nodes cannot take its place.
        """
        now_s = self._context.clock.monotonic_s()
        down = [node for node in now.serving if self._context.liveness.status(node).status == "down"]
        if 2 * len(down) >= len(now.serving):
            self._down_since_s.clear()  # the network may be the cause, and the last node to reconnect is not dead
        self._down_since_s = {node: self._down_since_s.get(node, now_s) for node in down}
        if not now.pace.dead_after_s or len(set(now.nodes("active")).difference(down)) < now.factor:
            return None
        for member in now.members:
            if now_s - self._down_since_s.get(member.node, now_s) >= now.pace.dead_after_s:
                with suppress(AmberioError):  # some slots need its vote
                    return wanting(now, [replace(member, state="dead")], now.factor, now.write_quorum)
        return None

    async def _begin(self, now: Membership) -> Membership:
        now_s = self._context.clock.monotonic_s()
        absent = [
            node for node, since_s in self._down_since_s.items() if now_s - since_s >= self._advanced.receiver_wait_s
        ]
        if self._planned_for != (now.epoch, absent):  # once, as placing all slots takes a while
            self._next, self._planned_for = advanced(now), (now.epoch, absent)
            if not self._next.receiving.keys().isdisjoint(absent):
                self._next = repairing(now, absent) or self._next
        ready = await self._await_receivers(self._next, lambda progress: progress.swept == now.epoch, "are ready")
        # these never return to an epoch in which tombstones are collected, and that takes all replicas
        if not all(group.is_quorum(ready) for group in self._next.slots_of if group.sides):
            raise NotReady(f"waiting for {', '.join(node for node in now.serving if node not in ready)}")
        if self._next.is_stable:
            await self._striping.check_placed()
        return self._next

    async def _finish(self, now: Membership) -> Membership:
        await self._await_receivers(now, lambda progress: progress.received == now.move, "have their slots")
        await self._verify(now)
        return finished(now)

    async def _await_receivers(self, moving: Membership, holds: Callable[[MoveProgress], bool], what: str) -> set[str]:
        """Return the nodes whose progress satisfies `holds`. Raise NotReady unless all receivers are among them."""
        responses = await self._calls.ask_all(moving.serving, GetProgress(), MoveProgress)
        ready = {node for node, progress in responses.items() if holds(progress)}
        if late := sorted(moving.receiving.keys() - ready):
            raise NotReady(f"waiting until the receivers {what}: {', '.join(late)}")
        return ready

    async def _verify(self, now: Membership) -> None:
        """Raise NotReady unless each moving object is verified on all its receivers, and on a target quorum."""
        self._progress.waits_for = "verifying the copies"
        moving = {slot for slot, group in enumerate(now.groups) if group.sides}
        after = self._verified[1] if self._verified[0] == now.move else ""
        async for entries, began_after in self._ledger.pages(moving, after, repairs=True):
            self._verified = (now.move, began_after)
            if self._epochs.current is not now:
                raise NotReady("the membership has changed")
            if short := [entry for entry in entries if not _is_safe(now, entry)]:
                raise NotReady(f"{short[0].path!r} has no verified copy on {', '.join(short[0].missing)}")


def _is_safe(now: Membership, entry: LedgerEntry) -> bool:
    group = now.groups[entry.slot]
    return group.target.is_quorum(entry.verified) and set(receivers(group)) <= set(entry.verified)
