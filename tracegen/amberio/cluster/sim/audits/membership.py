"""Checks what docs/operate/nodes-and-disks.md promises: the placement of slots, dry runs, and the durability ledger.

A cluster that gets these wrong answers every client correctly, so no check of traces or histories notices it.
"""

import asyncio
import math
import random
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from impl.base.errors import AmberioError, InvalidArgument, MembershipConflict
from impl.base.model import NO_BALLOT, UPLOAD_PARTS_START, Ballot, PartRef, ReplicaSet, slot_of
from impl.node.membership.changes import ChangePlan, Changes, MembershipChange, NodeChange
from impl.node.membership.ledger import IN_FLIGHT_S, Durability, Ledger, LedgerEntry, Survives
from impl.node.membership.moves import Moves
from impl.protocol.membership import Membership
from tracegen.amberio.cluster.sim.audits.stripes import intact_shards, shape_of_stripe
from tracegen.amberio.cluster.sim.inside import digests_in
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.cluster.sim.vfs import is_intact
from tracegen.amberio.scenarios.codes import Copy
from tracegen.amberio.scenarios.scenario import ClusterShape

# -- placement

DRAWS: Final = 2000
DEVIATIONS_MAX: Final = 3.5


def misplaced(first: Membership, now: Membership) -> Iterator[str]:
    """Yield a message for each rule of slot placement that the membership `now` breaks.

    Args:
        first: The membership with which the cluster was founded.
    """
    if now.move > now.epoch:
        yield f"it has the move {now.move}, which has not begun"
    dead = set(now.nodes("dead"))
    for slot, group in enumerate(now.groups):
        old, new = set(group.source.nodes), set(group.target.nodes)
        if len(old) == len(new) and len(old - new) > 1:
            yield f"the slot {slot} swaps several replicas at once"
        if len(old) == len(new) and old != new and old & dead and not (old - new) & dead:
            yield f"the slot {slot} swaps a live replica before a dead one"
        if not group.sides and group.is_claimable and group.preferred != first.groups[slot].preferred:
            yield f"{group.preferred} may claim paths of the slot {slot}, as another node could before"
    if now.is_stable and len(now.nodes("active")) >= now.factor:
        yield from _short_of_goal(now)


def moved_needlessly(first: Membership, now: Membership, old: str, new: str) -> Iterator[str]:
    """Yield a message for each slot whose replicas have changed by more than replacing the node `old` with `new`.

    That replacement must be the only change that was requested between the memberships `first` and `now`.
    """
    for slot, (before, after) in enumerate(zip(first.groups, now.groups, strict=True)):
        if {new if node == old else node for node in before.nodes} != set(after.nodes):
            yield f"the slot {slot} has moved to {', '.join(after.nodes)}, though {new} only replaced {old}"


def unfair_shares(now: Membership) -> Iterator[str]:
    """Yield a message for each active node whose number of slots is far from the share that its weight deserves.

    The expected shares are estimated by weighted random draws, which is valid only if each node has a rack of its own.
    """
    weights = {member.node: member.weight for member in now.members if member.state == "active"}
    rng, drawn = random.Random(0), Counter[str]()
    for _ in range(DRAWS):
        drawn.update(sorted(weights, key=lambda node: rng.expovariate(weights[node]))[: now.factor])
    held, slots = Counter(node for group in now.groups for node in group.nodes), len(now.groups)
    for node, weight in weights.items():
        share = drawn[node] / DRAWS
        if abs(held[node] - share * slots) > DEVIATIONS_MAX * math.sqrt(slots * share * (1 - share)):
            yield f"{node} has {held[node]} slots, and its weight of {weight:g} is worth about {share * slots:.0f}"


