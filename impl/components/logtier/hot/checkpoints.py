"""The hot tier's checkpoints. Two files are written alternately, so a crash always leaves one checkpoint intact."""

import struct
from typing import Final

import msgspec
from awscrt.checksums import crc32c

from impl.components.logtier.hot.files import Corrupt, LogFiles

MAGIC: Final = b"AMBCKP01"
SLOTS: Final = ("checkpoint-0.ckpt", "checkpoint-1.ckpt")
_HEADER: Final = struct.Struct("<8sII")


class Active(msgspec.Struct, array_like=True):
    """An open transaction: the WAL positions of its first update, and of the next update to undo (0 if none)."""

    first: int
    undo_next: int


class WalCheckpoint(msgspec.Struct, frozen=True):
    """A fuzzy ARIES checkpoint, taken when the WAL ended at `lsn`. Pages may stay dirty, and transactions open.

    Attributes:
        dirty: The WAL position from which each dirty page must be redone, by page number.
        active: The open transactions, by id.
    """

    number: int
    lsn: int
    dirty: dict[int, int]
    active: dict[int, Active]
    page_bytes: int
    file_pages: int

    @property
    def needs(self) -> int:
        """The oldest WAL position (LSN) that a recovery from this checkpoint may read."""
        return min((self.lsn, *self.dirty.values(), *(each.first for each in self.active.values())))


def save(files: LogFiles, checkpoint: WalCheckpoint) -> None:
    """Write and sync a checkpoint, overwriting the older of the two checkpoint files."""
    name, encoded = SLOTS[checkpoint.number % 2], msgspec.msgpack.encode(checkpoint)
    files.write(name, 0, _HEADER.pack(MAGIC, len(encoded), crc32c(encoded)) + encoded)
    files.sync(name)
    files.sync_names()


def load(files: LogFiles) -> WalCheckpoint | None:
    """Return the newest intact checkpoint, or None if no checkpoint was ever completed.

    Raises Corrupt if both checkpoint files exist and neither is intact.
    """
    present = [name for name in files.names() if name in SLOTS]
    intact = [each for name in present if (each := _read(files, name)) is not None]
    if len(present) == len(SLOTS) and not intact:
        raise Corrupt(f"neither checkpoint is intact and of the format {MAGIC.decode()}")
    return max(intact, key=lambda each: each.number, default=None)


def _read(files: LogFiles, name: str) -> WalCheckpoint | None:
    stored = files.read(name, 0, files.size_bytes(name)).ljust(_HEADER.size, b"\0")
    magic, size_bytes, checksum = _HEADER.unpack_from(stored)
    encoded = stored[_HEADER.size : _HEADER.size + size_bytes]
    if magic != MAGIC or not encoded or checksum != crc32c(encoded):
        return None
    return msgspec.msgpack.decode(encoded, type=WalCheckpoint)
