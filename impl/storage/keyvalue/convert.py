"""Converts the records of the early key-value format 1. `impl/storage/early.py` converts the values in them.

A store may be too large for one commit, so the keys are converted in order, a batch at a time. Each commit notes its
last key in the record `conversion`, and the next start continues there after a crash. The first commit already raises
the format's number, so that no earlier release opens a store that is half converted.

The digest is adjusted by each change, and not computed again. A record that was missing or rolled back before the
conversion is therefore still detected after it.
"""

from typing import Final

import msgspec

from impl.base.model import NO_BALLOT, Ballot, Head, Quarantine, Register
from impl.config.tiers import ArchiveSettings
from impl.storage import early
from impl.storage.disk_labels import DiskEntry
from impl.storage.keyvalue.backend import KeyValueBackend
from impl.storage.keyvalue.records import (
    DIGEST,
    EARLY_FORMAT,
    NODE,
    REGISTERS,
    BadRecord,
    Digest,
    NodeRecord,
    RegisterRecord,
    checksum_of,
    hash_of,
    pack,
    unpack,
)
from impl.storage.listing import without_body

CONVERTED_FORMAT: Final = 5
CONVERSION: Final = "conversion"
"""The key of the record that holds the progress of an unfinished conversion. The digest does not cover it."""
BATCH_KEYS: Final = 256

_IMPORTED: Final = "imported/"
"""The key prefix of the records of a cache that no longer exists."""


class _Register(msgspec.Struct, frozen=True):
    promised: Ballot = NO_BALLOT
    accepted: Ballot = NO_BALLOT
    head: Head | None = None
    archived: int = 0
    is_settled: bool = False
    set_aside: Quarantine | None = None


class _RegisterRecord(msgspec.Struct, frozen=True):
    slot: int
    register: _Register
    has_body: bool = False
    is_agreed: bool = False


class _DiskEntry(msgspec.Struct, frozen=True):
    disk: int
    node_id: str
    weight: float
    life: int = 1


class _NodeRecord(msgspec.Struct, frozen=True):
    numbers: dict[str, int]
    lives: dict[str, int]
    behind: list[int]
    disks: tuple[_DiskEntry, ...]


class _Progress(msgspec.Struct, frozen=True):
    after: str = ""
    has_unassigned: bool = False


def convert(backend: KeyValueBackend, archive: ArchiveSettings) -> None:
    """Convert a store of format 1, or finish an interrupted conversion. Any other store is left alone.

    A corrupt register keeps its bytes. `archive` is the section `archive` of the configuration.

    Raises:
        BadRecord: The digest or the node's record is corrupt.
        DiskFull, InternalError: A commit failed. The next call continues the conversion.
    """
    digest, _ = unpack(DIGEST, backend.get(DIGEST), Digest)
    noted = backend.get(CONVERSION)
    if digest.format != EARLY_FORMAT and noted is None:
        return
    progress = _Progress() if noted is None else unpack(CONVERSION, noted, _Progress)[0]
    node = None if backend.get(NODE) is None else unpack(NODE, backend.get(NODE), _NodeRecord)[0]
    keys = sorted(key for key in backend.all_keys() if key.startswith((_IMPORTED, REGISTERS)) and key > progress.after)
    for first in range(0, len(keys), BATCH_KEYS):
        batch, has_unassigned = keys[first : first + BATCH_KEYS], progress.has_unassigned
        changes: dict[str, bytes | None] = {}
        for key in batch:
            if key.startswith(_IMPORTED):
                changes[key] = None
            elif (converted := _register(key, backend.get(key), archive)) is not None:
                changes[key] = pack(key, *converted)
                has_unassigned |= early.lacks_origin(converted[0].register)
        progress = _Progress(batch[-1], has_unassigned)
        digest = _commit(backend, digest, changes, pack(CONVERSION, progress))
    _commit(backend, digest, {} if node is None else {NODE: pack(NODE, _node(node, progress))}, None)


def _register(key: str, value: bytes | None, archive: ArchiveSettings) -> tuple[RegisterRecord, bytes] | None:
    """Return today's record and the inline body for an early register, or None if the register is corrupt."""
    try:
        record, body = unpack(key, value, _RegisterRecord)
    except BadRecord:
        return None
    register = Register(*msgspec.structs.astuple(record.register))
    if record.has_body and register.head is not None:
        register = msgspec.structs.replace(register, head=msgspec.structs.replace(register.head, body=body))
    register = early.register(key.removeprefix(REGISTERS), register, archive)
    if record.has_body and register.head is not None:
        body, register = register.head.body or b"", msgspec.structs.replace(register, head=without_body(register.head))
    return RegisterRecord(record.slot, register, record.has_body, record.is_agreed, register.waits_for_origin), body


def _node(node: _NodeRecord, progress: _Progress) -> NodeRecord:
    numbers = early.counters(node.numbers) | ({early.UNASSIGNED: 1} if progress.has_unassigned else {})
    disks = tuple(DiskEntry(*msgspec.structs.astuple(disk)) for disk in node.disks)
    return NodeRecord(numbers, node.lives, node.behind, disks)


def _commit(backend: KeyValueBackend, digest: Digest, changes: dict[str, bytes | None], noted: bytes | None) -> Digest:
    """Replace or remove records, together with the record `conversion`, and return the new digest."""
    keys, values = digest.keys, digest.values
    for key, value in changes.items():
        keys ^= hash_of(key) if value is None else 0
        values ^= _stated_checksum(backend.get(key)) ^ (0 if value is None else checksum_of(value))
    digest = Digest(CONVERTED_FORMAT, keys, values)
    changes = changes | {CONVERSION: noted, DIGEST: pack(DIGEST, digest)}
    backend.log(changes)
    backend.apply(changes)
    backend.checkpoint()
    return digest


def _stated_checksum(value: bytes | None) -> int:
    try:
        return checksum_of(value or b"")
    except ValueError:  # The digest will then reveal the damage.
        return 0
