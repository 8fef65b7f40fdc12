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
from tracegen.amberio.cluster.sim.file import SECTOR_BYTES, SimFile

TRACE_BUFFER_BYTES: Final = 1 << 20
ONLY_SYNCS_SHARE: Final = 0.5
"""The probability that a failing disk fails only its syncs, while reads and SQLite's writes succeed."""
SEEN_SHARE: Final = 0.5
"""The probability that the data which a failed sync has lost can still be read, as on Linux."""
LOG_PAGES: Final = (20, 200, 8000)
"""The possible sizes of SQLite's log, in pages, that trigger a checkpoint. Each disk picks one at random.

Most runs are too short to reach the default size.
"""
_OF_BODIES: Final = re.compile("/parts/|/shards/")


def is_intact(name: str, content: bytes) -> bool:
    """Return whether the file of a part or shard passes its checksum. A part's name is the SHA-256 of its content."""
    if not shard.NAME.fullmatch(name):
        return hashlib.sha256(content).hexdigest() == name
    try:
        shard.parse(name, content)
    except ChecksumMismatch:
        return False
    return True


class SimDisk:
    """A simulated node's in-memory disk, which survives restarts of the node and into which faults are injected.

    The class implements `Disk` of `impl/base/environment.py`. SQLite uses the disk through the VFS named in `vfs`.
    """

    def __init__(self, name: str, draw: random.Random) -> None:
        self.vfs: str | None = f"sim-{name}"
        self.free_bytes: int | None = None
        self.reuses_space = False
        """Whether removing or overwriting data frees its space. False models a file system that keeps snapshots."""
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
        """Return the disk that holds a data directory. A node with a single disk always gets this disk."""
        return self

    # -- for the harness

    @property
    def is_failing(self) -> bool:
        """Whether the disk is failing. A failing disk fails its syncs, and perhaps also its reads (`is_readable`)."""
        return self._is_failing

    @is_failing.setter
    def is_failing(self, is_failing: bool) -> None:
        self._is_failing = is_failing
        self._is_readable = not is_failing or self._draw.random() < ONLY_SYNCS_SHARE

    @property
    def is_readable(self) -> bool:
        """Whether reads and SQLite's writes still succeed. This can be true while the disk's syncs fail."""
        return self._is_readable

    def unplug(self) -> None:
        """Make all reads, writes and syncs fail, until `is_failing` is set to false."""
        self._is_failing, self._is_readable = True, False

    def leave_free_space(self, free_bytes: int | None) -> None:
        """Set the disk's remaining free space. None means unlimited."""
        self.free_bytes = free_bytes

    def refused(self) -> int:
        """Return the number of operations that have failed so far because of injected errors or a lack of space."""
        return self.refusals

    def cut_power(self) -> int:
        """Simulate a power cut, and return the number of writes that were unsynced.

        Each of these writes is lost, torn or kept at random. Files that were open can no longer be written.
        """
        self.let_go()
        unsynced = sum(len(file.undo) for file in self._files.values())
        for file in self._files.values():
            file.lose(self._draw)
        return unsynced

    def empty(self) -> int:
        """Delete all files, as if the disk had been replaced by a new one, and return their number."""
        self.let_go()
        lost = len(self._files)
        self._files.clear()
        self.is_replaced = True
        return lost

    def copy(self) -> None:
        """Take a snapshot of all files, including unsynced data, which `put_back` can restore."""
        self._copied = dict(self.files())

    def put_back(self) -> int:
        """Roll the disk back to the snapshot that `copy` took, and return the number of files that differed."""
        self.let_go()
        before = dict(self.files())
        self._files.clear()
        for name, content in self._copied.items():
            self.open(name).content[:] = content
        self.is_replaced = True
        return sum(before.get(name) != self._copied.get(name) for name in before.keys() | self._copied.keys())

    def let_go(self) -> None:
        """Invalidate the open files of a node process that has ended. Its earlier writes remain, even if unsynced."""
        self.session += 1
        self._writes_left, self._is_over = None, False

    def break_off_after(self, writes: int, others: "Sequence[SimDisk]" = ()) -> None:
        """Simulate a kill in the middle of disk work: let `writes` more writes take effect, and discard the rest.

        The first discarded write marks the death of the process, so from then on its writes to the node's other disks,
        `others`, are discarded too.
        """
        self._writes_left, self._others = writes, others

    def flip_bit(self) -> str | None:
        """Flip a random bit in the newest part or shard file that has not had a bit flipped before.

        Returns:
            The file's name, which for a part is its digest, or None if there is no such file.
        """
        name = next((name for name in self._newest_parts() if name.rpartition("/")[2] not in self.flipped), None)
        if name is None:
            return None
        content = self._files[name].content
        content[self._draw.randrange(len(content))] ^= 1 << self._draw.randrange(8)
        digest = name.rpartition("/")[2]
        self.flipped.add(digest)
        return digest

    def corrupt_page(self, file: Path, page: range) -> None:
        """Make reads of a database page fail with a checksum error until it is rewritten. `page` is its byte range."""
        self._files[str(file)].corrupt = page

    def make_unreadable(self) -> bool:
        """Make the newest readable part or shard unreadable until it is rewritten. Return whether there was one."""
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
        """Yield the path and the content, including unsynced data, of each file whose path contains `within`."""
        return ((name, bytes(file.content)) for name, file in self._files.items() if within in name)

    def is_corrupt(self, digest: str) -> bool:
        """Return whether the disk has a file of this part whose content no longer matches the digest."""
        kept = (file.content for name, file in self._files.items() if name.endswith(f"/{digest}"))
        return any(not is_intact(digest, bytes(content)) for content in kept)

    def is_durable(self, digest: str) -> bool:
        """Return whether the file named `digest` is fully synced, or has been removed by the node itself."""
        return any(name.endswith(f"/{digest}") for name in self.durable_files(digest))

    def durable_files(self, within: str) -> list[str]:
        """Return the sorted paths of files that are fully synced or that the node removed, if they contain `within`."""
        synced = (name for name, file in self._files.items() if within in name and not file.undo)
        return sorted({*synced, *(name for name in self.removed if within in name)})

    def has_part(self, digest: str) -> bool:
        """Return whether the disk has a file named `digest`, or had one in which the harness flipped a bit."""
        return digest in self.flipped or any(name.endswith(f"/{digest}") for name in self._files)

    def next_delay_s(self) -> float:
        """Return a random extra delay for the next operation, or 0 if the disk is not slow or delays only syncs."""
        return 0.0 if self.delays_only_syncs else self._delay_s()

    def syncs_took_s(self) -> float:
        """Return the total delay of the syncs since the previous call. It is 0 unless the disk delays only syncs."""
        took_s, self._syncs_took_s = self._syncs_took_s, 0.0
        return took_s

    def _delay_s(self) -> float:
        if not self.delay_s:
            return 0.0
        self.slowed += 1
        return self.delay_s + self._draw.uniform(0, self.jitter_s)

    def synced(self) -> None:
        """Record a successful sync. If the disk delays only syncs, add its delay to the total of `syncs_took_s`."""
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
        """Take `size_bytes` from the free space of the simulated disk, and return whether enough was free.

        If too little is free, nothing is taken, and the refusal is counted.
        """
        if self.free_bytes is None or size_bytes <= 0:
            return True
        if size_bytes > self.free_bytes:
            self.refusals += 1
            return False
        self.free_bytes -= size_bytes
        return True

    def release_space(self, size_bytes: int) -> None:
        """Add `size_bytes` to the free space, provided that space is limited and `reuses_space` is true."""
        if self.reuses_space and self.free_bytes is not None:
            self.free_bytes += max(size_bytes, 0)

    @property
    def is_troubled(self) -> bool:
        """Whether a write could fail because the disk is failing, or be lost because the process is being killed."""
        return self.is_failing or self._writes_left is not None or self._is_over

    def is_broken_off(self) -> bool:
        """Return whether the next write must be discarded because the writing process has been killed.

        Call this once before each write, because each call uses up one of the writes that `break_off_after` allowed.
        """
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
        """Open a real file for appending, so that the checker can later read the node's trace from it.

        The file is buffered, which is safe because a simulated kill does not discard the buffer.
        """
        self._appended = file.open("ab", buffering=TRACE_BUFFER_BYTES)
        return self._appended

    def flush_trace(self) -> None:
        """Write the buffered trace to its file."""
        if self._appended is not None and not self._appended.closed:
            self._appended.flush()

    # -- for SQLite

    def fail_to_sync(self, file: SimFile) -> None:
        """Simulate a failed sync, which may lose or tear each unsynced write of a file.

        The loss is either visible at once or hidden until the next power cut, at random.
        """
        self.failed_syncs += 1
        if self._draw.random() < SEEN_SHARE:
            file.fail_to_sync(self._draw)
        else:
            file.lose(self._draw)

    @property
    def next_session(self) -> int:
        """The number that ties a newly opened file to the current process, or -1 if that process has been killed.

        Writes to a file take effect only while its number equals `session`.
        """
        return -1 if self._is_over else self.session

    def open(self, name: str) -> SimFile:
        return self._files.setdefault(name, SimFile())

    def exists(self, name: str) -> bool:
        return name in self._files

    def delete(self, name: str) -> None:
        if not self._is_over:
            self.drop(name)

    def drop(self, name: str) -> None:
        """Delete a file if it exists, and release its space, regardless of any injected fault."""
        self.release_space(len(self._files.pop(name, SimFile()).content))


class _Vfs(apsw.VFS):
    """The SQLite virtual file system that stores its files on a `SimDisk`."""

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
    """A file that SQLite has opened on a `SimDisk`. Writes are ignored once the process that opened it is dead."""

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
        """Return whether a write takes effect because the process is alive. Raise `apsw.IOError` if the disk fails."""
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
        """Make the file's writes durable, or raise `apsw.IOError` if the disk is failing.

        A failed sync may lose any of the unsynced data, and a retry does not restore it.
        """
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
        """Declare that a write never changes bytes outside its range, even at a power cut.

        SQLite assumes the same of real disks.
        """
        return apsw.SQLITE_IOCAP_POWERSAFE_OVERWRITE

    def xFileControl(self, op: int, ptr: int) -> bool:
        return False
