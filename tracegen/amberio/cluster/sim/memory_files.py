"""Files in memory for the hot tier, which record every change as `recorder.py` does below a real file system."""

import errno
import itertools
import os
import random
from collections.abc import Mapping

from tracegen.amberio.cluster.sim.crash_states import SECTOR_BYTES, DiskImage
from tracegen.amberio.cluster.sim.recorder import (
    ROOT,
    Acknowledgement,
    Change,
    Create,
    DiskOperation,
    Remove,
    Sync,
    Truncate,
    Write,
)


class MemoryFiles:
    """An implementation of the log tier's `LogFiles` in memory, which records each change for crash tests.

    The initial `contents`, by file name, count as durable.

    Attributes:
        operations: The recorded changes and syncs. Each call is followed by an `Acknowledgement`, so that
            `crash_states.crashes` tries a crash after every call.
        is_full: Whether the disk is full. A write then stores half of its bytes and raises OSError.
    """

    def __init__(self, contents: Mapping[str, bytes] = {}) -> None:
        self.responses = 0
        self.is_full = False
        self.operations: list[DiskOperation] = []
        self._numbers: dict[str, int] = {}
        self._new_numbers = itertools.count(ROOT + 1)
        self._contents: dict[str, bytearray] = {}
        for name, content in contents.items():
            self.write(name, 0, content)
        self.operations = [
            *(each for each in self.operations if not isinstance(each, Acknowledgement)),
            Acknowledgement(0),
        ]
        self._finalized = len(self.operations)

    @classmethod
    def of(cls, image: DiskImage) -> "MemoryFiles":
        return cls({name: content or b"" for name, content in image.contents()})

    def names(self) -> list[str]:
        return sorted(self._contents)

    def size_bytes(self, name: str) -> int:
        return len(self._existing(name))

    def read(self, name: str, offset: int, size_bytes: int) -> bytes:
        return bytes(self._contents.get(name, b"")[offset : offset + size_bytes])

    def write(self, name: str, offset: int, content: bytes) -> None:
        if name not in self._contents:
            self._numbers[name], self._contents[name] = next(self._new_numbers), bytearray()
            self._record(Create(self._numbers[name], ROOT, name))
        content = content[: len(content) // 2] if self.is_full else content
        stored = self._contents[name]
        stored.extend(bytes(max(offset - len(stored), 0)))
        stored[offset : offset + len(content)] = content
        half = len(content) // 2 if len(content) < 2 * SECTOR_BYTES else 0  # `crash_states.py` tears only larger ones
        if half:
            self.operations.append(Write(self._numbers[name], offset, content[:half]))
        self._record(Write(self._numbers[name], offset + half, content[half:]))
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def truncate(self, name: str, size_bytes: int) -> None:
        del self._existing(name)[size_bytes:]
        self._record(Truncate(self._numbers[name], size_bytes))

    def sync(self, name: str) -> None:
        self._existing(name)
        self._record(Sync(self._numbers[name]))

    def sync_names(self) -> None:
        self._record(Sync(ROOT))

    def remove(self, name: str) -> None:
        self._existing(name)
        del self._contents[name]
        self._record(Remove(ROOT, name))

    def close(self) -> None:
        return None

    def acknowledge(self, count: int) -> None:
        """Record that the workload's first `count` steps are acknowledged, and must survive any later crash."""
        self.responses = count
        self.operations.append(Acknowledgement(count))

    def after_power_cut(self, rng: random.Random) -> "MemoryFiles":
        """Return new files as a power cut might leave these: with all synced changes and a random part of the rest.

        Unsynced writes may also be torn.
        """
        changes = [
            (at, each) for at, each in enumerate(self.operations) if not isinstance(each, Sync | Acknowledgement)
        ]
        synced = {each.number: at for at, each in enumerate(self.operations) if isinstance(each, Sync)}
        left: list[Change] = []
        for at, change in changes:
            owner = change.number if isinstance(change, Write | Truncate) else ROOT
            if at < max(self._finalized, synced.get(owner, 0)) or rng.random() < 0.5:
                left.append(change)
            elif isinstance(change, Write) and rng.random() < 0.5:
                left.append(Write(change.number, change.offset, change.content[: len(change.content) // 2]))
        return MemoryFiles.of(DiskImage().apply(left))

    def flip_bit(self, rng: random.Random) -> bool:
        """Flip a random bit in a random file, and return True. Return False if no file has any content."""
        contents = [self._contents[name] for name in self.names() if self._contents[name]]
        if contents:
            content = rng.choice(contents)
            content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        return bool(contents)

    def _existing(self, name: str) -> bytearray:
        if name not in self._contents:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        return self._contents[name]

    def _record(self, operation: DiskOperation) -> None:
        self.operations += (operation, Acknowledgement(self.responses))
