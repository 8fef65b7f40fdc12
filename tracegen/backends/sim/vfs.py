"""A simulated disk: in-memory files that track unsynced writes, for parts and, as an APSW VFS, for SQLite.

After a power cut, each write since the last sync may be present, lost or torn. A killed process loses nothing that it
wrote. The harness switches on faults: no space, errors, bit rot, slowness.
"""

import errno
import hashlib
import random
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final

import apsw

from impl.base.errors import ChecksumMismatch
from impl.bodies import shard
from tracegen.backends.sim.file import SECTOR_BYTES, SimFile

TRACE_BUFFER_BYTES: Final = 1 << 20
ONLY_SYNCS_SHARE: Final = 0.5
"""How often only the syncs of a failing disk fail, and reads and writes succeed."""
SEEN_SHARE: Final = 0.5
"""How often data that a failed sync has lost can still be read, as on Linux."""
LOG_PAGES: Final = (20, 200, 8000)
"""The log size in pages at which SQLite runs a checkpoint. Most runs would not reach its default."""
_OF_BODIES: Final = re.compile("/parts/|/shards/")


def is_intact(name: str, content: bytes) -> bool:
    """Does a part's or a shard's file have the content that its name states?"""
    if not shard.NAME.fullmatch(name):
        return hashlib.sha256(content).hexdigest() == name
    try:
        shard.parse(name, content)
    except ChecksumMismatch:
        return False
    return True


