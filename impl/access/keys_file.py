"""Follows the credentials file while a node runs, and reloads it when it changes, so that a revoked key stops working
at once.
"""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from impl.access.credentials import Credentials, KeyRing, load
from impl.host.control_threads import in_control_thread

POLL_EVERY_S: Final = 0.3
FileState = tuple[int, int, int]


def read(file: Path | None) -> Credentials | None:
    """The keys of a credentials file; None without a file. Raises ConfigError if it is invalid."""
    return None if file is None else load(file)


class KeysFile:
    """The current credentials file, and its keys in `ring`. Raises ConfigError if the file is invalid at the start."""

    def __init__(self, file: Path | None) -> None:
        self._stamp = _stamp(file)
        self.ring = KeyRing(read(file))

    def take_over(self, keys: Credentials | None) -> None:
        """Put these keys into force."""
        self.ring.replace(keys)

    async def run_pass(self, file: Path | None, reload: Callable[[], Awaitable[object]]) -> None:
        """Call `reload` if the configured file has changed since the last pass; a background task repeats this.

        A refused file is not tried again until it changes. `file` is the one that `reload` would read, which is not the
        one in force if that was refused.
        """
        stamp = await in_control_thread(lambda: _stamp(file))
        if stamp != self._stamp:
            await reload()
            self._stamp = stamp


def _stamp(file: Path | None) -> FileState | None:
    """A value that changes with the file's content or mode, or when it is replaced; None if there is no file."""
    try:
        status = file.stat() if file is not None else None
    except OSError:
        return None
    return None if status is None else (status.st_ctime_ns, status.st_size, status.st_ino)
