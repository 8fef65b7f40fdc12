"""The pure rules for changing a cluster's nodes and the placement of its slots (spec/membership/Membership.tla).

Each change creates the next epoch. Operators change only the desired state: nodes, weights, racks and replication.
Slots then follow in *moves*. During a move, a slot has two replica sets, its source and its target, and every operation
needs a quorum of both. The move finishes once its *receivers* have copied the slot. A move can be abandoned at any
time, because the source has missed nothing.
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
from impl.protocol.acceptor import AcceptorStep, known, traced
from impl.protocol.messages import State
from impl.protocol.placement import Site, Table, place

MEMBERS_MAX: Final = 255
"""The maximum number of members, including removed ones. A placement identifies each member by one byte."""
BYTES_PER_S: Final = 64 * 1024 * 1024

MemberState = Literal["active", "leaving", "dead", "removed"]
"""The state of a member. Only active nodes get slots, and a leaving or dead node is removed once it holds none."""


class Member(msgspec.Struct, frozen=True):
    """The entry for one node in the cluster's membership.

    The addresses have the form host:port. They are empty for the founding nodes, which every configuration lists. If
    `placed_as` names a node that this node has replaced, this node gets that node's slots, so that no other slot moves.
    """

    node: str
    rack: str
    weight: float
    state: MemberState = "active"
    address: str = ""
    peer_address: str = ""
    placed_as: str = ""


class Placement(msgspec.Struct, frozen=True):
    """The replicas of all slots, in compact form.

    `holders` has `factor` consecutive bytes for each slot, and each byte is an index into `Membership.members`.
    """

    factor: int
    write_quorum: int
    holders: bytes


class Pace(msgspec.Struct, frozen=True):
    """The settings that control the speed and the automatic start of rebalancing.

    Attributes:
        bytes_per_s: The rate at which each receiving node may copy data.
        dead_after_s: How long a node may be down before it is declared dead, or 0 for never.
    """

    bytes_per_s: int = BYTES_PER_S
    is_paused: bool = False
    dead_after_s: float = 0.0


class Membership(msgspec.Struct, frozen=True, dict=True):
    """The nodes of a cluster and the placement of its slots in one epoch.

    Attributes:
        factor: The desired number of replicas, which `placement` may not have reached yet.
        write_quorum: The desired size of a write quorum.
        placement: The current replicas of each slot, which are the source during a move.
        target: The placement that a move is heading for, or None if no move is in progress.
        move: The epoch in which the current move began, or 0.
        unclaimed: The slots whose original preferred replica has left, so that a first write cannot skip the prepare.
        is_stable: Whether rebalancing has finished.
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
        """Return the ids of the nodes in the given states or, without arguments, of all past and present members."""
        return tuple(member.node for member in self.members if not states or member.state in states)

    @property
    def serving(self) -> tuple[str, ...]:
        """The ids of the nodes that may coordinate operations, which are the active and the leaving nodes.

        Only these nodes count replies, so only they need to learn of a lost disk.
        """
        return self.nodes("active", "leaving")

    @property
    def present(self) -> tuple[str, ...]:
        """The ids of the nodes that may hold slots, which are all members that have not been removed."""
        return self.nodes("active", "leaving", "dead")

    def member(self, node: str) -> Member | None:
        """Return the entry of a node, even a removed one, or None if the node was never a member."""
        return next((member for member in self.members if member.node == node), None)

    def table(self, placement: Placement) -> Table:
        """Decode a compact placement into the node ids of each slot's replicas."""
        nodes, factor = self.nodes(), placement.factor
        names = [nodes[position] for position in placement.holders]
        return tuple(tuple(names[first : first + factor]) for first in range(0, len(names), factor))

    @cached_property
    def groups(self) -> Sequence[ReplicaSet]:
        """The replica set of each slot, indexed by slot. A moving slot has a joint set of its old and new replicas."""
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
        """The number of slots whose replicas or write quorum the current move changes."""
        return sum(bool(group.sides) for group in self.groups)

    @cached_property
    def receiving(self) -> Counter[str]:
        """The number of slots that each node must copy in the current move, by node id."""
        return Counter(node for group in self.groups for node in receivers(group))


class AgreedCopy(msgspec.Struct, frozen=True, gc=False):
    """A head that a new replica may copy, because a quorum of the slot's old replicas has accepted it at `ballot`.

    Attributes:
        move: The epoch in which the slot's move began.
        read: The trace id of the read that gathered the reports.
        states: The reports of the replicas that agree, by node id.
    """

    move: int
    read: str
    ballot: Ballot
    head: Head | None
    states: Mapping[str, State]


def founded(sites: Sequence[Site], table: Table, write_quorum: int) -> Membership:
    """Return the membership of a new cluster (epoch 0), from its nodes and the initial replicas of each slot."""
    members = tuple(Member(site.node_id, site.rack, site.weight) for site in sites)
    return Membership(0, members, len(table[0]), write_quorum, _placement(members, table, write_quorum))