class SimDisk:
    """The disk of one node, which outlives its incarnations. Implements `Disk` of `impl/base/environment.py`."""

    def __init__(self, name: str, draw: random.Random) -> None:
        self.vfs: str | None = f"sim-{name}"
        self.free_bytes: int | None = None
        self.reuses_space = False
        """Is space free again once its data is removed or overwritten? Not on a file system that keeps snapshots."""
        self._is_failing = False
        self._is_readable = True
        self.refusals = self.failed_syncs = 0
        self.is_replaced = False
        self.session = 0
        self.delay_s = self.jitter_s = 0.0
        self.delays_only_syncs = False
        self._syncs_took_s = 0.0
        self.slowed = 0
        self.flipped: set[str] = set()
        self.removed: set[str] = set()
        self.on_remove: Callable[[str], None] = lambda file: None
        self._writes_left: int | None = None
        self._others: Sequence[SimDisk] = ()
        self._is_over = False  # the session has ended, and no other has begun
        self.log_pages_max: int | None = draw.choice(LOG_PAGES)
        self._draw = draw
        self._appended: BinaryIO | None = None
        self._files: dict[str, SimFile] = {}
        self._copied: dict[str, bytes] = {}
        self._vfs = _Vfs(self, f"sim-{name}")

    def close(self) -> None:
        self._vfs.unregister()

    def at(self, directory: Path) -> "SimDisk":
        """The disk of a data directory: always this one."""
        return self

    # -- for the harness

    @property
    def is_failing(self) -> bool:
        """Does the disk fail: either all calls, or only syncs?"""
        return self._is_failing

    @is_failing.setter
    def is_failing(self, is_failing: bool) -> None:
        self._is_failing = is_failing
        self._is_readable = not is_failing or self._draw.random() < ONLY_SYNCS_SHARE

    @property
    def is_readable(self) -> bool:
        """Do reads and writes still succeed?"""
        return self._is_readable

    def unplug(self) -> None:
        """All calls fail, until `is_failing` is reset."""
        self._is_failing, self._is_readable = True, False

    def leave_free_space(self, free_bytes: int | None) -> None:
        """Leave this much free space; None means unlimited."""
        self.free_bytes = free_bytes

    def refused(self) -> int:
        """The number of calls that have failed so far."""
        return self.refusals

    def cut_power(self) -> int:
        """Unsynced data is lost or torn, and open files become useless.

        Returns the number of unsynced writes.
        """
        self.let_go()
        unsynced = sum(len(file.undo) for file in self._files.values())
        for file in self._files.values():
            file.lose(self._draw)
        return unsynced

    def empty(self) -> int:
        """Replace the disk by an empty one. Returns the number of files lost."""
        self.let_go()
        lost = len(self._files)
        self._files.clear()
        self.is_replaced = True
        return lost

    def copy(self) -> None:
        """Copy the files as programs read them now."""
        self._copied = dict(self.files())

    def put_back(self) -> int:
        """Restore the disk from the copy. Returns how many files differed."""
        self.let_go()
        before = dict(self.files())
        self._files.clear()
        for name, content in self._copied.items():
            self.open(name).content[:] = content
        self.is_replaced = True
        return sum(before.get(name) != self._copied.get(name) for name in before.keys() | self._copied.keys())

    def let_go(self) -> None:
        """The process that had files open is gone; its writes remain."""
        self.session += 1
        self._writes_left, self._is_over = None, False

    def break_off_after(self, writes: int, others: "Sequence[SimDisk]" = ()) -> None:
        """The process that has files open is being killed: only this many of its writes still take effect.

        The first write that is lost is the end of the process, so it writes nothing more to the `others` either.
        """
        self._writes_left, self._others = writes, others

    def flip_bit(self) -> str | None:
        """Flip a bit in the newest intact part. Returns its digest, or None if there is none."""
        name = next((name for name in self._newest_parts() if name.rpartition("/")[2] not in self.flipped), None)
        if name is None:
            return None
        content = self._files[name].content
        content[self._draw.randrange(len(content))] ^= 1 << self._draw.randrange(8)
        digest = name.rpartition("/")[2]
        self.flipped.add(digest)
        return digest

    def corrupt_page(self, file: Path, page: range) -> None:
        """Give a page of a database, by its place in the file, a wrong checksum until it is written again."""
        self._files[str(file)].corrupt = page

    def make_unreadable(self) -> bool:
        """Make the newest readable part unreadable, until it is written again. False if there is none."""
        name = next((name for name in self._newest_parts() if not self._files[name].is_unreadable), None)
        if name is not None:
            self._files[name].is_unreadable = True
        return name is not None

    @property
    def unreadable(self) -> set[str]:
        """The digests of the parts that cannot be read."""
        return {name.rpartition("/")[2] for name in self._newest_parts() if self._files[name].is_unreadable}

    def _newest_parts(self) -> Iterator[str]:
        return (name for name in reversed(self._files) if _OF_BODIES.search(name) and len(self._files[name].content))

    def files(self, within: str = "") -> Iterator[tuple[str, bytes]]:
        """The files with `within` in their names, and their content as a program would read it now."""
        return ((name, bytes(file.content)) for name, file in self._files.items() if within in name)

    def is_corrupt(self, digest: str) -> bool:
        """Does the content of this part no longer match its name?"""
        kept = (file.content for name, file in self._files.items() if name.endswith(f"/{digest}"))
        return any(not is_intact(digest, bytes(content)) for content in kept)

    def is_durable(self, digest: str) -> bool:
        """Would a file of this name survive a power cut as it was written? Also true if the node has removed it."""
        return any(name.endswith(f"/{digest}") for name in self.durable_files(digest))

    def durable_files(self, within: str) -> list[str]:
        """Return the paths that contain `within`, of the files that are synced or that the node has removed."""
        synced = (name for name, file in self._files.items() if within in name and not file.undo)
        return sorted({*synced, *(name for name in self.removed if within in name)})

    def has_part(self, digest: str) -> bool:
        """Is there a file of this name, or was there one until a bit of it was flipped?"""
        return digest in self.flipped or any(name.endswith(f"/{digest}") for name in self._files)

    def next_delay_s(self) -> float:
        """The extra time that the next operation takes on a slow disk, apart from its syncs."""
        return 0.0 if self.delays_only_syncs else self._delay_s()

    def syncs_took_s(self) -> float:
        """The extra time of the syncs since the last call, on a disk that is slow only in these."""
        took_s, self._syncs_took_s = self._syncs_took_s, 0.0
        return took_s

    def _delay_s(self) -> float:
        if not self.delay_s:
            return 0.0
        self.slowed += 1
        return self.delay_s + self._draw.uniform(0, self.jitter_s)

    def synced(self) -> None:
        """A sync has succeeded."""
        if self.delays_only_syncs:
            self._syncs_took_s += self._delay_s()

    # -- for the node

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        self._require_space(sum(map(len, chunks)))
        if self.is_broken_off():
            return
        self.release_space(len(self._files.get(str(file), SimFile()).content))
        made = SimFile()
        made.write(b"".join(chunks), 0)
        made.sync()
        self.synced()
        self._files[str(file)] = made

    def write(self, file: Path, content: bytes) -> None:
        self._require_space(len(content))
        if not self.is_broken_off():
            self.drop(str(file))
            self.open(str(file)).write(content, 0)

    def keep_names(self, directory: Path) -> None:
        if self._is_failing:  # otherwise nothing to do: names are never lost here
            self._refuse()

    def read(self, file: Path, span: range | None = None) -> bytes:
        self._check()
        found = self._files.get(str(file))
        if found is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(file))
        if found.is_unreadable:
            self._refuse()
        return bytes(found.content if span is None else found.content[span.start : span.stop])

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        return [self.read(file, span) for span in spans]

    def size_bytes(self, file: Path) -> int | None:
        self._check()
        found = self._files.get(str(file))
        return None if found is None else len(found.content)

    def move(self, file: Path, to: Path) -> None:
        self._check()
        names = [str(file)] if str(file) in self._files else [f"{file}/{name}" for name in self.names(file)]
        if not names:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(file))
        for name in names:
            self._files[f"{to}{name.removeprefix(str(file))}"] = self._files.pop(name)

    def names(self, directory: Path) -> list[str]:
        self._check()
        start = f"{directory}/"
        return sorted(name[len(start) :] for name in self._files if name.startswith(start))

    def names_below(self, directory: Path) -> list[str]:
        return self.names(directory)  # there are no directories here, only names with slashes

    def is_directory(self, directory: Path) -> bool:
        return self._is_readable

    def remove_all(self, path: Path) -> None:
        for name in [str(path), *(f"{path}/{name}" for name in self.names(path))]:
            if name in self._files and not self.is_broken_off():
                self.drop(name)

    def remove_if_empty(self, directory: Path) -> bool:
        return not self.names(directory)

    def remove(self, file: Path) -> None:
        self._check()
        if str(file) not in self._files:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(file))
        if not self.is_broken_off():
            self.drop(str(file))
            self.removed.add(str(file))
            self.on_remove(str(file))

    def _check(self) -> None:
        if not self._is_readable:
            self._refuse()

    def _refuse(self) -> None:
        self.refusals += 1
        raise OSError(errno.EIO, "the simulated disk fails")

    def _require_space(self, size_bytes: int) -> None:
        if self._is_failing:
            self._refuse()
        if not self.allocate_space(size_bytes):
            raise OSError(errno.ENOSPC, "the simulated disk is full")

    def allocate_space(self, size_bytes: int) -> bool:
        """Use up this much free space. Returns False if there is not enough."""
        if self.free_bytes is None or size_bytes <= 0:
            return True
        if size_bytes > self.free_bytes:
            self.refusals += 1
            return False
        self.free_bytes -= size_bytes
        return True

    def release_space(self, size_bytes: int) -> None:
        """Release this much space."""
        if self.reuses_space and self.free_bytes is not None:
            self.free_bytes += max(size_bytes, 0)

    @property
    def is_troubled(self) -> bool:
        """Could a write fail or be lost?"""
        return self.is_failing or self._writes_left is not None or self._is_over

    def is_broken_off(self) -> bool:
        """Called before each write: is the writing process being killed, so that this write is lost?"""
        if self._is_over or self._writes_left is None:
            return self._is_over
        if self._writes_left == 0:
            self.session += 1
            for other in self._others:
                other.break_off_after(0)
            self._writes_left, self._is_over = None, True
            return True
        self._writes_left -= 1
        return False

    def open_to_append(self, file: Path) -> BinaryIO:
        """Opens a real file, for the checker. A kill loses nothing that was written, so buffering does no harm."""
        self._appended = file.open("ab", buffering=TRACE_BUFFER_BYTES)
        return self._appended

    def flush_trace(self) -> None:
        """Write the buffered trace to its file."""
        if self._appended is not None and not self._appended.closed:
            self._appended.flush()

    # -- for SQLite

    def fail_to_sync(self, file: SimFile) -> None:
        """The unsynced data of a file is lost or torn: at once, or readable until the power fails."""
        self.failed_syncs += 1
        if self._draw.random() < SEEN_SHARE:
            file.fail_to_sync(self._draw)
        else:
            file.lose(self._draw)

    @property
    def next_session(self) -> int:
        """The session for a file that is opened now; -1 if the process is being killed."""
        return -1 if self._is_over else self.session

    def open(self, name: str) -> SimFile:
        return self._files.setdefault(name, SimFile())

    def exists(self, name: str) -> bool:
        return name in self._files

    def delete(self, name: str) -> None:
        if not self._is_over:
            self.drop(name)

    def drop(self, name: str) -> None:
        """A file is gone, if there was one."""
        self.release_space(len(self._files.pop(name, SimFile()).content))