def _short_of_goal(now: Membership) -> Iterator[str]:
    racks = {member.node: member.rack for member in now.members if member.state == "active"}
    yield from (f"it is stable, and {node} is not removed" for node in now.nodes("leaving", "dead"))
    for slot, group in enumerate(now.groups):
        nodes = ", ".join(group.nodes)
        if len(group.nodes) != now.factor or len(racks.keys() & set(group.nodes)) != now.factor:
            yield f"it is stable with the factor {now.factor}, and the slot {slot} is on {nodes}"
        elif len({racks[node] for node in group.nodes}) < min(now.factor, len(set(racks.values()))):
            yield f"the slot {slot} is on {nodes}, which share a rack while another has no replica"
        if group.write_quorum != now.write_quorum:
            yield f"it is stable with the write quorum {now.write_quorum}, and slots have {group.write_quorum}"


# -- plans: nothing else may change the membership meanwhile, and no fault may be injected

NONSENSE: Final = {
    "an unknown node that leaves": NodeChange("n99", "leaving", "n99:1"),
    "a new node without an address": NodeChange("n99", "active"),
    "a bad name": NodeChange("n 99", "active", "n99:1"),
    "an address without a port": NodeChange("n99", "active", "n99"),
    "an address for nodes that cannot be dialled": NodeChange("n99", "active", "n99:1", "0.0.0.0:1"),
    "a bad host name": NodeChange("n99", "active", "n/99:1"),
    "the address of another node": NodeChange("n99", "active", "n1:1"),
    "a bad rack": NodeChange("n1", rack="a\nb"),
    "the replacement of an unknown node": NodeChange("n99", "active", "n99:1", replaces="n98"),
    "a member in place of another": NodeChange("n1", "active", replaces="n2"),
}
SENSIBLE: Final = NodeChange("n99", "active", "10.0.0.99:1", "n99.example:2", "a rack")


async def wrong_refusals(changes: Changes) -> list[str]:
    """Submit invalid membership changes and a valid one as dry runs, and describe each wrong acceptance or refusal."""
    lines = []
    for what, change in (*NONSENSE.items(), ("a new node", SENSIBLE)):
        try:
            await changes.change(MembershipChange((change,), dry_run=True))
        except (InvalidArgument, MembershipConflict) as error:
            lines += [f"{what} is refused: {error}"] if change is SENSIBLE else []
        else:
            lines += [] if change is SENSIBLE else [f"{what} is not refused"]
    return lines


def slot_bytes(nodes: Sequence[SimNode], membership: Membership) -> float:
    """Return the mean number of bytes in parts that one replica stores for one slot."""
    held = ((node.name, slot, content) for node in nodes for (slot, _), content in node.parts().items())
    size_bytes = sum(len(content) for node, slot, content in held if node in membership.groups[slot].nodes)
    return size_bytes / sum(len(group.nodes) for group in membership.groups)


def false_promises(plan: ChangePlan, before: Membership, after: Membership, least_slot_bytes: float) -> Iterator[str]:
    """Yield a message for each prediction of a membership change's plan that has turned out to be wrong.

    The predictions are the slots that each node gains and loses, the bytes to copy, and the minimum duration.

    Args:
        after: The membership once the planned change has finished.
        least_slot_bytes: A lower bound on the mean size of a slot, from which the minimum bytes to copy follow.
    """
    pairs = [(set(old.nodes), set(new.nodes)) for old, new in zip(before.groups, after.groups, strict=True)]
    gains = Counter(node for old, new in pairs for node in new - old)
    losses = Counter(node for old, new in pairs for node in old - new)
    if (plan.gains, plan.losses) != (gains, losses):
        yield f"the plan was {plan}, and nodes have gained {dict(gains)} and lost {dict(losses)}"
    least_s = max(gains.values(), default=0) * plan.size_bytes / max(1, gains.total()) / after.pace.bytes_per_s
    if plan.size_bytes < int(gains.total() * least_slot_bytes) or abs(plan.at_least_s - least_s) > 0.1:
        yield f"the plan was {plan}, for slots of {least_slot_bytes:.0f} bytes at {after.pace.bytes_per_s} a second"


# -- the durability ledger
# Clients continue while it counts, so the disks are read before and after its pass, and only objects that are the same
# both times are checked. It may miss a copy, such as that of a node that does not respond. It must not count one that
# is old or damaged, leave out an object, or promise that more may be lost than its copies allow. Eviction must be off.

