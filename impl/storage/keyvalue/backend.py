"""The minimal interface for a new storage engine: an atomic, durable map from text to bytes, in any order."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Protocol

Changes = Mapping[str, bytes | None]
"""The changes of one commit: the new value for each key, or None to remove the key."""


class KeyValueBackend(Protocol):
    """An atomic, durable map from text to bytes, from which `KeyValueEngine` builds a storage engine.

    A commit is a call to `log` followed by a call to `apply`. All methods block, and raise the errors listed in
    `impl/storage/engine.py`. One thread makes all changes, while other threads may call `get`.

    A backend need not detect a corrupt or missing value, because each value has a checksum and the set of all values
    has a digest. A backend must detect a commit that is missing between two others, and raise Damaged when it is
    opened.
    """

    @property
    def place(self) -> Path:
        """The path of the backend's file or directory within the data directory."""
        ...

    def all_keys(self) -> Iterable[str]:
        """Return every stored key exactly once, in any order. The engine calls this method only when it opens."""
        ...

    def get(self, key: str) -> bytes | None:
        """Return the value of a key as of the last `apply`, or None if there is none.

        Calls may run concurrently with `log` and `checkpoint`.
        """
        ...

    def log(self, changes: Changes) -> None:
        """Make the changes durable atomically, without making them visible to `get` yet.

        Raise DiskFull only if none of the changes was stored. After any other error, the engine logs nothing more until
        the next start.
        """
        ...

    def apply(self, changes: Changes) -> None:
        """Make the changes that were just logged visible to `get`.

        Readers are locked out during this call, so it must not wait for a sync.
        """
        ...

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        """Return the seconds until `checkpoint` should be called: 0 for now, or None if no checkpoint is needed.

        The method must not block. `log_bytes_max` limits the log while the disk is short of space, and is otherwise
        None.
        """
        ...

    def checkpoint(self) -> None:
        """Move committed changes from the log to the main storage. An error must not affect committed data.

        The engine calls this method when it is due, when the disk is full, and before a clean stop.
        """
        ...

    def close(self) -> None:
        """Release all resources without writing anything. The method may be called repeatedly."""
        ...
