"""Checkpoints, in two slots that are written in turn: a crash can tear only the one that is not needed."""

import struct
from typing import Final

import msgspec
from awscrt.checksums import crc32c

from impl.components.logtier.hot.files import Corrupt, LogFiles

MAGIC: Final = b"AMBCKP01"
SLOTS: Final = ("checkpoint-0.ckpt", "checkpoint-1.ckpt")
_HEADER: Final = struct.Struct("<8sII")


class Active(msgspec.Struct, array_like=True):
    """A transaction that has not ended: the LSN of its first update, and of the next one to undo (0: none)."""

    first: int
    undo_next: int


class Checkpoint(msgspec.Struct, frozen=True):
    """The tables of ARIES when the WAL ended at `lsn`. It is fuzzy: pages stay dirty, and transactions stay open."""

    number: int
    lsn: int
    dirty: dict[int, int]
    active: dict[int, Active]
    page_bytes: int
    file_pages: int

    @property
    def needs(self) -> int:
        """The oldest LSN that a recovery from here may read."""
        return min((self.lsn, *self.dirty.values(), *(each.first for each in self.active.values())))


def save(files: LogFiles, checkpoint: Checkpoint) -> None:
    """Write a checkpoint durably, over the one before the last."""
    name, encoded = SLOTS[checkpoint.number % 2], msgspec.msgpack.encode(checkpoint)
    files.write(name, 0, _HEADER.pack(MAGIC, len(encoded), crc32c(encoded)) + encoded)
    files.sync(name)
    files.sync_names()


def load(files: LogFiles) -> Checkpoint | None:
    """The newest intact checkpoint; None if the first was never completed. Raises Corrupt."""
    present = [name for name in files.names() if name in SLOTS]
    intact = [each for name in present if (each := _read(files, name)) is not None]
    if len(present) == len(SLOTS) and not intact:
        raise Corrupt(f"neither checkpoint is intact and of the format {MAGIC.decode()}")
    return max(intact, key=lambda each: each.number, default=None)


def _read(files: LogFiles, name: str) -> Checkpoint | None:
    stored = files.read(name, 0, files.size_bytes(name)).ljust(_HEADER.size, b"\0")
    magic, size_bytes, checksum = _HEADER.unpack_from(stored)
    encoded = stored[_HEADER.size : _HEADER.size + size_bytes]
    if magic != MAGIC or not encoded or checksum != crc32c(encoded):
        return None
    return msgspec.msgpack.decode(encoded, type=Checkpoint)