POLLS_MAX: Final = 20


class _Copy(NamedTuple):
    """The state of a path's row on one node.

    Attributes:
        is_object: Whether the row's head has any version.
        is_whole: Whether the node has intact copies of the parts of all versions.
    """

    accepted: Ballot
    is_object: bool
    is_whole: bool


_Copies = Mapping[str, _Copy]
"""The copies of one path, by node."""


async def audit_ledger(at: SimNode, nodes: Sequence[SimNode], shape: ClusterShape) -> list[str] | None:
    """Have the durability ledger of the node `at` count all copies, and compare its claims with the disks.

    Returns:
        A message for each false claim. The result is None if nothing can be checked, because the node is down, the
        count failed, or the membership changed.
    """
    if (inside := at.inside()) is None:
        return None
    moves, before = inside.running.moves, _on_disks(nodes)
    membership, shards = moves.epochs.current, _shards(nodes)
    entries = await at.run(_count(moves.ledger, len(membership.groups)))
    if entries is None or moves.epochs.current is not membership:
        return None
    problems: list[str] = []
    shards_after = _shards(nodes)
    for path, copies in _on_disks(nodes).items():
        group = membership.groups[slot_of(path, len(membership.groups))]
        if copies == before.get(path):
            problems += _false_copies(path, entries.get(path), copies, group)
    for path, entry in entries.items():
        promised, racks = moves.ledger.survives(entry), set(map(shape.rack_of, entry.verified))
        if entry.shards is not None:
            problems += _false_shards(entry, shards[path]) if shards.get(path) == shards_after.get(path, ()) else ()
        elif entry.verified and promised != (true := Survives(len(entry.verified) - 1, len(racks) - 1)):
            problems.append(f"the ledger has {promised} for {path}, and its copies give {true}")
    return problems


async def audit_totals(at: SimNode, nodes: Sequence[SimNode]) -> list[str]:
    """Check that a durability ledger's totals and single-object reports agree with its full listing.

    The disks must not change during the call.

    Returns:
        A message about the disagreement or the change, if any. The list is also empty if the node `at` is down.
    """
    if (inside := at.inside()) is None:
        return []
    moves, before = inside.running.moves, (_on_disks(nodes), _shards(nodes))

    async def ask() -> tuple[Durability, dict[str, LedgerEntry], list[LedgerEntry | None]]:
        totals = moves.count_copies(repairs=False)
        entries = await _count(moves.ledger, len(moves.epochs.current.groups)) or {}
        singles = [await moves.ledger.of_path(path) for path in (*entries, "a path/that nobody wrote")]
        return await _ended(totals), entries, singles

    if (asked := await at.run(ask())) is None or before != (_on_disks(nodes), _shards(nodes)):
        return ["the disks changed while the ledger's totals were audited"]
    totals, entries, singles = asked
    short = [entry for entry in entries.values() if entry.missing or entry.lacks_shards]
    weakest: dict[int, Survives] = {}
    for entry in sorted(entries.values(), key=lambda entry: moves.ledger.survives(entry).nodes):
        weakest.setdefault(entry.slot, moves.ledger.survives(entry))
    coded = sum(entry.shards is not None for entry in entries.values())
    is_right = totals.ended_ms and (totals.objects, totals.coded, totals.short) == (len(entries), coded, len(short))
    is_right = is_right and totals.slots == weakest and set(totals.examples) == set(short)
    is_right = is_right and singles == [*entries.values(), None]
    return [] if is_right else [f"the ledger has {totals}, {singles} for {entries}"]


async def audit_repair(moves: Moves) -> list[str]:
    """Request a repairing count of copies while a plain count is running, and return a message unless it repairs all.

    At least one object must lack a copy before the call.
    """
    before = await _ended(moves.count_copies(repairs=False))
    moves.count_copies(repairs=False)
    totals = await _ended(moves.count_copies(repairs=True))
    is_right = before.short and totals.ended_ms and (totals.objects, totals.short) == (before.objects, 0)
    return [] if is_right else [f"the ledger had {before}, and after repairing {totals}"]


