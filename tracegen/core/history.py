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

from checker.history import Fault, Operation, encode_line


class RunClock:
    """The one clock of a run, in microseconds since its creation. It can be based on a simulated clock."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic, epoch_ms: int | None = None) -> None:
        self._monotonic_s = monotonic_s
        self._zero_s = monotonic_s()
        self.epoch_ms_at_zero_us = time.time_ns() // 1_000_000 if epoch_ms is None else epoch_ms

    def now_us(self) -> int:
        return self.us_at(self._monotonic_s())

    def us_at(self, monotonic_s: float) -> int:
        """A reading of the underlying clock, as a time of the run."""
        return int((monotonic_s - self._zero_s) * 1e6)


class Recorder:
    """Writes the history, and counts what the schedule of faults waits for."""

    def __init__(self, path: Path, clock: RunClock) -> None:
        self.clock = clock
        self.outcomes: Counter[str] = Counter(ok=0, failed=0, unknown=0)
        self.functions: Counter[str] = Counter()
        self.writes_acknowledged = 0
        self._file = path.open("wb")
        self._invoked = array("q")
        self._left = array("q")
        self._awaited: dict[str, list[asyncio.Future[None]]] = {}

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

    def record(self, operation: Operation, *, is_write: bool) -> None:
        """Add an operation that has ended, or that its client has given up."""
        self.outcomes[operation.outcome] += 1
        self.functions[operation.function] += 1
        self.writes_acknowledged += is_write and operation.outcome == "ok"
        self._invoked.append(operation.invoke_us)
        self._left.append(self.clock.now_us() if operation.return_us is None else operation.return_us)
        self._file.write(encode_line(operation))

    def record_fault(self, fault: Fault) -> None:
        self._file.write(encode_line(fault))

    def overlapping(self, start_us: int, end_us: int) -> int:
        """The number of recorded operations for which a client was waiting at some time in this interval."""
        return sum(
            invoked <= end_us and left >= start_us for invoked, left in zip(self._invoked, self._left, strict=False)
        )

    def close(self) -> None:
        self._file.close()
