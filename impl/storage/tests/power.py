"""A disk on real files that simulates a power cut, a kill or a failed fsync at a chosen write.

SQLite writes through a VFS that forwards every call and tracks unsynced writes. Parts are written through a `Disk` that
does the same. When the fault happens, the surviving contents are recorded, and later writes do not change them.
"""

import errno
import os
import random
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import apsw

from impl.base.environment import RealDisk

Trouble = Literal["power cut", "kill", "fsync fails"]
SECTOR_BYTES: Final = 512
"""The size of the unit that a disk writes atomically."""


class _Durable:
    """A file's synced content, and its later writes as (offset, bytes). None instead of bytes is a truncation."""

    def __init__(self, content: bytes) -> None:
        self.synced = bytearray(content)
        self.unsynced: list[tuple[int, bytes | None]] = []

    def sync(self) -> None:
        for offset, written in self.unsynced:
            _write(self.synced, offset, written)
        self.unsynced.clear()

    def left(self, rng: random.Random | None) -> bytes:
        """Return the content after a power cut, in which `rng` keeps, tears or drops each unsynced write.

        If `rng` is None, all writes are kept, as after a kill.
        """
        content = bytearray(self.synced)
        for offset, written in self.unsynced:
            fate = rng.random() if rng is not None else 1.0
            if fate < 0.5:
                continue
            if fate < 0.7 and rng is not None and written:
                written = written[: rng.choice((0, *range(-offset % SECTOR_BYTES, len(written), SECTOR_BYTES)))]
            _write(content, offset, written)
        return bytes(content)


def _write(content: bytearray, offset: int, written: bytes | None) -> None:
    if written is None:
        del content[offset:]
        return
    content.extend(bytes(max(0, offset - len(content))))
    content[offset : offset + len(written)] = written


