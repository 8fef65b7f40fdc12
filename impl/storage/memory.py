"""The engine `memory`, which keeps registers and bodies only in memory, within a budget (docs/internals/storage.md).

Each start finds an empty store, so the node behaves as if it had lost its disk (impl/node/startup/bootstrap.py), and
does not vote until it has caught up. The data directory holds only the number of the last start, so that no two starts
share a number.
"""

import errno
import os
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, Final

from impl.base.environment import Disk
from impl.base.errors import ConfigError, DiskFull
from impl.storage.engine import INCARNATION, Batch
from impl.storage.keyvalue.backend import Changes
from impl.storage.keyvalue.engine import KeyValueEngine

ENTRY_BYTES: Final = 500
"""The estimated size of a record or a file excluding its key and value: Python's objects, and the indexes."""


class MemoryQuota:
    """A thread-safe budget for the bytes that a node stores in memory.

    The class implements `reserve.Space`, so part of the budget can be reserved to make sure that deletes fit.
    """

    def __init__(self, total_bytes: int) -> None:
        self._total_bytes = total_bytes
        self._used_bytes = 0
        self._reserved_bytes = 0
        self._lock = threading.RLock()

    def take(self, size_bytes: int) -> bool:
        """Charge `size_bytes` to the budget, and return whether they fit. Nothing is charged if they do not.

        A negative size releases bytes.
        """
        with self._lock:
            fits = size_bytes <= self.free_bytes()
            self._used_bytes += size_bytes if fits else 0
            return fits

    def total_bytes(self) -> int:
        return self._total_bytes

    def free_bytes(self) -> int:
        return self._total_bytes - self._used_bytes

    def file_system(self) -> str:
        return "memory"

    def grow(self, size_bytes: int) -> bool:
        return self._reserve(max(size_bytes, self._reserved_bytes))

    def shrink(self, size_bytes: int) -> None:
        self._reserve(min(size_bytes, self._reserved_bytes))

    def _reserve(self, size_bytes: int) -> bool:
        with self._lock:
            fits = self.take(size_bytes - self._reserved_bytes)
            self._reserved_bytes = size_bytes if fits else self._reserved_bytes
            return fits


class Dictionary:
    """A non-durable `KeyValueBackend` that keeps its values in a dict, and charges them to a memory budget."""

    def __init__(self, place: Path, budget: MemoryQuota) -> None:
        self.place = place
        self._budget = budget
        self._values: dict[str, bytes] = {}

    def all_keys(self) -> list[str]:
        return list(self._values)

    def get(self, key: str) -> bytes | None:
        return self._values.get(key)

    def log(self, changes: Changes) -> None:
        more_bytes = sum(_cost(key, value) - _cost(key, self._values.get(key)) for key, value in changes.items())
        if not self._budget.take(more_bytes):
            raise DiskFull("storage.memory_bytes_max is used up; nothing was written here")

    def apply(self, changes: Changes) -> None:
        for key, value in changes.items():
            if value is None:
                self._values.pop(key, None)
            else:
                self._values[key] = value

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        return None

    def checkpoint(self) -> None:
        return None

    def close(self) -> None:
        return None


class MemoryEngine(KeyValueEngine):
    """A storage engine that starts empty and keeps all registers in memory.

    Only the incarnation, the number of the node's last start, is stored durably, in `file` on `disk`.

    Raises:
        ConfigError: The file exists, but cannot be read or does not contain a number.
    """

    def __init__(self, file: Path, disk: Disk, budget: MemoryQuota) -> None:
        super().__init__(Dictionary(file, budget))
        self._disk = disk
        try:
            super().commit(Batch(numbers={INCARNATION: int(disk.read(file))}))
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            raise ConfigError(f"{file}: does not hold the number of the last start: {error}; remove it") from None

    def commit(self, batch: Batch) -> float:
        if (incarnation := batch.numbers.get(INCARNATION)) is not None:
            try:
                self._disk.write_durably(self.place, [b"%d\n" % incarnation])
            except OSError as error:
                raise ConfigError(f"{self.place}: cannot be written: {error.strerror}; check disks[].path") from None
        return super().commit(batch)


class MemoryDisk:
    """A non-durable `environment.Disk` that keeps part files in memory, and fails with ENOSPC beyond its budget."""

    vfs: str | None = None
    log_pages_max: int | None = None

    def __init__(self, budget: MemoryQuota) -> None:
        self._budget = budget
        self._directories: dict[Path, dict[str, bytes]] = {}
        self._lock = threading.RLock()

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        content = b"".join(chunks)
        with self._lock:
            files = self._directories.setdefault(file.parent, {})
            if not self._budget.take(_cost("", content) - _cost("", files.get(file.name))):
                raise _error(errno.ENOSPC, file)
            files[file.name] = content

    def write(self, file: Path, content: bytes) -> None:
        self.write_durably(file, [content])

    def keep_names(self, directory: Path) -> None:
        return None

    def read(self, file: Path, span: range | None = None) -> bytes:
        content = self._get(file)
        if content is None:
            raise _error(errno.ENOENT, file)
        return content if span is None else content[span.start : span.stop]

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        return [self.read(file, span) for span in spans]

    def size_bytes(self, file: Path) -> int | None:
        content = self._get(file)
        return None if content is None else len(content)

    def move(self, file: Path, to: Path) -> None:
        with self._lock:
            content = self.read(file)
            files = self._directories.setdefault(to.parent, {})
            self._budget.take(-_cost("", files.get(to.name)))
            del self._directories[file.parent][file.name]
            files[to.name] = content

    def names(self, directory: Path) -> list[str]:
        with self._lock:
            return sorted(self._directories.get(directory, ()))

    def names_below(self, directory: Path) -> list[str]:
        with self._lock:
            below = [each for each in self._directories if each.is_relative_to(directory)]
            return sorted(str(each.relative_to(directory) / name) for each in below for name in self.names(each))

    def is_directory(self, directory: Path) -> bool:
        return True

    def remove_all(self, path: Path) -> None:
        with self._lock:
            for file in [path] if self._get(path) is not None else [path / name for name in self.names_below(path)]:
                self.remove(file)

    def remove_if_empty(self, directory: Path) -> bool:
        return not self.names_below(directory)

    def remove(self, file: Path) -> None:
        with self._lock:
            self._budget.take(-_cost("", self.read(file)))
            del self._directories[file.parent][file.name]

    def open_to_append(self, file: Path) -> BinaryIO:
        raise _error(errno.ENOTSUP, file)

    def _get(self, file: Path) -> bytes | None:
        return self._directories.get(file.parent, {}).get(file.name)


def _cost(key: str, value: bytes | None) -> int:
    return 0 if value is None else ENTRY_BYTES + len(key) + len(value)


def _error(number: int, file: Path) -> OSError:
    return OSError(number, os.strerror(number), str(file))
