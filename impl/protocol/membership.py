"""Who is in the cluster, where each slot is, and how both change. Pure; spec/membership/Membership.tla.

Each change makes the next epoch. Operators change only what is wanted: nodes, weights, racks, replication. Slots follow
in *moves*. During a move a slot has two replica sets, its source and its target, and every quorum is one of both. The
move ends at the target once its *receivers* have copied the slot. It may be abandoned at any time, as the source has
missed nothing.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cache, cached_property
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from impl.base.errors import InvalidArgument, MembershipConflict
from impl.base.model import UNPROMISED, Ballot, Head, Register, ReplicaSet, joint
from impl.protocol import events
from impl.protocol.acceptor import Step, known, traced
from impl.protocol.messages import State
from impl.protocol.placement import Site, Table, place

MEMBERS_MAX: Final = 255
"""Including those that were removed: a byte names one."""
BYTES_PER_S: Final = 64 * 1024 * 1024

MemberState = Literal["active", "leaving", "dead", "removed"]
"""Slots are placed on active nodes. One that is leaving or dead is removed once it holds none."""


class Member(msgspec.Struct, frozen=True):
    """A node. Its addresses are host:port; those of the first nodes are empty, as every configuration has them.

    With `placed_as`, it gets the slots of the node of that name, which it has replaced; so no other slot moves.
    """

    node: str
    rack: str
    weight: float
    state: MemberState = "active"
    address: str = ""
    peer_address: str = ""
    placed_as: str = ""


class Placement(msgspec.Struct, frozen=True):
    """Where all slots are: `holders` has `factor` positions in the list of members for each."""

    factor: int
    write_quorum: int
    holders: bytes


class Pace(msgspec.Struct, frozen=True):
    """How fast each receiver copies, and how long a node may be down before it is declared dead (0: forever)."""

    bytes_per_s: int = BYTES_PER_S
    is_paused: bool = False
    dead_after_s: float = 0.0


class Membership(msgspec.Struct, frozen=True, dict=True):
    """The cluster in one epoch. `factor` and `write_quorum` are what is wanted; it `is_stable` once all that holds.

    During a move there is a `target`, and `move` is the epoch in which it began. `unclaimed` are the slots that their
    first preferred replica has left.
    """

    epoch: int
    members: tuple[Member, ...]
    factor: int
    write_quorum: int
    placement: Placement
    target: Placement | None = None
    move: int = 0
    unclaimed: tuple[int, ...] = ()
    is_stable: bool = True
    pace: Pace = Pace()

    def nodes(self, *states: MemberState) -> tuple[str, ...]:
        """The nodes in these states; without any, all that ever were members."""
        return tuple(member.node for member in self.members if not states or member.state in states)

    @property
    def serving(self) -> tuple[str, ...]:
        """The nodes that may coordinate. No other counts a reply, so no other needs to learn of a lost disk."""
        return self.nodes("active", "leaving")

    @property
    def present(self) -> tuple[str, ...]:
        """The nodes that may hold slots."""
        return self.nodes("active", "leaving", "dead")

    def member(self, node: str) -> Member | None:
        """The entry of a node, if it ever was a member."""
        return next((member for member in self.members if member.node == node), None)

    def table(self, placement: Placement) -> Table:
        """A placement by the names of nodes."""
        nodes, factor = self.nodes(), placement.factor
        names = [nodes[position] for position in placement.holders]
        return tuple(tuple(names[first : first + factor]) for first in range(0, len(names), factor))

    @cached_property
    def groups(self) -> Sequence[ReplicaSet]:
        """The replica set of each slot; a joint one if it is moving."""
        unclaimed, target = frozenset(self.unclaimed), self.target or self.placement

        @cache
        def group(old: tuple[str, ...], new: tuple[str, ...], is_claimable: bool) -> ReplicaSet:
            source = ReplicaSet(old, self.placement.write_quorum, is_claimable)
            stays = (old, source.write_quorum) == (new, target.write_quorum)
            return source if stays else joint(source, ReplicaSet(new, target.write_quorum))

        pairs = zip(self.table(self.placement), self.table(target), strict=True)
        return [group(old, new, slot not in unclaimed) for slot, (old, new) in enumerate(pairs)]

    @cached_property
    def slots_of(self) -> Mapping[ReplicaSet, Sequence[int]]:
        """The slots of each replica set. There are far fewer sets than slots."""
        found: dict[ReplicaSet, list[int]] = {}
        for slot, group in enumerate(self.groups):
            found.setdefault(group, []).append(slot)
        return found

    @cached_property
    def slots_moving(self) -> int:
        """How many slots have two replica sets."""
        return sum(bool(group.sides) for group in self.groups)

    @cached_property
    def receiving(self) -> Counter[str]:
        """How many slots each node copies in this move."""
        return Counter(node for group in self.groups for node in receivers(group))


class AgreedCopy(msgspec.Struct, frozen=True, gc=False):
    """A head that a quorum of a slot's source has accepted at `ballot`, by the `states` that it reported to `read`."""

    move: int
    read: str
    ballot: Ballot
    head: Head | None
    states: Mapping[str, State]