class _Vfs(apsw.VFS):
    """Gives SQLite access to a SimDisk."""

    def __init__(self, disk: SimDisk, name: str) -> None:
        self._disk = disk
        super().__init__(name, "", maxpathname=1024)

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> "_VfsFile":  # type: ignore[override]
        text = name.filename() if isinstance(name, apsw.URIFilename) else name
        if text and not flags[0] & apsw.SQLITE_OPEN_CREATE and not self._disk.exists(text):
            raise apsw.CantOpenError(f"there is no {text}")
        flags[1] = flags[0]
        return _VfsFile(self._disk, text or "temporary")

    def xAccess(self, pathname: str, flags: int) -> bool:
        return self._disk.exists(pathname)

    def xDelete(self, filename: str, syncdir: bool) -> None:
        self._disk.delete(filename)

    def xFullPathname(self, name: str) -> str:
        return name


class _VfsFile:
    """An open file. Once its session is over, its writes are ignored: the process that had it open is dead."""

    def __init__(self, disk: SimDisk, name: str) -> None:
        self._disk = disk
        self._session = disk.next_session
        self._file = disk.open(name)

    def _check(self) -> None:
        if not self._disk.is_readable and self._session == self._disk.session:
            self._refuse()

    def _refuse(self) -> None:
        self._disk.refusals += 1
        raise apsw.IOError("the simulated disk fails")

    def _may_write(self) -> bool:
        """Does a write in this session take effect? Raises IOError if the disk fails."""
        disk = self._disk
        if self._session != disk.session:
            return False
        if not disk.is_troubled:
            return True
        self._check()
        return not disk.is_broken_off()

    def xRead(self, amount: int, offset: int) -> bytes:
        self._check()
        corrupt = self._file.corrupt
        if offset < corrupt.stop and offset + amount > corrupt.start:
            raise apsw.exception_for(apsw.SQLITE_IOERR_DATA)
        return bytes(self._file.content[offset : offset + amount])

    def xWrite(self, data: bytes, offset: int) -> None:
        if not self._may_write():
            return
        more_bytes = offset + len(data) - len(self._file.content)
        if not self._disk.allocate_space(more_bytes if self._disk.reuses_space else len(data)):
            raise apsw.FullError("the simulated disk is full")
        self._file.write(bytes(data), offset)
        if offset in self._file.corrupt:
            self._file.corrupt = range(0)

    def xTruncate(self, newsize: int) -> None:
        if self._may_write():
            self._disk.release_space(len(self._file.content) - newsize)
            self._file.truncate(newsize)

    def xSync(self, flags: int) -> None:
        """A failed sync may lose any of the data that it should have made durable; a retry does not restore it."""
        if self._session == self._disk.session and self._disk.is_failing:
            self._disk.fail_to_sync(self._file)
            self._refuse()
        if self._may_write():
            self._file.sync()
            self._disk.synced()

    def xFileSize(self) -> int:
        return len(self._file.content)

    def xLock(self, level: int) -> None:
        return None

    def xUnlock(self, level: int) -> None:
        return None

    def xCheckReservedLock(self) -> bool:
        return False

    def xClose(self) -> None:
        return None

    def xSectorSize(self) -> int:
        return SECTOR_BYTES

    def xDeviceCharacteristics(self) -> int:
        """What SQLite assumes of real disks: a write never changes bytes outside its range, even if power fails."""
        return apsw.SQLITE_IOCAP_POWERSAFE_OVERWRITE

    def xFileControl(self, op: int, ptr: int) -> bool:
        return False
