"""File permissions for files with secrets, and for those with the objects."""

import os
import stat
from pathlib import Path
from typing import Final

PRIVATE_UMASK: Final = 0o077
"""What a node writes is private to its user. A directory's default ACLs override this, for a group that makes backups.
"""
_OTHERS: Final = 0o077
_EVERYBODY: Final = 0o007
_MORE_THAN_GROUP_READS: Final = 0o037


def exposed_mode(file: Path) -> str | None:
    """The mode of a file that others may read, such as 0644; None if it is private. Raises OSError.

    A file of another user, such as root, may be readable by its group, as otherwise the node could not read it at all
    (PostgreSQL has the same rule for its keys). Kubernetes mounts secrets like this with an `fsGroup`.
    """
    status = file.stat()
    mode = stat.S_IMODE(status.st_mode)
    is_ours = status.st_uid == os.geteuid()
    return f"{mode:04o}" if mode & (_OTHERS if is_ours else _MORE_THAN_GROUP_READS) else None


def close_to_everybody(directory: Path) -> None:
    """Make a data directory private to its owner if all users may enter it, as older versions created them.

    One that only a group may enter is left alone, as that was deliberate; so is one that belongs to another user.
    """
    status = directory.stat()
    if status.st_mode & _EVERYBODY and status.st_uid == os.geteuid():
        directory.chmod(stat.S_IMODE(status.st_mode) & ~_OTHERS)
