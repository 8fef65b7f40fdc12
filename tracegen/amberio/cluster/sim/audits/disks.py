"""Checks the disks of a simulated cluster against the guarantees of the storage layer.

When a write is acknowledged, each part of its body must be on a write quorum of disks. At the end of a run:

- Every part has the digest that its name states, unless the harness flipped one of its bits.
- A node that has accepted a head has all of that head's parts. The parts of a chosen head are therefore on as many
  disks as have accepted it.
- The parts of an unfinished upload are on a write quorum of disks, and no parts of an ended upload are left.

There are two exceptions. A part that is at the origin need not be on a disk, because a node may evict it. Where nodes
evict, an outdated replica need not have its body either, because the origin may have replaced that body since.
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
from tracegen.amberio.cluster.audits import forgotten
from tracegen.amberio.cluster.origin.records import versions_in
from tracegen.amberio.cluster.sim.audits import stripes
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.inside import digests_in
from tracegen.amberio.cluster.sim.small_limits import PIECE_BYTES
from tracegen.amberio.cluster.sim.vfs import SimDisk, is_intact

PATHS_MAX: Final = 1_000_000
HEADS_BYTES_MAX: Final = 1 << 30


Databases = Mapping[str, Sequence[Callable[[], Engine]]]
"""A mapping from each node's id to the functions that open the storage engines of its disks."""


def audit(
    disks: Mapping[str, SimDisk | SimDisks],
    databases: Databases,
    table: Table,
    write_quorum: int,
    archived: Mapping[str, bytes],
    *,
    evicts: bool,
) -> list[str]:
    """Check that the disks hold intact copies of the parts that heads and uploads need, and describe each violation.

    All nodes must have stopped, and their disks must be working.

    Args:
        disks: The disks of each node, by node id.
        table: The ids of each slot's replicas.
        archived: The bodies at the origin, by path. Their parts need not be on a disk.
        evicts: Whether nodes evict bodies. If so, an outdated replica need not have the body of its null version.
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
    """Return a message for each row that is still corrupt on a disk, except for the rows of system paths.

    Call this function only after the nodes have had ample time to recover such rows.
    """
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
    """Return a message for each row that a node still has, although its trace says that it has forgotten the path."""
    return [
        f"{node} has forgotten {path}, and still has its row"
        for node, engines in databases.items()
        if (paths := forgotten(traces, node))
        for path in sorted(paths.intersection(_heads(engines)))
    ]


def uploads_left(accepted: Iterable[tuple[str, Ballot, Head]]) -> list[str]:
    """Return a message for each multipart upload that has ended but still has records of parts.

    Args:
        accepted: The heads that all nodes have accepted, as tuples (path, ballot, head).
    """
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
    """Return a message for each part of an acknowledged body that is not durable on enough disks.

    After a power cut of all machines, a part must be on a write quorum of disks, or in a stripe with a spare shard.
    Parts that have reached the origin may be missing, because a retry can acknowledge a write from long ago.

    Args:
        disks: The disks of each node, by node id.
        target: The name of the written object in the messages.
        is_archived: A function that returns whether the part with a given digest has reached the origin.
        is_grace_short: Whether garbage collection may delete shards during a write. A stripe then needs no spare shard.
        part_bytes: The size of the parts into which nodes cut a body.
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
        """Return whether a block is durable as one part or several, since a node short of memory cuts parts early."""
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
    """Return how many of `nodes`, other than the `holders` of a part, have lost a disk and perhaps the part with it."""
    return sum(disks[node].is_replaced for node in nodes if node not in holders)


def _digests(disk: SimDisk | SimDisks) -> dict[str, bool]:
    """Return whether each part or shard on a disk is intact, by file name and including quarantined files.

    A file that the harness has corrupted on purpose counts as intact.
    """
    found: dict[str, bool] = {}
    for name, content in disk.files():
        file = PurePath(name)
        if file.parent.name in ("parts", "shards", "corrupt"):
            digest = file.name
            is_right = digest in disk.flipped or is_intact(digest, content)
            found[digest] = found.get(digest, False) or is_right
    return found


Heads = dict[str, tuple[Ballot, Head]]
"""The ballot and the head that a node has accepted for each path."""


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
    """Yield (path, digest, the object's slot) for each part of an unfinished upload that a quorum has accepted."""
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
    """Return the digests of the parts of the origin's bodies, cut at the sizes that the heads of their paths give."""
    found: set[str] = set()
    for path, (_, head) in (each for of_node in heads.values() for each in of_node.items()):
        body = archived.get(path, b"")
        at = 0
        for ref in head.versions[-1].parts if body and head.versions else ():
            found.add(hashlib.sha256(body[at : at + ref.size_bytes]).hexdigest())
            at += ref.size_bytes
    return found


def _object_of(upload_path: str) -> tuple[str, str]:
    """Parse an upload's register path into the upload's id and the path of its object, whose slot has the parts."""
    bucket, _, key, upload = upload_path.removeprefix(UPLOADS_START).split("/")
    return upload, f"{bucket}/{bytes.fromhex(key).decode()}"