class PoweredDisk(RealDisk):
    """A fault-injecting disk for one directory. It is SQLite's default VFS until it is closed."""

    def __init__(self, directory: Path) -> None:
        self.is_dead = False
        self._directory = directory
        self._files: dict[str, _Durable] = {}
        self._left: dict[str, bytes] = {}
        self._trouble: Trouble | None = None
        self._writes_left = 0
        self._rng = random.Random(0)
        self._lock = threading.Lock()
        self._usual = apsw.vfs_names()[0]
        self._vfs = _Vfs(self, f"powered-{directory.name}")
        apsw.set_default_vfs(f"powered-{directory.name}")

    def close(self) -> None:
        apsw.set_default_vfs(self._usual)
        self._vfs.unregister()

    # -- what a test does to it

    def inject(self, trouble: Trouble, after_writes: int, seed: int) -> None:
        """Schedule a fault after `after_writes` more writes and syncs. `seed` selects the writes that survive."""
        self._trouble, self._writes_left, self._rng = trouble, after_writes, random.Random(seed)

    @property
    def has_taken_effect(self) -> bool:
        return self._trouble is not None and self._writes_left < 0

    def start_again(self) -> None:
        """Reset the files to the contents that survived the fault, and clear the fault. No file may be open."""
        with self._lock:
            if not self.is_dead:
                self._die()
            for file in self._directory.rglob("*"):
                if file.is_file() and str(file) not in self._left:
                    file.unlink()
            self._files = {name: _Durable(content) for name, content in self._left.items()}
            for name, content in self._left.items():
                Path(name).parent.mkdir(parents=True, exist_ok=True)
                Path(name).write_bytes(content)
            self.is_dead, self._trouble = False, None

    # -- what SQLite and the parts' store do with it

    def opened(self, name: str) -> None:
        with self._lock:
            if name not in self._files:
                file = Path(name)
                self._files[name] = _Durable(file.read_bytes() if file.exists() else b"")

    def written(self, name: str, offset: int, written: bytes | None) -> None:
        with self._lock:
            self._count_down()
            if not self.is_dead:
                self._files[name].unsynced.append((offset, written))

    def synced(self, name: str) -> None:
        """Record a sync of a file, or raise `apsw.IOError` once an injected fsync failure has begun."""
        with self._lock:
            self._count_down()
            if self._trouble == "fsync fails" and self._writes_left < 0:
                raise apsw.IOError("fsync failed, as the test wants it")
            if not self.is_dead:
                self._files[name].sync()

    def deleted(self, name: str) -> None:
        with self._lock:
            if not self.is_dead:
                self._files.pop(name, None)

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        with self._lock:
            self._count_down()
            if self.is_dead:
                return
            kept = _Durable(b"")
            kept.unsynced.append((0, b"".join(chunks)))
            kept.sync()
            self._files[str(file)] = kept
        super().write_durably(file, chunks)

    def move(self, file: Path, to: Path) -> None:
        with self._lock:
            if kept := self._files.pop(str(file), None):
                self._files[str(to)] = kept
        super().move(file, to)

    def remove(self, file: Path) -> None:
        with self._lock:
            self._files.pop(str(file), None)
        super().remove(file)

    def corrupt(self, file: Path) -> None:
        """Flip a bit of a file."""
        content = bytearray(file.read_bytes())
        content[len(content) // 2] ^= 1
        file.write_bytes(content)
        self._files[str(file)] = _Durable(bytes(content))

    def _count_down(self) -> None:
        if self._trouble is None or self.is_dead:
            return
        self._writes_left -= 1
        if self._writes_left < 0 and self._trouble != "fsync fails":
            self._die()

    def _die(self) -> None:
        self.is_dead = True
        rng = None if self._trouble == "kill" else self._rng
        self._left = {name: file.left(rng) for name, file in self._files.items()}


class PoweredFiles(PoweredDisk):
    """A `PoweredDisk` that also injects faults at file removals and directory syncs.

    A power cut may undo a removal until the directory is synced. Whole files are written atomically, and their syncs
    can fail too.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._removed: dict[Path, _Durable] = {}

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        super().write_durably(file, chunks)
        self._removed.pop(file, None)
        self._sync()

    def keep_names(self, directory: Path) -> None:
        self._sync()
        self._removed = {file: kept for file, kept in self._removed.items() if file.parent != directory}

    def remove(self, file: Path) -> None:
        self._count_down()
        if str(file) in self._files:
            self._removed[file] = self._files[str(file)]
        super().remove(file)

    def start_again(self) -> None:
        super().start_again()
        self._removed = {}

    def _sync(self) -> None:
        self._count_down()
        if self._trouble == "fsync fails" and self.has_taken_effect:
            raise OSError(errno.EIO, "fsync failed, as the test wants it")

    def _die(self) -> None:
        if self._trouble != "kill":
            self._files |= {str(file): kept for file, kept in self._removed.items() if self._rng.random() < 0.5}
        super()._die()


class _Vfs(apsw.VFS):
    def __init__(self, disk: PoweredDisk, name: str) -> None:
        self._disk = disk
        super().__init__(name, "unix")

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        return _File(self._disk, name, flags)

    def xDelete(self, filename: str, syncdir: bool) -> None:
        self._disk.deleted(filename)
        super().xDelete(filename, syncdir)


class _File(apsw.VFSFile):
    def __init__(self, disk: PoweredDisk, name: str | apsw.URIFilename | None, flags: list[int]) -> None:
        super().__init__("unix", name, flags)
        self._disk = disk
        self._name = os.fspath(name if isinstance(name, str) else name.filename()) if name is not None else ""
        disk.opened(self._name)

    def xWrite(self, data: bytes, offset: int) -> None:
        self._disk.written(self._name, offset, bytes(data))
        super().xWrite(data, offset)

    def xTruncate(self, newsize: int) -> None:
        self._disk.written(self._name, newsize, None)
        super().xTruncate(newsize)

    def xSync(self, flags: int) -> None:
        self._disk.synced(self._name)
        super().xSync(flags)
