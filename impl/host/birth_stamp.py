"""The file `birth-stamp`, which shows whether a data directory is the original or a copy.

The file contains its own birth time, which the file system assigns and no program can set. A copy by `cp`, `rsync`,
`tar` or `amberio restore node` therefore has a stamp whose content is wrong. A crash, a rename, a change of owner and a
mount on another machine all leave the stamp valid. So does the rollback of a snapshot, which this module cannot detect.

On a file system without birth times, the stamp contains its ctime, which no program can set either. A change of the
stamp's owner or mode then also makes the directory count as a copy, which is the safe error.

Each start writes a new stamp, so that a backup is recognised even if it is written over the existing files.
"""

import ctypes
import os
import struct
from pathlib import Path
from typing import Final

import structlog

from impl.base.environment import RealDisk

BIRTH_STAMP: Final = "birth-stamp"
STAMPING_S: Final = 10.0
"""The time by which writing and renaming a stamp may advance its ctime. Backups are restored later than that."""

# See statx(2). Python 3.11 does not report birth times on Linux.
_AT_FDCWD: Final = -100
_STATX_BTIME: Final = 0x800
_STATX: Final = struct.Struct("=I76xqI164x")
"""The fields `stx_mask`, `stx_btime.tv_sec` and `stx_btime.tv_nsec` of a `struct statx`."""

log = structlog.get_logger(__name__)


def is_copy(directory: Path) -> bool:
    """Return whether a directory's stamp was made by copying. A directory without a readable stamp is no copy."""
    file = directory / BIRTH_STAMP
    try:
        if born := _birth_time(file):
            return file.read_bytes() != born
        return abs(file.stat().st_ctime - float(file.read_bytes())) > STAMPING_S
    except OSError:
        return False
    except ValueError:
        return True


def stamp_birth(directory: Path) -> None:
    """Replace a directory's stamp atomically, so that the directory counts as an original. A failure is only logged."""
    new = directory / f"{BIRTH_STAMP}.tmp"
    try:
        try:
            with new.open("wb") as file:
                file.write(_birth_time(new) or b"%.9f\n" % new.stat().st_ctime)
                file.flush()
                os.fsync(file.fileno())
            new.replace(directory / BIRTH_STAMP)
            RealDisk().keep_names(directory)
        finally:
            new.unlink(missing_ok=True)
    except OSError as error:
        log.warning("the birth stamp is not renewed", directory=str(directory), reason=error.strerror)


def _birth_time(file: Path) -> bytes | None:
    """Return the time at which a file was created as a line of text, or None if the system does not know it."""
    statx, result = getattr(ctypes.CDLL(None), "statx", None), ctypes.create_string_buffer(_STATX.size)
    if statx is None or statx(_AT_FDCWD, os.fsencode(file), 0, _STATX_BTIME, result) != 0:
        return None
    mask, seconds, nanoseconds = _STATX.unpack(result.raw)
    return b"%d.%09d\n" % (seconds, nanoseconds) if mask & _STATX_BTIME else None
