"""The least that an engine must provide: an atomic, durable map from text to bytes. It need not be ordered."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Protocol

Changes = Mapping[str, bytes | None]
"""The new value of each key; None removes it."""


class KeyValueBackend(Protocol):
    """All methods block, and raise the errors of `impl/storage/engine.py`. One thread calls them, and others `get`.

    Values carry checksums, and the set of all values a digest. So a backend need not notice a value that is corrupt or
    vanished; it must notice a commit that is missing between two others, and raise Damaged when it is opened.
    """

    @property
    def place(self) -> Path:
        """Its file or directory, within the data directory."""
        ...

    def all_keys(self) -> Iterable[str]:
        """Each key once, in any order; called once, at the start."""
        ...

    def get(self, key: str) -> bytes | None:
        """The value as of the last `apply`; None if there is none. It may overlap `log` and `checkpoint`."""
        ...

    def log(self, changes: Changes) -> None:
        """Make all of the changes durable, or none; `get` does not show them yet.

        DiskFull promises that none was made. After any other error, nothing more is logged until the next start.
        """
        ...

    def apply(self, changes: Changes) -> None:
        """Show the changes that were just logged. No `get` runs meanwhile, so this must not wait for a sync."""
        ...

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        """See `Engine`."""
        ...

    def checkpoint(self) -> None:
        """See `Engine`. It is also called when the disk is full, and before a clean stop."""
        ...

    def close(self) -> None:
        """Release what is open, without writing anything. It may be called again."""
        ...
