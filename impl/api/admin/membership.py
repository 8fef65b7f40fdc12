"""The admin operations that change the membership and report progress (docs/operate/nodes-and-disks.md)."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.base.errors import AmberioError
from impl.config.settings import Settings
from impl.node.membership.calls import MoveProgress
from impl.node.membership.changes import ChangePlan, MembershipChange, PaceChange
from impl.node.membership.moves import Moves
from impl.protocol.membership import Member, Pace


class MemberStatus(msgspec.Struct, frozen=True):
    """The status of one member of the cluster.

    `slots` is the number of slots that the node holds, and `receiving` the number that it copies in the current move.
    `progress` is null if the node is down.
    """

    member: Member
    slots: int
    receiving: int
    progress: MoveProgress | None


class MembershipStatus(msgspec.Struct, frozen=True):
    """The cluster's membership, as known to the node named in `seen_from`.

    `is_stable` is true if nothing is left that can move. `is_current` is false if the node could not reach a quorum, so
    that later epochs (versions of the membership) may exist. `factor` is the replication factor.
    """

    seen_from: str
    is_current: bool
    epoch: int
    is_stable: bool
    slots_moving: int
    factor: int
    write_quorum: int
    pace: Pace
    members: list[MemberStatus]


class MembershipAdmin:
    """The section of the admin API that shows and changes the cluster's membership.

    `configured` returns the settings that were last read from the node's file.
    """

    def __init__(self, node_id: str, moves: Moves, configured: Callable[[], Settings]) -> None:
        self._node_id = node_id
        self._moves = moves
        self._configured = configured

    @endpoint("GET", "/membership", "GetMembership")
    async def status(self) -> MembershipStatus:
        """Return the epoch, all current and former members, and the progress of a move. No quorum is needed."""
        is_current = False
        with suppress(AmberioError):
            await self._moves.register.read()
            is_current = True
        progress, now = await self._moves.changes.progress(), self._moves.epochs.current
        held = Counter[str]()
        for group, slots in now.slots_of.items():  # slot by slot, a poll would hold up clients for milliseconds
            held.update(dict.fromkeys(group.source.nodes, len(slots)))
        members = [
            MemberStatus(each, held[each.node], now.receiving[each.node], progress.get(each.node))
            for each in now.members
        ]
        return MembershipStatus(
            self._node_id,
            is_current,
            now.epoch,
            now.is_stable,
            now.slots_moving,
            now.factor,
            now.write_quorum,
            now.pace,
            members,
        )

    @endpoint("POST", "/membership", "ChangeMembership")
    async def change(self, params: MembershipChange) -> ChangePlan:
        """Add, remove or replace nodes, declare them dead, or change weights, racks or replication."""
        return await self._moves.changes.change(params, may_grow=len(self._configured().nodes) > 1)

    @endpoint("PUT", "/membership/pace", "PutMovePace")
    async def set_pace(self, params: PaceChange) -> Pace:
        """Throttle, pause or resume data moves, or set how long a node may be down before it is declared dead."""
        return (await self._moves.changes.set_pace(params)).pace
