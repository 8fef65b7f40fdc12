"""The implementation of `Engine` on a key-value backend. `impl/storage/engine.py` documents the methods."""

import time
from collections.abc import Callable
from contextlib import suppress

import msgspec

from impl.base.errors import Damaged, DiskFull, InternalError
from impl.base.model import Ballot, Register
from impl.config.tiers import ArchiveSettings
from impl.protocol.upgrade import NEWEST, OLDEST, VERSIONS
from impl.storage.early import NO_ARCHIVE
from impl.storage.engine import Batch, DiskState, Put, UnsupportedFormat
from impl.storage.keyvalue import records
from impl.storage.keyvalue.backend import Changes, KeyValueBackend
from impl.storage.keyvalue.convert import convert
from impl.storage.keyvalue.index import LOST, IndexEntry, entry_of
from impl.storage.keyvalue.records import (
    DIGEST,
    EARLY_FORMAT,
    EVENTS,
    FLOORS,
    NODE,
    REGISTERS,
    BadRecord,
    Digest,
    NodeRecord,
    RegisterRecord,
    pack,
)
from impl.storage.keyvalue.view import KeyValueContents, KeyValueView
from impl.storage.layout import replacement
from impl.storage.listing import deletion_of, without_body


class _Numbered(msgspec.Struct, frozen=True):
    """The one field that the digest has in every format."""

    format: int


def check_format(backend: KeyValueBackend, may_migrate: bool = True) -> int:
    """Return the format of a backend's records, or 0 if it has no digest. Nothing is written.

    Raises:
        UnsupportedFormat: The format is unknown, or is an older one while `may_migrate` is false.
        BadRecord: The digest is corrupt.
    """
    if (digest := backend.get(DIGEST)) is None:
        return 0
    seen, needed = records.unpack(DIGEST, digest, _Numbered)[0].format, VERSIONS[OLDEST].keyvalue_format
    if not EARLY_FORMAT <= seen <= (newest := VERSIONS[NEWEST].keyvalue_format):
        raise UnsupportedFormat(
            f"{backend.place}: has format {seen}, this version reads formats {EARLY_FORMAT} to {newest}; "
            "nothing was changed; start the version that wrote it"
        )
    if seen < needed and not may_migrate:
        raise UnsupportedFormat(
            f"{backend.place}: has format {seen}, this version needs {needed}; start it without --no-migrate to "
            "migrate the data, or start the version that wrote it"
        )
    return seen


