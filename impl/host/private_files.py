"""Checks and restricts the permissions of files with secrets, and of data directories."""

import os
import stat
from pathlib import Path
from typing import Final

PRIVATE_UMASK: Final = 0o077
"""The umask that makes a node's files private to its user.

A directory's default ACL overrides the umask, for example to let a group make backups.
"""
_OTHERS: Final = 0o077
_EVERYBODY: Final = 0o007
_MORE_THAN_GROUP_READS: Final = 0o037


def exposed_mode(file: Path) -> str | None:
    """Return a file's mode, such as "0644", if it is too permissive for a secret, and otherwise None.

    A file that belongs to another user, such as root, may be readable by its group, because the node could not read it
    otherwise. PostgreSQL has the same rule for its keys, and Kubernetes mounts secrets in this way with an `fsGroup`.

    Raises:
        OSError: The file's status cannot be read.
    """
    status = file.stat()
    mode = stat.S_IMODE(status.st_mode)
    is_ours = status.st_uid == os.geteuid()
    return f"{mode:04o}" if mode & (_OTHERS if is_ours else _MORE_THAN_GROUP_READS) else None


def close_to_everybody(directory: Path) -> None:
    """Make a data directory private to its owner if it is open to all users, as older releases left it.

    A directory that is open only to a group is not changed, because that was deliberate. Neither is a directory that
    belongs to another user.
    """
    status = directory.stat()
    if status.st_mode & _EVERYBODY and status.st_uid == os.geteuid():
        directory.chmod(stat.S_IMODE(status.st_mode) & ~_OTHERS)
