"""Events of the tier, which `checker verify` replays against LogTiering.tla (spec/logtiering/manifest.toml).

All nodes write to one file, whose order is real time. So this is for clusters on one machine, and for the simulator.
"""

from collections.abc import Callable

import msgspec


class Trace:
    """Passes each event as a line to `write`; does nothing if that is None."""

    def __init__(self, write: Callable[[bytes], object] | None = None, node: str = "") -> None:
        self.is_on = write is not None
        self._write = write
        self._node = node

    def emit(self, event: str, **fields: object) -> None:
        """Write an event."""
        if self._write is not None:
            self._write(msgspec.json.encode({"event": event, "node": self._node, **fields}) + b"\n")
