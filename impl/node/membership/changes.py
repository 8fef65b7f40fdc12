"""Executes the requests of operators to change the membership.

A request names a desired state and not a step, so it is safe to repeat.
"""

from collections import Counter
from collections.abc import Callable
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from impl.base.errors import InvalidArgument, MembershipConflict, Overloaded
from impl.config.cluster import NODE_ID, NODES_MAX
from impl.config.settings import Settings
from impl.node.membership.calls import GetProgress, GetUsage, MoveCalls, MoveProgress
from impl.node.membership.register import MembershipRegister
from impl.node.node import Node
from impl.node.topology import check_address, check_distinct
from impl.protocol.membership import Member, Membership, goal, wanting

ATTEMPTS_MAX: Final = 10
HostAndPort = Annotated[str, Meta(max_length=260)]
Copies = Annotated[int, Meta(ge=1, le=16)]


class NodeChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to add a node to the cluster, or to change a member. Fields that are omitted stay as they are.

    A new node needs an `address`, and the state `active`. If `replaces` names another node, the new node takes over
    exactly the slots of that node, once that node is no longer active.
    """

    node: str
    state: Literal["active", "leaving", "dead"] | None = None
    address: HostAndPort | None = None
    peer_address: HostAndPort | None = None
    rack: Annotated[str, Meta(min_length=1, max_length=64)] | None = None
    weight: Annotated[float, Meta(gt=0, le=1e9)] | None = None
    replaces: str | None = None


class MembershipChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to change nodes and the number of replicas, with all changes taking effect together.

    If the replication `factor` changes and `write_quorum` is omitted, the write quorum becomes a majority. If `dry_run`
    is true, the plan is returned and nothing changes.
    """

    nodes: tuple[NodeChange, ...] = ()
    factor: Copies | None = None
    write_quorum: Copies | None = None
    dry_run: bool = False


class PaceChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to change how slots move between nodes. Fields that are omitted stay as they are.

    `bytes_per_s` limits the rate of each node, and `is_paused` pauses or resumes moves. A node that has been down for
    `dead_after_s` is declared dead; 0 means never.
    """

    bytes_per_s: Annotated[int, Meta(ge=1024, le=2**50)] | None = None
    is_paused: bool | None = None
    dead_after_s: Annotated[float, Meta(ge=0, le=1e9)] | None = None


class ChangePlan(msgspec.Struct, frozen=True):
    """The expected effect of a membership change.

    `gains` and `losses` give the number of slots that each node will gain and lose. `size_bytes` estimates the data to
    be moved, and `at_least_s` estimates the time if only the rate limit slows the move.
    """

    epoch: int
    gains: dict[str, int]
    losses: dict[str, int]
    size_bytes: int
    at_least_s: float


class Changes:
    """Validates the membership changes that operators request, and records them in the membership register.

    The methods raise AmberioError if they fail. A request is safe to repeat, and should be repeated after
    OutcomeUnknown.
    """

    def __init__(self, node: Node, settings: Settings, register: MembershipRegister, calls: MoveCalls) -> None:
        self._node = node
        self._settings = settings
        self._register = register
        self._calls = calls

    async def change(self, asked: MembershipChange, *, may_grow: bool = True) -> ChangePlan:
        """Record the requested membership, and return an estimate of what will move in the background.

        A dry run returns the estimate, and records nothing. `may_grow` is false if this node's file lists no other
        node, so that it could not find the new members after losing its disks (impl/node/startup/bootstrap.py).

        Raises:
            InvalidArgument: A node is unknown, or a name or an address is not valid.
            MembershipConflict: The cluster cannot change to the requested membership.
            NotReady: This is the cluster's first change, and a node that seems to be up does not respond.
        """
        now = await self._register.read()
        wanted = _changed(now, asked, self._settings)
        if not may_grow and (added := [node for node in wanted.present if node not in now.present]):
            raise MembershipConflict(
                f"first list {', '.join(added)} with `added: true` in initial_cluster.nodes of {self._node.node_id}'s "
                f"file, and run `amberio cluster reload`; otherwise {self._node.node_id} would begin a new, empty "
                "cluster if it lost its disks"
            )
        usage = await self._calls.ask_all(self.nodes_up(), GetUsage(), int)
        if not asked.dry_run:
            wanted = await self._update(lambda latest: _changed(latest, asked, self._settings))
        held = sum(node in usage for group in now.groups for node in group.nodes)
        slot_bytes = sum(usage.values()) / max(1, held)
        gains, losses = differences(wanted)
        at_least_s = max(gains.values(), default=0) * slot_bytes / wanted.pace.bytes_per_s
        return ChangePlan(wanted.epoch, gains, losses, int(sum(gains.values()) * slot_bytes), round(at_least_s, 1))

    async def set_pace(self, asked: PaceChange) -> Membership:
        """Change the rate limit, the pause or the dead-node timeout of moves, and return the new membership."""
        return await self._update(lambda now: replace(now, pace=replace(now.pace, **_given(asked))))

    async def progress(self) -> dict[str, MoveProgress]:
        """Return the progress of the membership change at each node that responds, by node id."""
        return await self._calls.ask_all(self.nodes_up(), GetProgress(), MoveProgress)

    def nodes_up(self) -> list[str]:
        """Return the ids of the members that this node sees as healthy or draining."""
        return [member.node_id for member in self._node.members() if member.status in ("healthy", "draining")]

    async def _update(self, change: Callable[[Membership], Membership]) -> Membership:
        for _ in range(ATTEMPTS_MAX):
            now = await self._register.read()
            if (wanted := change(now)) == now:
                return now
            if await self._register.advance(wanted):
                return replace(wanted, epoch=wanted.epoch + 1)
        raise Overloaded("the membership keeps changing; try again")


def differences(now: Membership) -> tuple[dict[str, int], dict[str, int]]:
    """Return two mappings by node id: the number of slots that each node has yet to gain, and to lose."""
    pairs = [] if now.is_stable else list(zip(now.table(now.placement), goal(now), strict=True))
    gains = Counter(node for old, new in pairs for node in new if node not in old)
    return dict(gains), dict(Counter(node for old, new in pairs for node in old if node not in new))


def _changed(now: Membership, asked: MembershipChange, settings: Settings) -> Membership:
    factor = asked.factor or now.factor
    write_quorum = asked.write_quorum or (now.write_quorum if factor == now.factor else factor // 2 + 1)
    wanted = wanting(now, [_member(now, change) for change in asked.nodes], factor, write_quorum)
    if len(wanted.nodes("active")) > NODES_MAX:
        raise MembershipConflict(f"a cluster has at most {NODES_MAX} nodes; replace one instead")
    if settings.external_log and (reason := settings.external_log.why_not_shared(len(wanted.present))):
        raise MembershipConflict(reason)
    for change in asked.nodes:
        if change.address:
            check_distinct(settings, wanted, change.node)
    return wanted


def _member(now: Membership, change: NodeChange) -> Member:
    found = now.member(change.node)
    for address in (change.address, change.peer_address):
        if address is not None:
            check_address(address)
    if change.rack is not None and not change.rack.isprintable():
        raise InvalidArgument(f"{change.rack!r} is not a rack name; use printable characters")
    if found is None:
        if change.state != "active" or not change.address:
            known = ", ".join(now.present)
            raise InvalidArgument(f"there is no node {change.node[:40]!r}; add it with its address, or use: {known}")
        if not NODE_ID.fullmatch(change.node):
            raise InvalidArgument(f"{change.node[:40]!r} is not a valid name; use 1 to 32 letters, digits, '-' or '_'")
        found = Member(change.node, change.node, 1.0)
    is_further = (found.state, change.state) in (("removed", "leaving"), ("removed", "dead"), ("dead", "leaving"))
    fields = _given(change)
    if change.replaces is not None:
        if (old := now.member(change.replaces)) is None:
            raise InvalidArgument(
                f"there is no node {change.replaces[:40]!r} to replace; use: {', '.join(now.present)}"
            )
        del fields["replaces"]
        fields["placed_as"] = old.placed_as or old.node
        if change.node in now.nodes("active") and found.placed_as != fields["placed_as"]:
            raise MembershipConflict(
                f"{change.node} is a member already; remove {old.node}, or replace it by a new node"
            )
    return found if is_further else replace(found, **fields)


def _given(asked: msgspec.Struct) -> dict[str, object]:
    return {name: value for name, value in asdict(asked).items() if value is not None}
