"""Checks the durability ledger of a simulated cluster against its disks.

Clients go on while the ledger counts, so the disks are read before and after its pass, and only objects that are the
same both times are judged. The ledger may miss a copy, as that of a node that does not answer. It must not count one
that is old or damaged, leave out an object, or promise that more may be lost than its copies allow.

No part may be evicted.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from impl.errors import AmberioError
from impl.model import NO_BALLOT, UPLOAD_PARTS_START, Ballot, PartRef, ReplicaSet, slot_of
from impl.node.membership.ledger import IN_FLIGHT_S, Durability, Entry, Ledger, Survives
from impl.node.membership.moves import Moves
from tracegen.backends.sim.vfs import is_intact
from tracegen.core.scenario import ClusterShape
from tracegen.systems.amberio.codes import Copy
from tracegen.systems.amberio.sim.audit import digests_in
from tracegen.systems.amberio.sim.node import SimNode
from tracegen.systems.amberio.sim.stripes import intact_shards, shape_of_stripe

PASS_LOOKS_MAX: Final = 20


class _Copy(NamedTuple):
    """A row on a disk. `is_whole`: the parts of all its versions are there, and have the right bytes."""

    accepted: Ballot
    is_object: bool
    is_whole: bool


_Copies = Mapping[str, _Copy]
"""The copies of one path, by node."""


async def audit_ledger(at: SimNode, nodes: Sequence[SimNode], shape: ClusterShape) -> list[str] | None:
    """Have the ledger of one node count. Returns one line for each false claim; None if the pass cannot be judged."""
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
    """The totals and single objects that operators are shown must agree with the pages. Nothing may change."""
    if (inside := at.inside()) is None:
        return []
    moves, before = inside.running.moves, (_on_disks(nodes), _shards(nodes))

    async def ask() -> tuple[Durability, dict[str, Entry], list[Entry | None]]:
        totals = moves.count_copies(mends=False)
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


async def mend(moves: Moves) -> list[str]:
    """Ask for a pass that mends while one that only counts is running. There must be something to mend."""
    before = await _ended(moves.count_copies(mends=False))
    moves.count_copies(mends=False)
    totals = await _ended(moves.count_copies(mends=True))
    is_right = before.short and totals.ended_ms and (totals.objects, totals.short) == (before.objects, 0)
    return [] if is_right else [f"the ledger had {before}, and after mending {totals}"]


async def _ended(totals: Durability) -> Durability:
    for _ in range(PASS_LOOKS_MAX):
        if not (totals.ended_ms or totals.trouble):
            await asyncio.sleep(IN_FLIGHT_S)
    return totals


async def missing_copies(nodes: Sequence[SimNode], groups: Sequence[ReplicaSet]) -> list[str]:
    """One line for each replica that has no whole and current copy of an object which is not being written."""
    before = _on_disks(nodes)
    await asyncio.sleep(IN_FLIGHT_S)
    problems: list[str] = []
    for path, copies in _on_disks(nodes).items():
        newest, group = max(copies.values()), groups[slot_of(path, len(groups))]
        if newest.is_object and copies == before.get(path):
            lacking = (node for node in group.nodes if copies.get(node) != newest._replace(is_whole=True))
            problems += (f"{node} has no good copy of {path}" for node in lacking)
    return problems


async def _count(ledger: Ledger, slots: int) -> dict[str, Entry] | None:
    try:
        pages = ledger.pages(range(slots), is_full=True, mends=False)
        return {entry.path: entry async for entries, _ in pages for entry in entries}
    except AmberioError:
        return None


def _false_copies(path: str, entry: Entry | None, copies: _Copies, group: ReplicaSet) -> Iterator[str]:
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


def _false_shards(entry: Entry, stripes: Mapping[PartRef, Sequence[Copy]]) -> Iterator[str]:
    assert entry.shards is not None
    for stripe, held in stripes.items():
        if entry.shards.verified > len({index for _, index in held}):
            yield f"the ledger counts {entry.shards.verified} shards of {entry.path}, and the intact ones are {held}"
        elif (losses := entry.shards.survives.nodes) >= 0 and not shape_of_stripe(stripe).survives(held, losses):
            yield f"the ledger says that {entry.path} survives {losses} lost nodes, and its intact shards are {held}"


def _shards(nodes: Sequence[SimNode]) -> dict[str, dict[PartRef, list[Copy]]]:
    """The intact shards of the stripes of each path."""
    return intact_shards({node.name: node.disk for node in nodes}, filter(None, (node.inside() for node in nodes)))


def _is_chosen(copy: _Copy, held: _Copies, group: ReplicaSet) -> bool:
    return group.is_quorum([node for node, other in held.items() if other.accepted == copy.accepted])


def _on_disks(nodes: Sequence[SimNode]) -> dict[str, dict[str, _Copy]]:
    """The copies of each path on the nodes that run."""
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
