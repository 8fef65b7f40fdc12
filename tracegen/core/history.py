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
    """The monotonic clock that all of a run's operations share. It counts microseconds since its creation.

    Args:
        monotonic_s: The underlying clock, in seconds. It may be simulated.
        epoch_ms: The wall-clock time of the creation, in milliseconds since 1970. By default it is the current time.
    """

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic, epoch_ms: int | None = None) -> None:
        self._monotonic_s = monotonic_s
        self._zero_s = monotonic_s()
        self.epoch_ms_at_zero_us = time.time_ns() // 1_000_000 if epoch_ms is None else epoch_ms

    def now_us(self) -> int:
        return self.us_at(self._monotonic_s())

    def us_at(self, monotonic_s: float) -> int:
        """Convert a reading of the underlying monotonic clock to microseconds since the start of the run."""
        return int((monotonic_s - self._zero_s) * 1e6)


class Recorder:
    """The writer of a run's history file. It also keeps the counts of operations that faults wait for.

    The file at `path` is overwritten, and is complete after `close`. Calls from several threads need a lock.
    """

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
        """The number of operations recorded so far."""
        return len(self._invoked)

    def write_begins(self, node: str) -> None:
        """Announce that a client is about to send a write to this node, which completes the `next_write` futures.

        Call this in the event loop's thread.
        """
        for waiting in self._awaited.pop(node, ()):
            if not waiting.done():
                waiting.set_result(None)

    def next_write(self, node: str) -> asyncio.Future[None]:
        """Return a future that completes when a client next begins a write to this node."""
        waiting: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._awaited.setdefault(node, []).append(waiting)
        return waiting

    def record(self, operation: Operation, *, is_write: bool) -> None:
        """Append an operation to the history, once it has ended or its client has given up on it.

        If `is_write` is true and the outcome is "ok", the operation counts towards `writes_acknowledged`.
        """
        self.outcomes[operation.outcome] += 1
        self.functions[operation.function] += 1
        self.writes_acknowledged += is_write and operation.outcome == "ok"
        self._invoked.append(operation.invoke_us)
        self._left.append(self.clock.now_us() if operation.return_us is None else operation.return_us)
        self._file.write(encode_line(operation))

    def record_fault(self, fault: Fault) -> None:
        self._file.write(encode_line(fault))

    def overlapping(self, start_us: int, end_us: int) -> int:
        """Return the number of recorded operations for which a client was waiting at some time in this interval."""
        return sum(
            invoked <= end_us and left >= start_us for invoked, left in zip(self._invoked, self._left, strict=False)
        )

    def close(self) -> None:
        self._file.close()
