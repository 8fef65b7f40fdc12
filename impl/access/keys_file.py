"""Reloading of the credentials file whenever it changes, so that a revoked key stops working at once."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from impl.access.credentials import Credentials, KeyRing, load
from impl.host.control_threads import in_control_thread

POLL_EVERY_S: Final = 0.3
FileState = tuple[int, int, int]


def read(file: Path | None) -> Credentials | None:
    """Return the keys in a credentials file, or None if `file` is None. Raise `ConfigError` if it is invalid."""
    return None if file is None else load(file)


class KeysFile:
    """The watcher of the credentials file, which holds the current keys in `ring`.

    The ring is empty until the first call of `take_over`. Read the file only after creating the watcher, so that no
    change is missed.
    """

    def __init__(self, file: Path | None) -> None:
        self._stamp = _stamp(file)
        self.ring = KeyRing()

    def take_over(self, keys: Credentials | None) -> None:
        """Replace the current keys with newly loaded ones. None means that there is no credentials file."""
        self.ring.replace(keys)

    async def revoke_unlisted(self, file: Path | None) -> list[str]:
        """Drop the keys that a refused file no longer lists, and return their ids.

        An error elsewhere in the file thus delays no revocation.
        """
        keys = self.ring.keys
        kept = keys if file is None else await in_control_thread(lambda: keys.still_in(file))
        if len(kept) == len(keys) or self.ring.keys is not keys:  # A reload may have succeeded in the meantime.
            return []
        self.ring.replace(kept)
        return [each.access_key_id for each in keys.identities() if kept.find(each.access_key_id) is None]

    async def run_pass(self, file: Path | None, reload: Callable[[], Awaitable[object]]) -> None:
        """Call `reload` if the credentials file has changed since the last call. A background task repeats this.

        A file that the reload has refused is not tried again until it changes.

        Args:
            file: The file that `reload` would read. After a refused reload, it may differ from the file in effect.
        """
        stamp = await in_control_thread(lambda: _stamp(file))
        if stamp != self._stamp:
            await reload()
            self._stamp = stamp


def _stamp(file: Path | None) -> FileState | None:
    """Return a value that changes when a file is modified, replaced or given another mode, or None if it is missing."""
    try:
        status = file.stat() if file is not None else None
    except OSError:
        return None
    return None if status is None else (status.st_ctime_ns, status.st_size, status.st_ino)
