"""The clients' history: each operation with its invocation and return, as the checker reads it from history.ndjson.

`ok`: the operation took effect, and the line has its result. `failed`: it certainly had no effect. `unknown`: it may
take effect at any time after its invocation, or never, so it has no return.

When a client retries after an unknown attempt, it keeps the write id, and all attempts are one operation: one line from
the invocation of the first to the return of the last. This is exact, because the checked promise is that a write id
takes effect once: whichever attempt did it lies in that span. If an unknown attempt is followed by a refusal, the
operation stays unknown, as the first request may still be in flight. The same holds if a delete's retry succeeds
without being reported as a replay: a delete that changed nothing is not remembered.

Times are microseconds since the start of the run, on the harness's monotonic clock; run.json relates them to the wall
clock.
"""

import asyncio
import time
from array import array
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal

import msgspec

Kind = Literal["put", "get", "delete", "list", "mark", "tag", "copy", "list_versions"]
"""`mark` creates a delete marker; `delete` removes the object, or one version."""
Outcome = Literal["ok", "failed", "unknown"]
FLUSH_LINES: Final = 500


class ListedVersion(msgspec.Struct, frozen=True, array_like=True):
    """A version or a delete marker in a listing. Version 0 is S3's `null` version."""

    path: str
    version: int
    is_latest: bool
    deleted: bool
    etag: str | None


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """One line of history.ndjson. ETags have no quotes; `sha256` and `size_bytes` describe the body written or read.

    These fields allow the operation to be repeated. `tried`: the nodes that a write was sent to, in order (`node` is
    the last). `span`: the first and last byte that a get requested. `page`: the number of paths per page. `of_version`:
    the version that a get or delete named, and `made_by` the operation that made it, as far as the client knew.
    `source`: the path that was copied, and `source_version` its version, if one was named. `parts`: the number of parts
    of an upload, 0 for a simple put; it was completed `hold_s` after the last. `like`: the operation whose bytes it
    sent, "" for its own.

    `used_id` is the id of an earlier write that was reused for this one, "" for its own. `is_id_traced`: do the nodes'
    traces have write ids as clients send them? `request` is the id under which they have its events.

    `note` is the user metadata written or read; `modified` is the Last-Modified header of a get.

    `version` is the id of the version that was made or read. `versioned`: the write makes a version of its own.

    `after` is the number of the client's previous operation, 0 for its first; the recorder sets it.
    """

    client: str
    op: int
    kind: Kind
    path: str
    node: str
    invoke_us: int
    return_us: int | None
    outcome: Outcome
    status: int | None = None
    write_id: str | None = None
    condition: str = "none"
    condition_etag: str | None = None
    condition_generation: int | None = None
    generation: int | None = None
    etag: str | None = None
    deleted: bool | None = None
    size_bytes: int | None = None
    sha256: str | None = None
    note: str | None = None
    modified: str | None = None
    paths: list[tuple[str, int]] | None = None
    tried: tuple[str, ...] = ()
    span: tuple[int, int] | None = None
    page: int | None = None
    of_version: int | None = None
    made_by: str | None = None
    version: int | None = None
    versioned: bool = False
    source: str | None = None
    source_version: int | None = None
    parts: int = 0
    hold_s: float = 0.0
    like: str = ""
    used_id: str = ""
    is_id_traced: bool = True
    request: str = ""
    listed: list[tuple[str, str]] | None = None
    versions: list[ListedVersion] | None = None
    after: int = 0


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

    def record(self, operation: Operation) -> None:
        self.outcomes[operation.outcome] += 1
        self.kinds[operation.kind] += 1
        if operation.outcome == "ok" and operation.write_id is not None:
            self.writes_acknowledged += 1
        self._invoked.append(operation.invoke_us)
        self._left.append(self.clock.now_us() if operation.return_us is None else operation.return_us)
        after = self.last_op.get(operation.client, 0)
        self.last_op[operation.client] = operation.op
        self._lines.append(self._encode(msgspec.structs.replace(operation, after=after)))
        if len(self._lines) >= FLUSH_LINES:
            self.flush()

    def overlapping(self, start_us: int, end_us: int) -> int:
        """The number of recorded operations for which a client was waiting at some time in this interval."""
        return sum(
            invoked <= end_us and left >= start_us for invoked, left in zip(self._invoked, self._left, strict=True)
        )

    def recorded(self) -> list[Operation]:
        """All operations so far."""
        self.flush()
        return msgspec.json.Decoder(Operation).decode_lines(self._path.read_bytes())

    def flush(self) -> None:
        if self._lines:
            self._file.write(b"\n".join(self._lines) + b"\n")
            self._lines.clear()
        self._file.flush()

    def close(self) -> None:
        self.flush()
        self._file.close()
