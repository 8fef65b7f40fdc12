"""Membership changes and their progress (docs/operate/membership.md)."""

from collections import Counter
from contextlib import suppress

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.base.errors import AmberioError
from impl.node.membership.calls import MoveProgress
from impl.node.membership.changes import ChangePlan, MembershipChange, PaceChange
from impl.node.membership.moves import Moves
from impl.protocol.membership import Member, Pace


class MemberStatus(msgspec.Struct, frozen=True):
    """A member, the slots that it holds, and those that it copies in this move. `progress` is null if it is down."""

    member: Member
    slots: int
    receiving: int
    progress: MoveProgress | None


class MembershipStatus(msgspec.Struct, frozen=True):
    """The membership as the node `seen_from` knows it. It `is_stable` if nothing is left that can move.

    Unless it `is_current`, that node has reached no quorum, and there may be later epochs.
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
    """These operations at one node."""

    def __init__(self, node_id: str, moves: Moves) -> None:
        self._node_id = node_id
        self._moves = moves

    @endpoint("GET", "/membership", "GetMembership")
    async def status(self) -> MembershipStatus:
        """The epoch, all nodes that ever were members, and the progress of a move. It needs no quorum."""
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
        return await self._moves.changes.change(params)

    @endpoint("PUT", "/membership/pace", "PutMovePace")
    async def set_pace(self, params: PaceChange) -> Pace:
        """Limit, pause or resume moves, or have nodes declared dead that are down for long."""
        return (await self._moves.changes.set_pace(params)).pace
