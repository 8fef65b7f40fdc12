"""Events of volumes, which `checker verify` replays against Volume.tla (spec/volume/manifest.toml).

The spec's sectors are a sample: the first sector of each of a volume's first blocks, with a checksum as its value. All
nodes write to one log, whose order is real time. So this is for clusters on one machine, and for the simulator.
"""

import zlib
from collections.abc import Callable
from typing import Final

import msgspec

SECTOR_BYTES: Final = 512
BLOCK_BYTES: Final = 4096
SAMPLED_BYTES: Final = 16 * BLOCK_BYTES
KEEP: Final = -1
"""In place of the value of a sector that a request does not touch."""


class Trace:
    """Passes each event as a line to `write`; does nothing if that is None."""

    def __init__(self, write: Callable[[bytes], object] | None, node: str = "", journal: str = "") -> None:
        self.is_on = write is not None
        self._write = write
        self._node = node
        self._journal = journal

    def of(self, journal: str) -> "Trace":
        """The trace of one journal, which is a behaviour of its own."""
        return Trace(self._write, self._node, journal)

    def emit(self, event: str, **fields: object) -> None:
        """Write an event."""
        if self._write is not None:
            line = {"event": event, "node": self._node, "journal": self._journal, **fields}
            self._write(msgspec.json.encode(line) + b"\n")

    def values(self, start: int, end: int, content: bytes = b"") -> list[int]:
        """The value of each sampled sector, if the range has this content; no content means zeros."""
        if not self.is_on:
            return []
        return [
            zlib.crc32(content[at - start : at - start + SECTOR_BYTES].rstrip(b"\0")) >> 1
            if start <= at < end
            else KEEP
            for at in range(0, SAMPLED_BYTES, BLOCK_BYTES)
        ]
