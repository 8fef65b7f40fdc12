"""The process that mounts one node's disk with FUSE.

Usage: `python -m tracegen.backends.disk.passthrough DIRECTORY MOUNTPOINT SECONDS`

Every SECONDS seconds all data becomes durable, as with a kernel's write-back, so that a disk which is never synced
loses only its most recent data. The process reads these commands from its standard input:

- `hold` suspends the write-back until the next cut.
- `cut` discards all unsynced data, and prints the number of lost changes. No process may have files open.
- `spoil PATTERN` makes the newest matching file unreadable. It prints 1, or 0 if there is no such file.

At the end of its input, the process unmounts the disk and exits, so that no mount outlives the harness.
"""

import ctypes
import errno
import os
import stat
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any, Final, Protocol

from tracegen.backends.disk.backing_store import BackingStore
from tracegen.backends.disk.throttle import Throttle, throttle_of

_DETACH: Final = 2
_FILE_FIELDS: Final = ("st_mode", "st_nlink", "st_uid", "st_gid", "st_size", "st_blocks", "st_blksize", "st_ino")
_TIMES: Final = ("st_atime_ns", "st_mtime_ns", "st_ctime_ns")
_DISK_FIELDS: Final = (
    *("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_favail"),
    *("f_ffree", "f_files", "f_flag", "f_frsize", "f_namemax"),
)

try:
    import mfusepy
except (ImportError, OSError) as error:  # OSError: no libfuse
    raise ImportError(f"this needs FUSE ({error}); pip install 'amberio[power]', and install Debian's fuse3") from error


class Below(Protocol):
    """The storage to which a FUSE mount forwards changes and syncs. `BackingStore` documents the methods."""

    @property
    def root(self) -> Path: ...
    def write(self, handle: int, content: bytes, offset: int) -> int: ...
    def truncate(self, handle: int, size_bytes: int) -> None: ...
    def sync(self, handle: int, path: Path) -> None: ...
    def made(self, path: Path) -> None: ...
    def rename(self, old: Path, new: Path) -> None: ...
    def unlink(self, path: Path) -> None: ...
    def rmdir(self, path: Path) -> None: ...
    def sync_directory(self, path: Path) -> None: ...


class Passthrough(mfusepy.Operations):  # type: ignore[misc]  # has no types
    """A FUSE file system that forwards its operations to a backing store. A throttle can make it slow or full."""

    use_ns = True

    def __init__(self, backing_store: Below, throttle: Throttle | None = None) -> None:
        self._backing_store = backing_store
        self._throttle = throttle or Throttle()

    def _at(self, path: str) -> Path:
        return self._backing_store.root / path.lstrip("/")

    # -- what is there

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        found = os.fstat(fh) if fh else os.lstat(self._at(path))
        return {name: getattr(found, name) for name in _FILE_FIELDS} | {
            name.removesuffix("_ns"): getattr(found, name) for name in _TIMES
        }

    def readdir(self, path: str, fh: int) -> list[str]:
        return [".", "..", *os.listdir(self._at(path))]  # noqa: PTH208

    def statfs(self, path: str) -> dict[str, int]:
        found = os.statvfs(self._backing_store.root)
        return {name: getattr(found, name) for name in _DISK_FIELDS}

    def access(self, path: str, amode: int) -> int:
        if not os.access(self._at(path), amode):
            raise mfusepy.FuseOSError(errno.EACCES)
        return 0

    # -- files

    def create(self, path: str, mode: int, fi: Any = None) -> int:
        handle = os.open(self._at(path), os.O_RDWR | os.O_CREAT, mode)
        self._backing_store.made(self._at(path))
        return handle

    def open(self, path: str, flags: int) -> int:
        # the kernel has handled O_APPEND and O_TRUNC; a write-only handle could not read the data that a write replaces
        return os.open(self._at(path), os.O_RDWR)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        if os.fstat(fh).st_mode & stat.S_ISVTX:  # see BackingStore.spoil
            raise mfusepy.FuseOSError(errno.EIO)
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        self._throttle.before_write(len(data))
        return self._backing_store.write(fh, data, offset)

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        handle = fh or os.open(self._at(path), os.O_RDWR)
        try:
            self._backing_store.truncate(handle, length)
        finally:
            if not fh:
                os.close(handle)
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        self._throttle.wait()
        self._backing_store.sync(fh, self._at(path))
        return 0

    def release(self, path: str, fh: int) -> int:
        os.close(fh)
        return 0

    # -- names

    def mkdir(self, path: str, mode: int) -> int:
        self._at(path).mkdir(mode)
        self._backing_store.made(self._at(path))
        return 0

    def link(self, target: str, source: str) -> int:
        """Create `target` as a hard link to the existing file `source`."""
        os.link(self._at(source), self._at(target))
        self._backing_store.made(self._at(target))
        return 0

    def rmdir(self, path: str) -> int:
        self._backing_store.rmdir(self._at(path))
        return 0

    def rename(self, old: str, new: str) -> int:
        self._backing_store.rename(self._at(old), self._at(new))
        return 0

    def unlink(self, path: str) -> int:
        self._backing_store.unlink(self._at(path))
        return 0

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        self._backing_store.sync_directory(self._at(path))
        return 0

    def chmod(self, path: str, mode: int) -> int:
        self._at(path).chmod(mode)
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        os.chown(self._at(path), uid, gid)
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        os.utime(self._at(path), ns=times) if times else os.utime(self._at(path))
        return 0


def main() -> None:
    """Mount the disk that the command line names, and serve it until the standard input is closed."""
    *paths, write_back_s = sys.argv[1:]
    directory, mountpoint = map(Path, paths)
    backing_store = BackingStore(directory, directory.with_name(directory.name + ".removed"))
    threading.Thread(target=_obey, args=(backing_store, mountpoint), daemon=True).start()
    threading.Thread(target=_write_back, args=(backing_store, float(write_back_s)), daemon=True).start()
    serve(Passthrough(backing_store, throttle_of(directory)), mountpoint)


def serve(operations: Passthrough, mountpoint: Path) -> None:
    """Mount a FUSE file system, and block until it is unmounted."""
    # The kernel must not cache names and attributes: a cut changes files without its knowledge.
    options: dict[str, object] = {"attr_timeout": "0", "entry_timeout": "0", "negative_timeout": "0"}
    if os.getuid() == 0:
        options["allow_other"] = True
    mfusepy.FUSE(operations, str(mountpoint), foreground=True, nothreads=True, fsname="amberio", **options)


def _obey(backing_store: BackingStore, mountpoint: Path) -> None:
    for line in sys.stdin:
        match line.split():
            case ["hold"]:
                backing_store.hold()
            case ["cut"]:
                print(backing_store.cut(), flush=True)
            case ["spoil", pattern]:
                print(int(backing_store.spoil(pattern) is not None), flush=True)
    unmount(mountpoint)


def _write_back(backing_store: BackingStore, every_s: float) -> None:
    while True:
        time.sleep(every_s)
        backing_store.write_back()


def unmount(mountpoint: Path) -> None:
    """Detach the file system at `mountpoint` immediately, even if it is in use."""
    if os.getuid() == 0:
        ctypes.CDLL(None).umount2(str(mountpoint).encode(), _DETACH)
    else:
        subprocess.run(["fusermount3", "-u", "-z", str(mountpoint)], check=False)


if __name__ == "__main__":
    main()