def receivers(group: ReplicaSet) -> tuple[str, ...]:
    """Return the nodes that must copy a slot before its move can finish, or () if the slot is not moving.

    These are the new replicas, or all target replicas if the number of replicas or the write quorum changes.
    """
    if not group.sides:
        return ()
    source, target = group.sides
    is_swap = (len(source.nodes), source.write_quorum) == (len(target.nodes), target.write_quorum)
    return tuple(node for node in target.nodes if node not in source.nodes or not is_swap)


def wanting(now: Membership, members: Sequence[Member], factor: int, write_quorum: int) -> Membership:
    """Return the membership with `members` added or updated, and with a new desired factor and write quorum.

    Any move in progress is abandoned (spec: Abandon). If nothing differs, `now` itself is returned.

    Raises:
        InvalidArgument: The factor or the write quorum is unsafe or out of range.
        MembershipConflict: There would be too few active nodes or too many members, or a slot would have no quorum.
    """
    merged = tuple({member.node: member for member in (*now.members, *members)}.values())
    wanted = replace(now, members=merged, factor=factor, write_quorum=write_quorum)
    if wanted == now:
        return now
    wanted = replace(wanted, target=None, move=0, is_stable=False)
    _check(wanted)
    return wanted


def goal(now: Membership) -> Table:
    """Return the replicas that each slot will have when rebalancing is complete.

    If there are fewer active nodes than the replication factor, the result is the current placement.
    """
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
    """Return the membership with the next move towards `goal` begun (spec: Begin). No move may be in progress.

    If all slots are already in place, the result is marked as stable instead, and the leaving and dead nodes that hold
    no slots are removed.
    """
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
    """Return the membership with a move begun that only replaces dead replicas, or None if none can be replaced.

    The nodes in `absent` are not chosen as replacements.
    """
    states = {member.node: member.state for member in now.members}
    members = tuple(replace(each, state="leaving") if each.node in absent else each for each in now.members)
    pairs = zip(now.table(now.placement), goal(replace(now, members=members, factor=now.placement.factor)), strict=True)
    table = tuple(_towards(old, new, states) if "dead" in map(states.get, old) else old for old, new in pairs)
    target = _placement(now.members, table, now.placement.write_quorum)
    return None if target == now.placement else replace(now, target=target, move=now.epoch + 1)


def finished(now: Membership) -> Membership:
    """Return the membership after its current move, with the target as the new placement (spec: Finish)."""
    assert now.target is not None, "there is a move"
    left = (slot for slot, group in enumerate(now.groups) if group.preferred != group.target.preferred)
    return replace(now, placement=now.target, target=None, move=0, unclaimed=tuple(sorted({*now.unclaimed, *left})))


def may_follow_its_end(moving: Membership, other: Membership) -> bool:
    """Return whether the membership `other` leaves open that the move in `moving` has finished (spec: Finish).

    The result is true if `other`, whether chosen or only proposed, could be the epoch that finishes the move or a later
    one.
    """
    if other.epoch <= moving.epoch or other.move == moving.move:
        return False
    return other.epoch > moving.epoch + 1 or other.placement != moving.placement


def agreed_on(move: int, read: str, source: ReplicaSet, states: Mapping[str, State], donor: str) -> AgreedCopy | None:
    """Return the head of the node `donor` if a quorum of `source` has accepted the same ballot, otherwise None.

    Args:
        move: The epoch in which the slot's move began.
        read: The trace id of the read that gathered `states`.
        source: The slot's old replicas.
        states: The replicas' reports, by node id. The report of `donor` must contain the complete head.
    """
    whole = states.get(donor)
    if whole is None or not whole.accepted:
        return None
    agreeing = {node: state for node, state in states.items() if state.accepted == whole.accepted}
    return AgreedCopy(move, read, whole.accepted, whole.head, agreeing) if source.is_quorum(agreeing) else None


def on_copy(register: Register, floor: Register, path: str, agreed: AgreedCopy) -> AcceptorStep:
    """Return the step that stores a head of a slot which is moving to this node (spec: Copy).

    The register also takes the highest promise of the replicas that agree on the head. The step is not taken if the
    register has promised a higher ballot, unless it has already accepted this head or equals `floor`, the register of
    paths without a row.
    """
    ballot, head = agreed.ballot, agreed.head
    if not (register == floor or register.promised <= ballot or register.accepted == ballot):
        return AcceptorStep(register, False, None)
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
    return AcceptorStep(Register(promised, ballot, head, register.archived, register.is_finalized), True, copy)


def on_drop(register: Register, path: str) -> AcceptorStep:
    """Return the step that deletes a register in a slot that this node does not hold (spec: Drop).

    The register's promise is not kept, because it has moved to the new replicas with the slot.
    """
    return AcceptorStep(UNPROMISED, True, events.Drop(path=path), forgets=True)


def _towards(old: tuple[str, ...], new: tuple[str, ...], states: Mapping[str, MemberState]) -> tuple[str, ...]:
    """Return a slot's replicas after one move from `old` towards `new`.

    Unless the number of replicas changes, only one is swapped, a dead one first. The replicas that stay then form a
    quorum, however slow the new one is.
    """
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
