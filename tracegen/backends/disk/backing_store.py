"""A directory that applies file operations at once, and can undo the unsynced ones to simulate a power cut.

The previous state is kept until a sync makes the new state durable. Syncs give the guarantees of POSIX:

- A file's bytes and size become durable by an fsync of the file.
- The creation, change or removal of a name becomes durable by an fsync of its directory.

In addition, the fsync of a new file also makes its name durable, as it does on real file systems.
"""

import os
import shutil
import stat
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

NOT_FOR_DISKS: Final = "-shm"
"""The suffix of SQLite's shared-memory files, which it creates again after a crash: they need no durability."""


@dataclass
class _Before:
    """The state of a file at its last sync: its size, and the data that has been overwritten since."""

    size_bytes: int
    written: list[tuple[int, bytes]] = field(default_factory=list)
    writes: int = 0


@dataclass
class _Made:
    """The unsynced creation of a file, link or directory."""

    name: Path


@dataclass
class _Renamed:
    """An unsynced rename from `old` to `name`. If it replaced a file, that file is preserved at `replaced`."""

    old: Path
    name: Path
    replaced: Path | None


@dataclass
class _Removed:
    """The unsynced removal of the file `name`, which is preserved at `kept`."""

    name: Path
    kept: Path


_Change = _Made | _Renamed | _Removed


class BackingStore:
    """A directory that records unsynced changes to its files, so that a simulated power cut can undo them.

    The methods are thread-safe. Their paths are absolute and lie below `root`, and their handles are file descriptors.
    `removed_dir` must be on the same file system. It holds removed files until their removal is durable.
    """

    def __init__(self, root: Path, removed_dir: Path) -> None:
        self.root = root
        self._removed_dir = removed_dir
        self._before: dict[int, _Before] = {}
        self._changes: list[_Change] = []
        self._kept = 0
        self._is_held = False
        self._lock = threading.RLock()
        removed_dir.mkdir(parents=True, exist_ok=True)

    # -- files

    def write(self, handle: int, content: bytes, offset: int) -> int:
        with self._lock:
            before = self._remember(handle)
            if before is not None:
                end = min(offset + len(content), before.size_bytes)
                if end > offset:
                    before.written.append((offset, os.pread(handle, end - offset, offset)))
                before.writes += 1
            return os.pwrite(handle, content, offset)

    def truncate(self, handle: int, size_bytes: int) -> None:
        with self._lock:
            before = self._remember(handle)
            if before is not None:
                if size_bytes < before.size_bytes:
                    lost = os.pread(handle, before.size_bytes - size_bytes, size_bytes)
                    before.written.append((size_bytes, lost))
                before.writes += 1
            os.ftruncate(handle, size_bytes)

    def sync(self, handle: int, path: Path) -> None:
        """Mark a file's contents as durable, together with the creation of the file and of its parent directories."""
        with self._lock:
            self._before.pop(os.fstat(handle).st_ino, None)
            new = {path, *path.parents}
            self._changes = [one for one in self._changes if not (isinstance(one, _Made) and one.name in new)]

    def spoil(self, pattern: str) -> Path | None:
        """Simulate a bad sector: make the newest readable file that matches a glob pattern unreadable.

        The file stays unreadable until it is replaced. It is marked with the sticky bit, which has no other meaning on
        files.

        Returns:
            The file's path, or None if no readable file matches.
        """
        with self._lock:
            found = [(file.stat(), file) for file in self.root.rglob(pattern)]
            readable = [(about.st_mtime_ns, file) for about, file in found if not about.st_mode & stat.S_ISVTX]
            if not readable:
                return None
            _, newest = max(readable)
            newest.chmod(newest.stat().st_mode | stat.S_ISVTX)
            return newest

    # -- names

    def made(self, path: Path) -> None:
        """Record that the caller has created a file or directory, so that a power cut before a sync removes it."""
        with self._lock:
            self._changes.append(_Made(path))

    def rename(self, old: Path, new: Path) -> None:
        with self._lock:
            replaced = self._preserve(new) if new.exists() and not new.is_dir() else None
            old.rename(new)
            self._changes.append(_Renamed(old, new, replaced))

    def unlink(self, path: Path) -> None:
        with self._lock:
            os.lstat(path)  # raises the error that unlink would
            self._changes.append(_Removed(path, self._preserve(path)))

    def rmdir(self, path: Path) -> None:
        """Remove an empty directory. A power cut does not undo this, because no data is lost with the directory."""
        with self._lock:
            path.rmdir()
            self._changes = [one for one in self._changes if one.name != path]

    def sync_directory(self, path: Path) -> None:
        """Mark all creations, renames and removals of names in a directory as durable."""
        with self._lock:
            durable = [one for one in self._changes if one.name.parent == path]
            self._changes = [one for one in self._changes if one.name.parent != path]
            self._let_go(durable)

    def write_back(self) -> None:
        """Mark all changes as durable, like the kernel's periodic write-back, unless `hold` has suspended this."""
        with self._lock:
            if self._is_held:
                return
            self._before.clear()
            durable, self._changes = self._changes, []
            self._let_go(durable)

    # -- power cuts

    def hold(self) -> None:
        """Suspend `write_back` until the next power cut, so that only explicit syncs make changes durable."""
        self._is_held = True

    def cut(self) -> int:
        """Simulate a power cut by undoing all unsynced changes. The disk must not be in use.

        Returns:
            The number of writes, truncations, creations, renames and removals that were undone.
        """
        with self._lock:
            lost = sum(before.writes for before in self._before.values()) + len(self._changes)
            for change in reversed(self._changes):
                self._undo(change)
            self._changes.clear()
            for file in (each for each in self.root.rglob("*") if each.is_file()):
                before = self._before.get(file.stat().st_ino)
                if before is not None:
                    _restore(file, before)
            self._before.clear()
            self._is_held = False
            return lost

    def _undo(self, change: _Change) -> None:
        match change:
            case _Made(name):
                if name.is_dir():
                    shutil.rmtree(name)
                else:
                    name.unlink(missing_ok=True)
            case _Renamed(old, name, replaced):
                old.parent.mkdir(parents=True, exist_ok=True)
                name.rename(old)
                if replaced is not None:
                    replaced.rename(name)
            case _Removed(name, kept):
                name.parent.mkdir(parents=True, exist_ok=True)
                kept.rename(name)

    def _let_go(self, durable: list[_Change]) -> None:
        """Delete the preserved copies of the files that these changes, now durable, have replaced or removed."""
        for one in durable:
            kept = one.replaced if isinstance(one, _Renamed) else one.kept if isinstance(one, _Removed) else None
            if kept is not None:
                with suppress(FileNotFoundError):
                    self._before.pop(kept.stat().st_ino, None)
                    kept.unlink()

    def _remember(self, handle: int) -> _Before | None:
        """Return a file's undo record, which is created at the first change after a sync.

        The result is None for SQLite's shared-memory files, which need no durability.
        """
        about = os.fstat(handle)
        if about.st_ino not in self._before:
            if str(Path(f"/proc/self/fd/{handle}").readlink()).endswith(NOT_FOR_DISKS):
                return None
            self._before[about.st_ino] = _Before(about.st_size)
        return self._before[about.st_ino]

    def _preserve(self, path: Path) -> Path:
        self._kept += 1
        kept = self._removed_dir / str(self._kept)
        path.rename(kept)
        return kept


def _restore(file: Path, before: _Before) -> None:
    with file.open("r+b") as opened:
        for offset, content in reversed(before.written):
            opened.seek(offset)
            opened.write(content)
        opened.truncate(before.size_bytes)
