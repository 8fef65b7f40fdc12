"""Records the clients' history.

Times are microseconds since the start of the run, on the harness's monotonic clock; run.json relates them to the wall
clock.
"""

import asyncio
import time
from array import array
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from checker.history.amberio.operations import ObjectOperation, read_operations

FLUSH_LINES: Final = 500


class RunClock:
    """The one clock of a run, in microseconds since its creation. It can be based on a simulated clock."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic, epoch_ms: int | None = None) -> None:
        self._monotonic_s = monotonic_s
        self._zero_s = monotonic_s()
        self.epoch_ms_at_zero_us = time.time_ns() // 1_000_000 if epoch_ms is None else epoch_ms

    def now_us(self) -> int:
        return int((self._monotonic_s() - self._zero_s) * 1e6)


class Recorder:
    """Writes the history, and answers queries of nemeses and the summary."""

    def __init__(self, path: Path, clock: RunClock) -> None:
        self.clock = clock
        self.outcomes: Counter[str] = Counter()
        self.kinds: Counter[str] = Counter()
        self.writes_acknowledged = 0
        self._path = path
        self._file = path.open("wb")
        self._encode = msgspec.json.Encoder().encode
        self._lines: list[bytes] = []
        self._invoked = array("q")
        self._left = array("q")
        self._awaited: dict[str, list[asyncio.Future[None]]] = {}
        self.last_op: dict[str, int] = {}

    @property
    def operations(self) -> int:
        return len(self._invoked)

    def write_begins(self, node: str) -> None:
        """A client is about to send a write to this node."""
        for waiting in self._awaited.pop(node, ()):
            if not waiting.done():
                waiting.set_result(None)

    def next_write(self, node: str) -> asyncio.Future[None]:
        """A future that is done when a client sends the next write to this node."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._awaited.setdefault(node, []).append(waiting)
        return waiting

    def record(self, operation: ObjectOperation) -> None:
        self.outcomes[operation.outcome] += 1
        self.kinds[operation.kind] += 1
        if operation.outcome == "ok" and operation.write_id is not None:
            self.writes_acknowledged += 1
        self._invoked.append(operation.invoke_us)
        self._left.append(self.clock.now_us() if operation.return_us is None else operation.return_us)
        after = self.last_op.get(operation.client, 0)
        self.last_op[operation.client] = operation.op
        self._lines.append(self._encode(msgspec.structs.replace(operation, after=after).as_operation()))
        if len(self._lines) >= FLUSH_LINES:
            self.flush()

    def overlapping(self, start_us: int, end_us: int) -> int:
        """The number of recorded operations for which a client was waiting at some time in this interval."""
        return sum(
            invoked <= end_us and left >= start_us for invoked, left in zip(self._invoked, self._left, strict=True)
        )

    def recorded(self) -> list[ObjectOperation]:
        """All operations so far."""
        self.flush()
        return read_operations(self._path)

    def flush(self) -> None:
        if self._lines:
            self._file.write(b"\n".join(self._lines) + b"\n")
            self._lines.clear()
        self._file.flush()

    def close(self) -> None:
        self.flush()
        self._file.close()