class KeyValueEngine(KeyValueView):
    """A storage engine that keeps checksummed records in a key-value backend, and their indexes in memory.

    The constructor reads and verifies every record, and closes the backend if that fails. Records of the early format
    are converted first, which needs `archive`, the section of the configuration with which they were written.

    Raises:
        Damaged: A record is missing or was rolled back, or a record other than a register is corrupt.
        UnsupportedFormat: The records have an unknown format, or an older one while `may_migrate` is false.
        InternalError: The disk failed.
    """

    has_snapshots = False
    needs_structure_check = True

    def __init__(
        self, backend: KeyValueBackend, *, may_migrate: bool = True, archive: ArchiveSettings = NO_ARCHIVE
    ) -> None:
        super().__init__(KeyValueContents(backend))
        self.place = backend.place
        self._backend = backend
        self._state = DiskState()
        self._digest = Digest(VERSIONS[OLDEST].keyvalue_format, 0, 0)
        self._failure: InternalError | None = None
        try:
            if check_format(backend, may_migrate):
                convert(backend, archive)
            self._read_everything()
        except BaseException as error:
            backend.close()
            if isinstance(error, BadRecord):
                raise self._damaged(error) from None
            raise

    def state(self) -> DiskState:
        return self._state

    def events(self) -> list[tuple[int, bytes]]:
        found: list[tuple[int, bytes]] = []
        for last in self._contents.events:
            try:
                group = self._contents.get(f"{EVENTS}{last}", int)[1].splitlines()
            except BadRecord as error:
                raise self._damaged(error) from None
            found += enumerate(group, last - len(group) + 1)
        return found

    def commit(self, batch: Batch) -> float:
        if self._failure is not None:
            raise self._failure
        state = self._state.after(batch)
        registers = self._registers(batch)
        changes = self._others(batch, state)
        entries: dict[str, IndexEntry | None] = dict.fromkeys(batch.gone)
        changes |= {REGISTERS + path: None for path in batch.gone}
        for path, (stored, body) in registers.items():
            changes[REGISTERS + path], entries[path] = pack(REGISTERS + path, stored, body), entry_of(stored)
        digest = self._digest_after(changes, state.version)
        with_digest = changes | {DIGEST: pack(DIGEST, digest)}
        began_s = time.perf_counter()
        try:
            self._backend.log(with_digest)
            took_s = time.perf_counter() - began_s
            with self._lock:
                self._backend.apply(with_digest)
                self._note(batch, changes, entries)
        except DiskFull:
            raise
        except Exception as error:  # the digest of a later commit would be wrong if this one is on disk
            self._failure = error if isinstance(error, InternalError) else InternalError(f"a commit failed: {error!r}")
            raise self._failure from error
        self._state, self._digest = state, digest
        return took_s

    def open_view(self) -> KeyValueView:
        return KeyValueView(self._contents)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        return self._backend.checkpoint_in_s(log_bytes_max)

    def checkpoint(self) -> None:
        if self._failure is not None:
            raise self._failure
        self._backend.checkpoint()

    def free_space(self) -> None:
        with suppress(DiskFull):
            self.checkpoint()

    def compact(self) -> bool:
        self.free_space()
        return False

    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        return 0, True  # its indexes are in memory

    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        checksums = self._contents.checksums
        kinds: dict[str, type] = {NODE: NodeRecord} | {f"{FLOORS}{slot}": Register for slot in self._state.floors}
        try:
            for key in filter(checksums.__contains__, kinds):
                self._contents.get(key, kinds[key])
            if checksums:
                records.unpack(DIGEST, self._backend.get(DIGEST), Digest)
        except BadRecord:
            return False
        return True

    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        """Rewrite the node, floor and digest records from memory. No register is lost, so the result is empty."""
        self.commit(Batch(floors=self._state.floors, disk_generations=self._state.disk_generations))
        return []

    def close(self) -> None:
        try:
            if self._failure is None:
                self.free_space()
        finally:
            self.abandon()

    def abandon(self) -> None:
        self._backend.close()

    def _registers(self, batch: Batch) -> dict[str, tuple[RegisterRecord, bytes]]:
        """Return the record and the inline body of each register that a batch writes, by path."""
        written = {put.path: self._stored(put) for put in batch.puts}
        for path, ballot in batch.agreed:
            found = None if path in batch.gone else written.get(path) or self._fresh(path, ballot)
            if found is not None and deletion_of(found[0].register) and found[0].register.accepted == ballot:
                written[path] = msgspec.structs.replace(found[0], is_agreed=True), found[1]
        return written

    def _stored(self, put: Put) -> tuple[RegisterRecord, bytes]:
        register, head = put.register, put.register.head
        before = self._index.entries.get(put.path, LOST)
        is_agreed = before.is_agreed and (before.accepted, before.deletion) == (
            register.accepted,
            deletion_of(register),
        )
        is_unshipped = register.waits_for_origin
        if head is None or head.body is None:
            return RegisterRecord(put.slot, register, False, is_agreed, is_unshipped), b""
        unbodied = msgspec.structs.replace(register, head=without_body(head))
        return RegisterRecord(put.slot, unbodied, True, is_agreed, is_unshipped), head.body

    def _fresh(self, path: str, ballot: Ballot) -> tuple[RegisterRecord, bytes] | None:
        """Return the record and body of a deletion accepted at `ballot` that is not yet marked as agreed.

        The result is None if the path has no such deletion, or if its record is corrupt.
        """
        entry = self._index.entries.get(path, LOST)
        if entry.deletion and not entry.is_agreed and entry.accepted == ballot:
            with suppress(BadRecord):
                return self._contents.get(REGISTERS + path, RegisterRecord)
        return None

    def _others(self, batch: Batch, state: DiskState) -> dict[str, bytes | None]:
        """Return the changes that a batch makes to the event, floor and node records."""
        changes: dict[str, bytes | None] = {
            f"{EVENTS}{last}": None for last in self._contents.events if last <= batch.prune
        }

        def put(key: str, fields: object, rest: bytes = b"") -> None:
            changes[key] = pack(key, fields, rest)

        if batch.events:
            last = batch.events[-1][0]
            put(f"{EVENTS}{last}", last, b"".join(event + b"\n" for _, event in batch.events))
        for slot, floor in batch.floors.items():
            put(f"{FLOORS}{slot}", floor)
        if batch.numbers or (batch.disk_generations, batch.behind, batch.disks) != (None, None, None):
            put(NODE, NodeRecord(dict(state.numbers), dict(state.disk_generations), sorted(state.behind), state.disks))
        return changes

    def _digest_after(self, changes: Changes, version: int) -> Digest:
        keys, values = self._digest.keys, self._digest.values
        for key, value in changes.items():
            before = self._contents.checksums.get(key)
            if (before is None) != (value is None):
                keys ^= records.hash_of(key)
            values ^= (before or 0) ^ (0 if value is None else records.checksum_of(value))
        return Digest(VERSIONS[version].keyvalue_format, keys, values)

    def _note(self, batch: Batch, changes: Changes, entries: dict[str, IndexEntry | None]) -> None:
        """Apply a commit to the in-memory state."""
        contents = self._contents
        for key, value in changes.items():
            if value is None:
                contents.checksums.pop(key, None)
            else:
                contents.checksums[key] = records.checksum_of(value)
        for path, entry in entries.items():
            contents.index.change(path, entry)
        contents.events = [last for last in contents.events if last > batch.prune]
        contents.events += [number for number, _ in batch.events[-1:]]

    def _read_everything(self) -> None:
        """Build the indexes, and verify all records against the digest. Raises BadRecord on a mismatch."""
        keys = sorted(self._backend.all_keys())
        if not keys:
            return
        recorded, _ = records.unpack(DIGEST, self._backend.get(DIGEST), Digest)
        checksums, floors = self._contents.checksums, dict[int, Register]()
        hashes = values = 0
        for key in keys:
            if key != DIGEST:
                checksums[key] = self._read(key, floors)
                hashes, values = hashes ^ records.hash_of(key), values ^ checksums[key]
        if hashes != recorded.keys:
            raise BadRecord("a record is missing, or was added by hand")
        if values != recorded.values and all(checksums.values()):  # what a corrupt one added is unknown
            raise BadRecord("a record was replaced by an older one")
        self._contents.events.sort()
        version = min(number for number, formats in VERSIONS.items() if formats.keyvalue_format >= recorded.format)
        self._state = msgspec.structs.replace(self._state, floors=floors, version=version)
        self._digest = Digest(recorded.format, hashes, values)

    def _read(self, key: str, floors: dict[int, Register]) -> int:
        """Load one record into memory, and return its checksum.

        A corrupt register is indexed as lost, and the result is 0. Any other corrupt record raises BadRecord.
        """
        value = self._backend.get(key)
        try:
            if key.startswith(REGISTERS):
                self._index.change(key.removeprefix(REGISTERS), entry_of(records.unpack(key, value, RegisterRecord)[0]))
            elif key.startswith(FLOORS):
                floor, _ = records.unpack(key, value, Register)
                floors[int(key.removeprefix(FLOORS))] = floor
            elif key.startswith(EVENTS):
                self._contents.events.append(records.unpack(key, value, int)[0])
            else:
                node, _ = records.unpack(key, value, NodeRecord)
                self._state = DiskState(node.numbers, {}, node.disk_generations, frozenset(node.behind), node.disks)
        except BadRecord:
            if key.startswith(REGISTERS):
                self._index.change(key.removeprefix(REGISTERS), LOST)
            else:
                raise
            return 0
        return records.checksum_of(value or b"")

    def _damaged(self, error: BadRecord) -> Damaged:
        return Damaged(f"{self.place}: is damaged: {error}; {replacement(self.place.parent)}")