def founded(sites: Sequence[Site], table: Table, write_quorum: int) -> Membership:
    """Epoch 0: the cluster as it was initialised."""
    members = tuple(Member(site.node_id, site.rack, site.weight) for site in sites)
    return Membership(0, members, len(table[0]), write_quorum, _placement(members, table, write_quorum))


def receivers(group: ReplicaSet) -> tuple[str, ...]:
    """The nodes that must copy a slot before its move ends: its new replicas, or all if its quorums change."""
    if not group.sides:
        return ()
    source, target = group.sides
    is_swap = (len(source.nodes), source.write_quorum) == (len(target.nodes), target.write_quorum)
    return tuple(node for node in target.nodes if node not in source.nodes or not is_swap)


def wanting(now: Membership, members: Sequence[Member], factor: int, write_quorum: int) -> Membership:
    """The membership with these entries added or replaced, and this replication; a move is abandoned (spec: Abandon).

    It is `now` if nothing differs. Raises InvalidArgument or MembershipConflict if the cluster could not get there.
    """
    merged = tuple({member.node: member for member in (*now.members, *members)}.values())
    wanted = replace(now, members=merged, factor=factor, write_quorum=write_quorum)
    if wanted == now:
        return now
    wanted = replace(wanted, target=None, move=0, is_stable=False)
    _check(wanted)
    return wanted


def goal(now: Membership) -> Table:
    """Where the slots will be in the end. With too few nodes, that is where they are until more are added."""
    active = now.nodes("active")
    if len(active) < now.factor:
        return now.table(now.placement)
    by_name: dict[str, Member] = {}
    for member in now.members:
        if member.state == "active":
            is_free = member.placed_as and member.placed_as not in (*active, *by_name)
            by_name[member.placed_as if is_free else member.node] = member
    sites = [Site(name, member.rack, member.weight) for name, member in by_name.items()]
    return tuple(tuple(by_name[name].node for name in names) for names in place(sites, now.factor, len(now.groups)))


def advanced(now: Membership) -> Membership:
    """The membership with the next move begun (spec: Begin), or stable if the slots are at their goal."""
    assert now.target is None, "one move at a time"
    states = {member.node: member.state for member in now.members}
    table = tuple(_towards(old, new, states) for old, new in zip(now.table(now.placement), goal(now), strict=True))
    write_quorum = now.write_quorum if len(table[0]) == now.factor else now.placement.write_quorum
    target = _placement(now.members, table, write_quorum)
    if target != now.placement:
        return replace(now, target=target, move=now.epoch + 1)
    kept = {*now.nodes("active"), *(node for nodes in table for node in nodes)}
    members = tuple(each if each.node in kept else replace(each, state="removed") for each in now.members)
    return replace(now, members=members, is_stable=True)


def repairing(now: Membership, absent: Collection[str]) -> Membership | None:
    """The membership with a move begun that only replaces dead replicas, by nodes that are not absent; if it can."""
    states = {member.node: member.state for member in now.members}
    members = tuple(replace(each, state="leaving") if each.node in absent else each for each in now.members)
    pairs = zip(now.table(now.placement), goal(replace(now, members=members, factor=now.placement.factor)), strict=True)
    table = tuple(_towards(old, new, states) if "dead" in map(states.get, old) else old for old, new in pairs)
    target = _placement(now.members, table, now.placement.write_quorum)
    return None if target == now.placement else replace(now, target=target, move=now.epoch + 1)


