"""A directory that behaves like a disk: applies file operations at once, and can undo the unsynced ones at a power cut.

What was there before is kept until a sync makes the new state durable. Syncs promise what POSIX does, and one thing
more, which all file systems do: the fsync of a new file also makes its name durable.

- A file's bytes and size become durable by an fsync of the file.
- The creation, change or removal of a name becomes durable by an fsync of its directory.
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
    """A new name."""

    name: Path


@dataclass
class _Renamed:
    """A renamed file or directory. `replaced` is where the file is kept that had the new name before."""

    old: Path
    name: Path
    replaced: Path | None


@dataclass
class _Removed:
    """A removed name. `kept` is where its file is kept."""

    name: Path
    kept: Path


_Change = _Made | _Renamed | _Removed


class BackingStore:
    """A directory as a disk. Thread-safe. Paths are absolute, below `root`.

    `removed_dir` is a directory on the same file system, for removed files that may come back.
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
        """The file's bytes are durable, and so is its name if it is new."""
        with self._lock:
            self._before.pop(os.fstat(handle).st_ino, None)
            new = {path, *path.parents}
            self._changes = [one for one in self._changes if not (isinstance(one, _Made) and one.name in new)]

    def spoil(self, pattern: str) -> Path | None:
        """Make the newest readable file below `root` that matches `pattern` unreadable, until another replaces it.

        The sticky bit marks such files: on files it has no other meaning. Returns the file, None if there is none.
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
        """A file or directory was created with this name."""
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
        """A removed directory does not come back: it was empty, so nothing is lost."""
        with self._lock:
            path.rmdir()
            self._changes = [one for one in self._changes if one.name != path]

    def sync_directory(self, path: Path) -> None:
        """The directory's names are durable."""
        with self._lock:
            durable = [one for one in self._changes if one.name.parent == path]
            self._changes = [one for one in self._changes if one.name.parent != path]
            self._let_go(durable)

    def write_back(self) -> None:
        """Everything so far is durable, as after the kernel's periodic write-back."""
        with self._lock:
            if self._is_held:
                return
            self._before.clear()
            durable, self._changes = self._changes, []
            self._let_go(durable)

    # -- power cuts

    def hold(self) -> None:
        """The power is about to be cut: suspend write-back until then."""
        self._is_held = True

    def cut(self) -> int:
        """Discard all unsynced changes. The disk must not be in use. Returns how many writes and names were lost."""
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
        """Delete the files that were replaced or removed: they cannot come back."""
        for one in durable:
            kept = one.replaced if isinstance(one, _Renamed) else one.kept if isinstance(one, _Removed) else None
            if kept is not None:
                with suppress(FileNotFoundError):
                    self._before.pop(kept.stat().st_ino, None)
                    kept.unlink()

    def _remember(self, handle: int) -> _Before | None:
        """The file's state at its last sync, recorded at the first change after it. None if it needs no durability."""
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
