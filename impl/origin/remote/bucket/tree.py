"""The files of an origin that is a directory. All calls block; `directory.py` runs them on threads.

`names.py` defines where files are. The parts of a body are immutable files, made durable before the object's metadata
file names them. Replacing that file, atomically, replaces the object. While a part is not named by any object (because
it is new, replaced or deleted), a note records it; the notes of a process that died let the next one clean up after it.
A process shows that it is alive by a lock on its notes, and a writer of a key holds one of LOCKS locks. These are file
locks of the operating system, so several processes on one machine may share an origin.

The origin is external to the node (`interface.py`), like S3, so this module opens files itself.
"""

import contextlib
import fcntl
import hashlib
import heapq
import os
import threading
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec
import xxhash

from impl.base.environment import Disk, Random
from impl.base.errors import (
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    OriginRefused,
    OriginUnavailable,
    RangeNotAtOrigin,
)
from impl.origin.remote.bucket.interface import OriginCondition, OriginEntry, OriginObject, OriginPage
from impl.origin.remote.bucket.names import DirectoryEntry, children, is_left, is_wanted, may_have, place

FORMAT: Final = b"amberio archive 1\n"
LOCKS: Final = 256
TRIES: Final = 16
"""The maximum number of attempts of one operation with which other processes interfere."""


class PartFile(msgspec.Struct, frozen=True):
    """A piece of a body, in a file whose name contains the token; `sha256` is lower-case hex."""

    token: str
    size_bytes: int
    sha256: str


class ObjectMetadata(msgspec.Struct, frozen=True):
    """The content of an object's metadata file: its properties, and the list of the files that hold its body."""

    key: str
    etag: str
    modified_at_ms: int
    content_type: str
    metadata: dict[str, str]
    parts: tuple[PartFile, ...]
    headers: dict[str, str] = {}

    @property
    def size_bytes(self) -> int:
        return sum(part.size_bytes for part in self.parts)

    def described(self) -> OriginObject:
        return OriginObject(
            self.key,
            self.size_bytes,
            self.etag,
            self.modified_at_ms,
            self.content_type,
            self.metadata,
            None,
            self.headers,
        )


class Note(msgspec.Struct, frozen=True):
    """A note that a part's file may belong to no object, so that another process can clean up after a crash."""

    key: str
    token: str


def check_root(root: Path, *, was_there: bool) -> None:
    """Check that a directory is an origin, or is empty and may become one.

    Raises:
        OriginUnavailable: The directory is missing, or has no origin although `was_there` says that it had one. It is
            probably not mounted.
        OriginRefused: The directory contains other files, or an origin of another format.
    """
    if not root.is_dir():
        raise OriginUnavailable(f"there is no directory {root} for the origin; make it, or mount it")
    ours = {"format", "objects", "notes", "locks", "lost+found"}
    names = _names(root)
    if was_there and "format" not in names:
        raise OriginUnavailable(f"the origin that was in {root} is not there; mount it again")
    strange = sorted(name for name in names if name.partition(".")[0] not in ours)
    if strange:
        raise OriginRefused(f"{root} is not an origin: it contains {strange[0]!r}; give it an empty directory")
    with contextlib.suppress(FileNotFoundError):
        found = (root / "format").read_bytes()
        if found != FORMAT:
            raise OriginRefused(f"{root} is an origin of another format, {found[:40]!r}")