def finished(now: Membership) -> Membership:
    """The membership after its move (spec: Finish)."""
    assert now.target is not None, "there is a move"
    left = (slot for slot, group in enumerate(now.groups) if group.preferred != group.target.preferred)
    return replace(now, placement=now.target, target=None, move=0, unclaimed=tuple(sorted({*now.unclaimed, *left})))


def may_follow_its_end(moving: Membership, other: Membership) -> bool:
    """Could `other`, chosen or only proposed, be the Finish of this move, or come after that?"""
    if other.epoch <= moving.epoch or other.move == moving.move:
        return False
    return other.epoch > moving.epoch + 1 or other.placement != moving.placement


def agreed_on(move: int, read: str, source: ReplicaSet, states: Mapping[str, State], donor: str) -> AgreedCopy | None:
    """The head that `donor` has sent in full, if a quorum of the source agrees on it."""
    whole = states.get(donor)
    if whole is None or not whole.accepted:
        return None
    agreeing = {node: state for node, state in states.items() if state.accepted == whole.accepted}
    return AgreedCopy(move, read, whole.accepted, whole.head, agreeing) if source.is_quorum(agreeing) else None


def on_copy(register: Register, floor: Register, path: str, agreed: AgreedCopy) -> Step:
    """Take over a head of a slot that moves here, with the promises of those who agree on it (spec: Copy).

    `floor` is what a path without a row has in this slot. Unlike a promise in a row, it does not stand in the way.
    """
    ballot, head = agreed.ballot, agreed.head
    if not (register == floor or register.promised <= ballot or register.accepted == ballot):
        return Step(register, False, None)
    promised = max(register.promised, *(state.promised for state in agreed.states.values()))
    assert register.accepted <= ballot <= promised, "a copy takes nothing back"
    copy = events.Copy(
        path=path,
        cause=tuple(state.event for state in agreed.states.values() if state.event),
        move=agreed.move,
        read=agreed.read,
        counted=tuple(agreed.states),
        ballot=ballot,
        promised=promised,
        **traced(head),
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    return Step(Register(promised, ballot, head, register.archived, register.is_finalized), True, copy)


def on_drop(register: Register, path: str) -> Step:
    """Delete a register of a slot that this node does not hold (spec: Drop). Its promise has moved with the slot."""
    return Step(UNPROMISED, True, events.Drop(path=path), forgets=True)


def _towards(old: tuple[str, ...], new: tuple[str, ...], states: Mapping[str, MemberState]) -> tuple[str, ...]:
    """Swap one replica at a time, a dead one first: those that stay are then a quorum, however slow the new one is."""
    coming = [node for node in new if node not in old]
    if len(old) != len(new):
        return (*(node for node in old if node in new), *coming)
    going = sorted((node for node in old if node not in new), key=lambda node: states[node] != "dead")
    return tuple(coming[0] if node in going[:1] else node for node in old)


def _placement(members: Sequence[Member], table: Table, write_quorum: int) -> Placement:
    positions = {member.node: position for position, member in enumerate(members)}
    return Placement(len(table[0]), write_quorum, bytes(positions[node] for nodes in table for node in nodes))


def _check(wanted: Membership) -> None:
    factor, least = wanted.factor, max(wanted.factor // 2 + 1, min(2, wanted.placement.factor))
    if factor < least:
        raise InvalidArgument("a factor of 1 would leave the only copy of a write on one disk; use 2 or more")
    if not least <= wanted.write_quorum <= factor:
        raise InvalidArgument(
            f"a write quorum of {wanted.write_quorum} with {factor} replicas: use at least {least}, or a lost disk may "
            "hold the only copy of a write, and at most the factor"
        )
    if len(wanted.members) > MEMBERS_MAX:
        raise MembershipConflict(f"the cluster has had {MEMBERS_MAX} nodes; use the name of one that was removed")
    dead, active = wanted.nodes("dead"), wanted.nodes("active")
    may_wait = factor == wanted.placement.factor and not wanted.nodes("leaving")  # a dead node cannot be refused
    if len(active) < factor and not may_wait:
        raise MembershipConflict(
            f"{len(active)} nodes cannot hold {factor} replicas; add a node, or use a lower factor"
        )
    serving = wanted.serving
    if stranded := sum(not group.is_quorum(serving) for group in wanted.groups):
        raise MembershipConflict(
            f"without {', '.join(dead)}, {stranded} slots have no quorum, so they cannot move; start the node again, "
            "on an empty disk if need be"
        )