async def _ended(totals: Durability) -> Durability:
    for _ in range(POLLS_MAX):
        if not (totals.ended_ms or totals.trouble):
            await asyncio.sleep(IN_FLIGHT_S)
    return totals


async def missing_copies(nodes: Sequence[SimNode], groups: Sequence[ReplicaSet]) -> list[str]:
    """Return a message for each replica that lacks an intact, current copy of an object that is not being written.

    Args:
        groups: The replicas of each slot, indexed by slot.
    """
    before = _on_disks(nodes)
    await asyncio.sleep(IN_FLIGHT_S)
    problems: list[str] = []
    for path, copies in _on_disks(nodes).items():
        newest, group = max(copies.values()), groups[slot_of(path, len(groups))]
        if newest.is_object and copies == before.get(path):
            lacking = (node for node in group.nodes if copies.get(node) != newest._replace(is_whole=True))
            problems += (f"{node} has no good copy of {path}" for node in lacking)
    return problems


async def _count(ledger: Ledger, slots: int) -> dict[str, LedgerEntry] | None:
    try:
        pages = ledger.pages(range(slots), is_full=True, repairs=False)
        return {entry.path: entry async for entries, _ in pages for entry in entries}
    except AmberioError:
        return None


def _false_copies(path: str, entry: LedgerEntry | None, copies: _Copies, group: ReplicaSet) -> Iterator[str]:
    held = {node: copy for node, copy in copies.items() if node in group.nodes}
    chosen = max((copy.accepted for copy in held.values() if _is_chosen(copy, held, group)), default=NO_BALLOT)
    current = {node: copy for node, copy in held.items() if copy.accepted >= chosen}
    if entry is None and chosen != NO_BALLOT and all(copy.is_object for copy in current.values()):
        yield f"the ledger leaves out {path}"
    for node in entry.verified if entry else ():
        if node not in current:
            yield f"the ledger counts a copy of {path} on {node}, which lacks its latest write"
        elif not current[node].is_whole:
            yield f"the ledger counts a copy of {path} on {node}, where a part is missing or damaged"


def _false_shards(entry: LedgerEntry, stripes: Mapping[PartRef, Sequence[Copy]]) -> Iterator[str]:
    assert entry.shards is not None
    for stripe, held in stripes.items():
        if entry.shards.verified > len({index for _, index in held}):
            yield f"the ledger counts {entry.shards.verified} shards of {entry.path}, and the intact ones are {held}"
        elif (losses := entry.shards.survives.nodes) >= 0 and not shape_of_stripe(stripe).survives(held, losses):
            yield f"the ledger says that {entry.path} survives {losses} lost nodes, and its intact shards are {held}"


def _shards(nodes: Sequence[SimNode]) -> dict[str, dict[PartRef, list[Copy]]]:
    """Return the intact shards on the nodes' disks as pairs (node, shard index), by path and then by stripe."""
    return intact_shards({node.name: node.disk for node in nodes}, filter(None, (node.inside() for node in nodes)))


def _is_chosen(copy: _Copy, held: _Copies, group: ReplicaSet) -> bool:
    return group.is_quorum([node for node, other in held.items() if other.accepted == copy.accepted])


def _on_disks(nodes: Sequence[SimNode]) -> dict[str, dict[str, _Copy]]:
    """Return the copies on the running nodes, by path and then by node id."""
    found: dict[str, dict[str, _Copy]] = {}
    for node in nodes:
        if (inside := node.inside()) is None:
            continue
        unreadable = node.disk.unreadable
        intact = {part for part, body in node.parts().items() if part[1] not in unreadable and is_intact(part[1], body)}
        for path, slot, register in inside.rows:
            if register is not None and not path.startswith(UPLOAD_PARTS_START):
                head = register.head
                is_whole = head is None or all((slot, digest) in intact for digest in digests_in(head))
                found.setdefault(path, {})[node.name] = _Copy(register.accepted, bool(head and head.versions), is_whole)
    return found
