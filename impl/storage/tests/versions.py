"""The log tier's engine as a `keyvalue.backend.Backend`, so that the conformance tests can try it."""

import threading
from pathlib import Path

from impl.components.logtier.hot.engine import HotEngine, LogRow
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.storage.keyvalue.backend import Changes

LAYOUT = PageLayout(page_bytes=4096, file_pages=4, pool_bytes=32_768, segment_bytes=65_536, syncs_commits=True)
REMOVED = 1
"""The token of a version that removes its key."""


class Versions:
    """A key-value backend that stores each change as an entry of the log tier's engine.

    Reads see the entries up to the last `apply`. A checkpoint purges the history up to that entry.
    """

    def __init__(self, place: Path) -> None:
        self.place = place
        self._files = RealFiles(place)
        self._engine = HotEngine(self._files, LAYOUT)
        self._shown = self._engine.state.applied
        self._lock = threading.Lock()

    def all_keys(self) -> list[str]:
        return [row.key for row in self._engine.scan("", "", self._shown) if row.token != REMOVED]

    def get(self, key: str) -> bytes | None:
        with self._lock:
            row = self._engine.read(key, self._shown)
        return None if row is None or row.token == REMOVED else row.value

    def log(self, changes: Changes) -> None:
        numbered = enumerate(changes.items(), self._engine.state.applied + 1)
        with self._lock:
            self._engine.apply([LogRow(key, seq, int(value is None), value or b"") for seq, (key, value) in numbered])

    def apply(self, changes: Changes) -> None:
        self._shown += len(changes)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        return 0.0 if self._engine.is_checkpoint_due else None

    def checkpoint(self) -> None:
        with self._lock:
            self._engine.purge(self._shown, 0, lambda key: True)
            self._engine.pager.checkpoint()

    def close(self) -> None:
        self._files.close()
