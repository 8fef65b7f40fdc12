"""Checks the disks of a simulated cluster against what the storage promises.

When a write is acknowledged, each part of its body is on a write quorum of disks. At the end of a run:

- Every part has the bytes that its name states, unless the harness flipped a bit of it.
- A node that has accepted a head has all parts that it names, so a chosen head's parts are on as many disks as accepted
  it.
- The parts of an unfinished upload are on a write quorum of disks, and no parts are left of one that is over.

Parts that are in the origin need not be on a disk: a node may evict them. Nor need the body of a replica that
is behind, where nodes evict: the origin may have replaced it since.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path, PurePath
from typing import Final

from impl.base.model import (
    NULL_VERSION,
    SYSTEM_START,
    UPLOAD_PARTS_START,
    UPLOADS_START,
    Ballot,
    Head,
    slot_of,
    version_path,
)
from impl.protocol.placement import Table
from impl.storage.engine import DiskScan, Engine
from impl.storage.queries import check_page
from tracegen.backends.sim.vfs import SimDisk, is_intact
from tracegen.systems.amberio.audits import forgotten
from tracegen.systems.amberio.origin.records import versions_in
from tracegen.systems.amberio.sim.audits import stripes
from tracegen.systems.amberio.sim.disks import SimDisks
from tracegen.systems.amberio.sim.inside import digests_in
from tracegen.systems.amberio.sim.small_limits import PIECE_BYTES

PATHS_MAX: Final = 1_000_000
HEADS_BYTES_MAX: Final = 1 << 30


Databases = Mapping[str, Sequence[Callable[[], Engine]]]
"""node -> what opens the engine of each of its disks"""


def audit(
    disks: Mapping[str, SimDisk | SimDisks],
    databases: Databases,
    table: Table,
    write_quorum: int,
    archived: Mapping[str, bytes],
    *,
    evicts: bool,
) -> list[str]:
    """One line for each broken promise. Call it when all nodes have stopped, with working disks.

    `archived` has the bodies in the origin, by path.
    """
    stored = {node: _digests(disk) for node, disk in disks.items()}
    problems = [
        f"{node} has a part {digest[:12]} with other bytes, though no bit of it was flipped"
        for node, digests in stored.items()
        for digest, is_right in digests.items()
        if not is_right
    ]
    heads = {node: _heads(files) for node, files in databases.items()}
    versions = {version_path(each.path, each.id): each.body for each in versions_in(archived)}
    problems += [f"the origin has a record of {name} without its body" for name in versions if versions[name] is None]
    at_origin = _archived_parts(heads, {**archived, **{name: body for name, body in versions.items() if body}})
    for node, of_node in heads.items():
        for path, (ballot, head) in of_node.items():
            needed = digests_in(head)
            is_behind = any(path in other and other[path][0] > ballot for other in heads.values())
            if evicts and is_behind and head.version == NULL_VERSION:
                needed = {ref.digest for version in head.older for ref in version.parts}
            lacking = sorted(needed - stored[node].keys() - at_origin)
            if lacking and not path.startswith(UPLOAD_PARTS_START):
                problems.append(f"{node} has accepted a head of {path} and not its part {lacking[0][:12]}")
    for path, digest, slot in _uploading(heads, len(table), write_quorum):
        holders = [node for node in table[slot] if digest in stored[node]]
        if not holders or len(holders) + _replaced(disks, table[slot], holders) < write_quorum:
            on = ", ".join(holders) or "no disk"
            problems.append(f"the upload {path} names the part {digest[:12]}, which is on {on}; not on {write_quorum}")
    return problems


def corrupt_rows(databases: Databases) -> list[str]:
    """One line for each register that is still lost on a disk, long after nodes should have recovered it."""
    problems = []
    for node, files in databases.items():
        for open_engine in files:
            with closing(open_engine()) as engine:
                found = check_page(engine, "", PATHS_MAX).corrupt
            problems += [
                f"the row of {row.path} on {node} is corrupt, and was never recovered"
                for row in found
                if not row.path.startswith(SYSTEM_START)
            ]
    return problems


def rows_left(databases: Databases, traces: Path) -> list[str]:
    """One line for each row that a node still has, though its trace says that it has forgotten the path."""
    return [
        f"{node} has forgotten {path}, and still has its row"
        for node, engines in databases.items()
        if (paths := forgotten(traces, node))
        for path in sorted(paths.intersection(_heads(engines)))
    ]


def uploads_left(accepted: Iterable[tuple[str, Ballot, Head]]) -> list[str]:
    """One line for each upload that is over, and still has parts. `accepted` has the heads of all nodes."""
    newest = {path: head for path, _, head in sorted(accepted, key=lambda each: each[1])}
    there = [path for path, head in newest.items() if not head.deleted]
    going_on = {_object_of(path)[0] for path in there if path.startswith(UPLOADS_START)}
    with_parts = {
        path.removeprefix(UPLOAD_PARTS_START).partition("/")[0] for path in there if path.startswith(UPLOAD_PARTS_START)
    }
    return [f"the upload {upload} is over, and still has parts" for upload in sorted(with_parts - going_on)]


def unstored(
    disks: Mapping[str, SimDisk | SimDisks],
    target: str,
    body: bytes,
    write_quorum: int,
    is_archived: Callable[[str], bool],
    *,
    is_grace_short: bool,
    part_bytes: int,
) -> list[str]:
    """One line for each part of an acknowledged body that a power cut of all machines could leave on too few disks.

    Parts that have reached the origin may be missing: a retry can acknowledge a write from long ago.
    """

    def holders_of(content: bytes) -> list[str]:
        digest = hashlib.sha256(content).hexdigest()
        return [node for node, disk in disks.items() if disk.is_durable(digest)]

    def is_stored(content: bytes) -> bool:
        holders = holders_of(content)
        if len(holders) + _replaced(disks, disks, holders) >= write_quorum:
            return True
        return stripes.is_durable(disks, hashlib.sha256(content).hexdigest(), may_be_collected=is_grace_short)

    def is_stored_in_any_way(block: bytes) -> bool:
        """A node that is short of memory cuts a part after any piece that has arrived."""
        cuts = range(PIECE_BYTES, len(block), PIECE_BYTES)
        return is_stored(block) or any(is_stored(block[:at]) and is_stored_in_any_way(block[at:]) for at in cuts)

    problems = []
    for begin in range(0, len(body), part_bytes):
        block = body[begin : begin + part_bytes]
        digest = hashlib.sha256(block).hexdigest()
        if not is_archived(digest) and not is_stored_in_any_way(block):
            on = ", ".join(holders_of(block)) or "no disk"
            problems.append(
                f"the write of {target} was acknowledged with its part {digest[:12]} on {on}; not on {write_quorum}, "
                "nor as a stripe with a spare shard"
            )
    return problems


def _replaced(disks: Mapping[str, SimDisk | SimDisks], nodes: Iterable[str], holders: Sequence[str]) -> int:
    """How many of the other nodes have lost a disk, and perhaps this part with it."""
    return sum(disks[node].is_replaced for node in nodes if node not in holders)


def _digests(disk: SimDisk | SimDisks) -> dict[str, bool]:
    """The parts on a disk, including those quarantined as corrupt, and whether each has the right bytes."""
    found: dict[str, bool] = {}
    for name, content in disk.files():
        file = PurePath(name)
        if file.parent.name in ("parts", "shards", "corrupt"):
            digest = file.name
            is_right = digest in disk.flipped or is_intact(digest, content)
            found[digest] = found.get(digest, False) or is_right
    return found


Heads = dict[str, tuple[Ballot, Head]]
"""What a node has accepted, by path."""


def _heads(engines: Sequence[Callable[[], Engine]]) -> Heads:
    heads: Heads = {}
    for open_engine in engines:
        with closing(open_engine()) as engine:
            # a corrupt row that no node has noticed yet is a lost register
            rows, _ = engine.scan(DiskScan("", None, PATHS_MAX, True, True, True, HEADS_BYTES_MAX, may_skip=True))
        assert not rows.has_more, "there are more paths than an audit looks at"
        heads |= {path: (each.accepted, each.head) for path, each in rows.registers if each.head is not None}
    return heads


def _uploading(heads: Mapping[str, Heads], total_slots: int, quorum: int) -> Iterator[tuple[str, str, int]]:
    """The parts of unfinished uploads that a quorum has accepted: path, digest, and the object's slot."""
    accepted: dict[str, list[tuple[Ballot, Head]]] = {}
    for of_node in heads.values():
        for path, each in of_node.items():
            accepted.setdefault(path, []).append(each)
    objects = dict(_object_of(path) for path in accepted if path.startswith(UPLOADS_START))
    for path, found in accepted.items():
        newest = max(ballot for ballot, _ in found)
        chosen = [head for ballot, head in found if ballot == newest]
        if not path.startswith(UPLOAD_PARTS_START) or len(chosen) < quorum:
            continue
        upload, _, _ = path.removeprefix(UPLOAD_PARTS_START).partition("/")
        if upload not in objects:
            continue  # it is over, and its tombstone was forgotten before the garbage collector came to its parts
        for digest in digests_in(chosen[0]):
            yield path, digest, slot_of(objects[upload], total_slots)


def _archived_parts(heads: Mapping[str, Heads], archived: Mapping[str, bytes]) -> set[str]:
    """The digests of the parts of shipped bodies, split as a head of their path describes."""
    found: set[str] = set()
    for path, (_, head) in (each for of_node in heads.values() for each in of_node.items()):
        body = archived.get(path, b"")
        at = 0
        for ref in head.versions[-1].parts if body and head.versions else ():
            found.add(hashlib.sha256(body[at : at + ref.size_bytes]).hexdigest())
            at += ref.size_bytes
    return found


def _object_of(upload_path: str) -> tuple[str, str]:
    """An upload's id, and the path of its object, in whose slot its parts are stored."""
    bucket, _, key, upload = upload_path.removeprefix(UPLOADS_START).split("/")
    return upload, f"{bucket}/{bytes.fromhex(key).decode()}"