class DirectoryTree:
    """The objects of an origin, stored as files below a root directory. All methods block, and may raise OSError."""

    def __init__(self, root: Path, disk: Disk, random: Random, was_there: bool = False) -> None:
        """Create the tree without opening it.

        If `was_there` is true, the origin has existed before, so an empty directory counts as a missing mount.
        """
        self._was_there = was_there
        self._opening = threading.Lock()
        self._root = root
        self._objects = root / "objects"
        self._notes = root / "notes"
        self._locks = root / "locks"
        self._mine = self._notes
        self._disk = disk
        self._random = random
        self._alive: int | None = None

    # -- opening and closing

    def open(self) -> None:
        """Create the origin if the directory is empty, and clean up after dead processes."""
        check_root(self._root, was_there=self._was_there)
        for directory in (self._objects, self._notes, self._locks):
            directory.mkdir(exist_ok=True)
        self._disk.write_durably(self._root / "format", (FORMAT,))
        while self._alive is None:
            self._mine = self._notes / self._random.token()
            self._alive = self._hold_liveness_lock(self._mine / "lock")
        self._was_there = True
        for of_process in self._notes.iterdir():
            if of_process != self._mine:
                self._sweep(of_process)

    def reopen_if_lost(self) -> None:
        """Open the origin if it is not open yet, or if its files have vanished. Raises the errors of `check_root`."""
        with self._opening:
            if self._alive is None or not (self._root / "format").exists():
                self.close()
                self.open()

    def close(self) -> None:
        if self._alive is not None:
            os.close(self._alive)
            self._alive = None

    def _hold_liveness_lock(self, file: Path) -> int | None:
        """Create and lock the file that shows this process to be alive, and return its descriptor.

        Returns None if another process took this one for dead and removed the file before it was locked.
        """
        file.parent.mkdir()
        lock = None
        try:
            lock = _locked(file)
            file.stat()
        except FileNotFoundError:
            if lock is not None:
                os.close(lock)
            return None
        return lock

    def _sweep(self, of_process: Path) -> None:
        try:
            lock = _locked(of_process / "lock", wait=False)
        except BlockingIOError:
            return  # it is alive, or another process is cleaning up
        except FileNotFoundError:
            with contextlib.suppress(OSError):
                of_process.rmdir()
            return
        try:
            for file in of_process.iterdir():
                if file.name != "lock":
                    self._follow(file)
            (of_process / "lock").unlink()
            of_process.rmdir()
        finally:
            os.close(lock)

    def _follow(self, file: Path) -> None:
        try:
            note = msgspec.json.decode(file.read_bytes(), type=Note)
        except msgspec.DecodeError:
            file.unlink()  # the note was incomplete, so its part was never written
            return
        with self._writing(note.key):
            directory, stem = self._at(note.key)
            about = self._found_or_corrupt(note.key)
            named = about is not None and any(part.token == note.token for part in about.parts)
            for name in _names(directory):
                if is_left(name, stem, None if named else note.token):
                    (directory / name).unlink()
            self._prune(directory)
        file.unlink()

    # -- writing

    def new_token(self) -> str:
        """Return a new random identifier."""
        return self._random.token()

    def keep(self, key: str, body: bytes, sha256: str) -> PartFile:
        """Write a part of a body to a new file, durably. The caller must pass the result to `commit` or `drop`."""
        part = PartFile(self._random.token(), len(body), sha256)
        self._note(key, part)
        try:
            self._write(self._file(key, part), body)
        except OSError:
            self.drop(key, (part,))
            raise
        return part

    def drop(self, key: str, parts: Sequence[PartFile]) -> None:
        """Delete the files of these parts, except any that belong to the key's current object."""
        with self._writing(key):
            about = self._found_or_corrupt(key)
            named = set() if about is None else {part.token for part in about.parts}
            self._unlink(key, [part for part in parts if part.token not in named])

    def commit(self, about: ObjectMetadata, condition: OriginCondition) -> None:
        """Atomically create or replace an object whose parts `keep` has written, and delete the replaced parts.

        Raises OriginChanged if the condition does not hold, or if one of the parts no longer exists.
        """
        key = about.key
        with self._writing(key):
            found = self._found_or_corrupt(key)
            _check(key, found, condition)
            if not all(self._file(key, part).exists() for part in about.parts):
                raise OriginChanged(f"the upload of {key!r} was aborted")
            own = {part.token for part in about.parts}  # if this is a retry, it is found already
            replaced = () if found is None else tuple(part for part in found.parts if part.token not in own)
            for part in replaced:
                self._note(key, part)
            encoded = msgspec.json.encode(about)
            directory, stem = self._at(key)
            self._write(directory / f"{stem}=m", b"%s\n%s" % (xxhash.xxh3_64_hexdigest(encoded).encode(), encoded))
            for part in about.parts:
                (self._mine / part.token).unlink(missing_ok=True)
            self._unlink(key, replaced)

    def delete(self, key: str, if_match: str | None) -> None:
        """Delete an object if it exists. Raises OriginChanged if `if_match` is given and no object has that ETag."""
        with self._writing(key):
            found = self._found_or_corrupt(key)
            _check(key, found, OriginCondition(if_match))
            directory, stem = self._at(key)
            parts = () if found is None else found.parts
            for part in parts:
                self._note(key, part)
            try:
                (directory / f"{stem}=m").unlink()
            except FileNotFoundError:
                return
            _sync_entries(directory)
            self._unlink(key, parts)

    def _note(self, key: str, part: PartFile) -> None:
        (self._mine / part.token).write_bytes(msgspec.json.encode(Note(key, part.token)))

    def _write(self, file: Path, content: bytes) -> None:
        for left in range(TRIES, 0, -1):
            try:
                _make_durably(file.parent)
                return self._disk.write_durably(file, (content,))
            except FileNotFoundError:
                if left == 1:
                    raise  # otherwise another process has just removed the directory with its last object

    def _unlink(self, key: str, parts: Sequence[PartFile]) -> None:
        for part in parts:
            self._file(key, part).unlink(missing_ok=True)
        self._prune(self._at(key)[0])
        for part in parts:
            (self._mine / part.token).unlink(missing_ok=True)

    def _prune(self, directory: Path) -> None:
        while directory != self._objects:
            try:
                directory.rmdir()
            except FileNotFoundError:
                pass  # its parents may still exist
            except OSError:
                return  # it is not empty
            directory = directory.parent

    @contextlib.contextmanager
    def _writing(self, key: str) -> Iterator[None]:
        lock = _locked(self._locks / f"{xxhash.xxh3_64_intdigest(key.encode()) % LOCKS:02x}")
        try:
            yield
        finally:
            os.close(lock)

    # -- reading

    def about(self, key: str) -> ObjectMetadata:
        """Return an object's metadata. Raises NotAtOrigin if it is missing, and OriginCorrupted if it is damaged."""
        about = self._found(key)
        if about is None:
            raise NotAtOrigin(f"there is no {key} in the origin")
        return about

    def read(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        """Return an object's properties and its bytes from `start` to `stop` (exclusive), or to its end.

        Raises OriginCorrupted if a part that is read does not match its digest, and otherwise the errors of
        `BucketBackend.get_object`.
        """
        for _ in range(TRIES):
            about = self.about(key)
            if if_match not in (None, about.etag):
                raise OriginChanged(f"{key} in the origin has the etag {about.etag}, not {if_match}")
            if start and start >= about.size_bytes:
                raise RangeNotAtOrigin(f"{key} in the origin has {about.size_bytes} bytes, none from {start}")
            try:
                return about.described(), b"".join(self._pieces(about, start, stop))
            except FileNotFoundError as error:
                if self._found(key) == about:
                    raise OriginCorrupted(f"{key} in the origin: the file {error.filename} is missing") from None
        raise OriginUnavailable(f"{key} in the origin was replaced {TRIES} times while it was read")

    def page(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        """Return up to `limit` objects whose keys have `prefix` and sort after `after`, in byte order.

        Each directory on the way to the page is scanned once.
        """
        keys = self._keys(self._objects, b"", prefix.encode(), None if after is None else after.encode())
        abouts = filter(None, (self._found(key.decode()) for key in keys))
        objects = tuple(
            OriginEntry(about.key, about.size_bytes, about.etag, about.modified_at_ms)
            for about in islice(abouts, limit + 1)
        )
        return OriginPage(objects[:limit], objects[limit - 1].key if len(objects) > limit else None)

    def _keys(self, directory: Path, beginning: bytes, prefix: bytes, after: bytes | None) -> Iterator[bytes]:
        """Yield the matching keys below a directory, in byte order.

        The walk uses an explicit stack, because directories may be nested a thousand deep.
        """
        waiting: list[Iterator[tuple[Path, DirectoryEntry]]] = [self._children(directory, beginning)]
        while waiting:
            directory, child = next(waiting[-1], (directory, None))
            if child is None:
                waiting.pop()
            elif not child.directories:
                if is_wanted(child.key, prefix, after):
                    yield child.key
            elif may_have(child.key, prefix, after):
                below = [(directory / name, beginning) for name, beginning in child.directories]
                if len(below) == 1:
                    waiting.append(self._children(*below[0]))
                else:
                    yield from heapq.merge(*(self._keys(*each, prefix, after) for each in below))

    def _children(self, directory: Path, beginning: bytes) -> Iterator[tuple[Path, DirectoryEntry]]:
        return ((directory, child) for child in children(_names(directory), beginning))

    def _pieces(self, about: ObjectMetadata, start: int, stop: int) -> Iterator[bytes]:
        at = 0
        for part in about.parts:
            if at < stop and start < at + part.size_bytes:
                content = self._disk.read(self._file(about.key, part))
                if len(content) != part.size_bytes or hashlib.sha256(content).hexdigest() != part.sha256:
                    raise OriginCorrupted(f"{about.key} in the origin: part {part.token} is corrupt")
                yield content[max(0, start - at) : stop - at]
            at += part.size_bytes

    def _found(self, key: str) -> ObjectMetadata | None:
        directory, stem = self._at(key)
        try:
            check, _, encoded = self._disk.read(directory / f"{stem}=m").partition(b"\n")
        except FileNotFoundError:
            return None
        if check.decode("latin-1") != xxhash.xxh3_64_hexdigest(encoded):
            raise OriginCorrupted(f"the origin's metadata for {key} is corrupt; write it again")
        return msgspec.json.decode(encoded, type=ObjectMetadata)

    def _found_or_corrupt(self, key: str) -> ObjectMetadata | None:
        """Return an object's metadata, or None if it is missing or corrupt, so that it can still be replaced."""
        try:
            return self._found(key)
        except OriginCorrupted:
            return None

    def _at(self, key: str) -> tuple[Path, str]:
        directories, stem = place(key)
        return self._objects.joinpath(*directories), stem

    def _file(self, key: str, part: PartFile) -> Path:
        directory, stem = self._at(key)
        return directory / f"{stem}=b.{part.token}"


def _check(key: str, found: ObjectMetadata | None, condition: OriginCondition) -> None:
    etag = None if found is None else found.etag
    if (condition.if_match is not None and condition.if_match != etag) or (condition.if_absent and found is not None):
        there = "is not there" if etag is None else f"has the etag {etag}"
        raise OriginChanged(f"{key} in the origin {there}")


def _names(directory: Path) -> list[str]:
    try:
        with os.scandir(directory) as entries:
            return [entry.name for entry in entries]
    except FileNotFoundError:
        return []


def _locked(file: Path, *, wait: bool = True) -> int:
    """Return a descriptor that holds the file's lock. Raises BlockingIOError if it is taken and `wait` is false."""
    descriptor = os.open(file, os.O_RDWR | (os.O_CREAT if wait else 0) | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def _make_durably(directory: Path) -> None:
    """Create a directory and its missing parents (perhaps a thousand), and sync each new entry in its parent."""
    missing = []
    while not directory.is_dir():
        missing.append(directory)
        directory = directory.parent
    for each in reversed(missing):
        each.mkdir(exist_ok=True)
        _sync_entries(each.parent)


def _sync_entries(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
