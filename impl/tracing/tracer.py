"""Writes trace events: one NDJSON file for each incarnation of a node, consistent with the state that they describe.

There are two kinds of event. A *durable* event (an acceptor's step) is inserted in the same transaction as the register
that it changed (`impl/storage/registers.py`), and gets its line once the transaction is on disk. A *volatile* event
gets its line when it happens. The event loop writes all lines, so one counter numbers them without gaps, and `flush`
writes them out before any message or response that depends on them.

A kill can lose only lines that were not flushed. The durable events among them are still in the database, and the next
incarnation completes the file with them (`complete`). A trace therefore matches the disk exactly.

If `share` is below 1, a hash selects the paths to trace, and all nodes select the same ones. Events that concern all
paths are still written, but others, such as those of lists, stripes and fences, are not. A trace with `bytes_max`
rotates (`impl/tracing/segments.py`).

If tracing is off, there is no file, ids are "", and everything here returns immediately.
"""

import os
import re
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from contextvars import ContextVar
from itertools import count
from pathlib import Path
from typing import Final, Protocol

import msgspec
import structlog
import xxhash

from impl.base.environment import Disk, RealDisk
from impl.base.errors import ConfigError
from impl.base.model import Register
from impl.base.requester import CLIENT_REQUEST
from impl.protocol import events
from impl.protocol.acceptor import known
from impl.tracing.segments import Rotated, schema_of, segment_file, segments_of, trace_file, trim

ON_EVENT: Final[ContextVar[Callable[[events.TraceEvent, str], None] | None]] = ContextVar("on_event", default=None)
"""A callback that gets each volatile event of the current request and its id, to link a span to the trace."""
ON_LINE: Final[ContextVar[Callable[[bytes], None] | None]] = ContextVar("on_line", default=None)
"""A callback that gets each trace line as it is added. The simulator uses it to inject faults at events."""

SEGMENTS: Final = 16
"""The number of segments into which a rotating trace's `bytes_max` is divided."""
TOUCHED_MAX: Final = 2**16
"""The maximum number of paths whose state at startup is recorded in a rotating trace.

The checker does not require these records in such a trace, because every step says what state it found.
"""

log = structlog.get_logger(__name__)
_encode = msgspec.json.Encoder().encode


class Tracer(Protocol):
    """The interface through which a node records the events that are checked against the specifications.

    Call the methods only on the event loop. Events are buffered, so `flush` must be called before any message or
    response that depends on them is sent. `enabled` is false if tracing is off.
    """

    enabled: bool
    is_complete: bool
    """True if everything is traced: all paths, lists, stripes, lookups and pages."""

    def traces(self, path: str) -> bool:
        """Return whether the events of this path are written. If they are not, the caller need not build them."""
        ...

    def new_id(self) -> str:
        """Return an id that is unique in the cluster's traces, or "" unless everything is traced."""
        ...

    def emit(self, event: events.TraceEvent) -> str:
        """Add a volatile event, which is one that no database transaction records, and return its id.

        The id is `<node>.<incarnation>.<seq>`, or "" if the event is not traced.
        """
        ...

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        """Add an event whose database transaction is already on disk, and return its id, or "" without tracing.

        Args:
            encoded: The event as a JSON object.
            commit: The number of the event in its disk's database.
            disk: The number of that disk.
        """
        ...

    def touch(self, path: str, found: Register | None) -> None:
        """Record the state in which a restarted node found a register. Only the first call for a path counts.

        Call this before any other event of the path. `found` is None if the register's row was corrupt.
        """
        ...

    def touch_without_disk(self, path: str) -> None:
        """Record that a restarted node first used a path while the disk of its register was out of service.

        Call this instead of `touch`, before any other event of the path.
        """
        ...

    def rotate(self) -> None:
        """Continue a size-limited trace in a new segment file, unless the current segment is empty."""
        ...

    def flush(self) -> None:
        """Write the buffered events to the file, so that they survive a kill of the process."""

    def close(self) -> None: ...

    def abandon(self) -> None:
        """Close the file without writing anything more, as a kill would."""
        ...


class NoTrace:
    """The `Tracer` of a node whose tracing is off. It writes nothing, and returns "" for every id."""

    enabled = False
    is_complete = False

    def traces(self, path: str) -> bool:
        return False

    def new_id(self) -> str:
        return ""

    def rotate(self) -> None:
        return None

    def emit(self, event: events.TraceEvent) -> str:
        return ""

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        return ""

    def touch(self, path: str, found: Register | None) -> None:
        return None

    def touch_without_disk(self, path: str) -> None:
        return None

    def flush(self) -> None:
        return None

    def close(self) -> None:
        return None

    def abandon(self) -> None:
        return None


class FileTrace:
    """A `Tracer` that writes one JSON line for each event to `<directory>/<node>.<incarnation>.ndjson`.

    The constructor raises ConfigError if the file cannot be opened. If a later write fails, the process exits.

    Args:
        flushed: A callback that gets (commit number, disk number) of each disk's last durable event after a flush.
        share: The fraction of paths to trace, from 0 to 1.
        bytes_max: The limit for all traces of the node, which is kept by rotating and deleting the oldest segments.
            None means that the trace never rotates.
    """

    enabled = True

    def __init__(
        self,
        directory: Path,
        node_id: str,
        incarnation: int,
        now_ms: Callable[[], int],
        flushed: Callable[[int, int], None],
        disk: Disk | None = None,
        buffer_bytes: int = 2**18,
        *,
        share: float = 1.0,
        bytes_max: int | None = None,
    ) -> None:
        self.is_complete = share == 1
        self._share = None if self.is_complete else share
        self._hash_end = int(share * 2**64)
        self._bytes_max = bytes_max
        self._node_id = node_id
        self._file = trace_file(directory, node_id, incarnation)
        self._segment_begin = 0
        self._is_full = False
        self._commits: dict[int, int] = {}
        self._writer = _Lines(self._file, node_id, incarnation, 0, disk or RealDisk(), buffer_bytes)
        self._incarnation = incarnation
        self._ids = count(1)
        self._now_ms = now_ms
        self._flushed = flushed
        self._last_commits: dict[int, int] = {}
        # bounded by TOUCHED_MAX, or else by the trace, which has a line for each
        self._touched: set[str] = set()

    def start(self, cluster_id: str, nodes: tuple[str, ...], cluster_version: int) -> None:
        """Write and flush the Start event, which must be the first line of the trace."""
        started = events.Start(events.SCHEMA, cluster_id, nodes, self._share, cluster_version)
        self._writer.add(_encode(started), self._now_ms())
        self.flush()
        self.rotate()  # or a node that keeps restarting might never delete anything

    def traces(self, path: str) -> bool:
        return self.is_complete or xxhash.xxh3_64_intdigest(path.encode()) < self._hash_end

    def new_id(self) -> str:
        return f"{self._node_id}.{self._incarnation}-{next(self._ids)}" if self.is_complete else ""

    def emit(self, event: events.TraceEvent) -> str:
        if not self.is_complete and not (
            self.traces(event.path) if isinstance(event, events.Event) else isinstance(event, events.OfAllPaths)
        ):
            return ""
        encoded = _encode(event)
        if (request := CLIENT_REQUEST.get()) and not request.is_finished and isinstance(event, events.OF_REQUESTS):
            encoded = b'{"request":%b,%b' % (_encode(request.id), encoded[1:])
        event_id = self._writer.add(encoded, self._now_ms())
        if (on_event := ON_EVENT.get()) is not None:
            on_event(event, event_id)
        return event_id

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        self._last_commits[disk] = commit
        return self._writer.add(encoded, self._now_ms(), commit, disk)

    def touch(self, path: str, found: Register | None) -> None:
        if not self._is_first_touch(path) or found is None:  # the event of its recovery says that it was corrupt
            return
        head = found.head if found.accepted else None
        self.emit(
            events.Restart(
                path=path,
                promised=known(found.promised),
                accepted=known(found.accepted),
                generation=found.generation,
                etag=head.etag if head else None,
                deleted=head.deleted if head else False,
                versions=head.version_ids if head else (),
                archived=found.archived,
                finalized=found.is_finalized,
            )
        )

    def touch_without_disk(self, path: str) -> None:
        if self._is_first_touch(path):
            self.emit(events.RestartWithoutDisk(path=path))

    def _is_first_touch(self, path: str) -> bool:
        # the first incarnation finds no earlier state to record
        if self._incarnation == 1 or path in self._touched or not self.traces(path):
            return False
        if self._bytes_max is not None and len(self._touched) >= TOUCHED_MAX:
            return False
        self._touched.add(path)
        return True

    def flush(self) -> None:
        if self._writer.flush():
            self._report_flushed()
        if self._bytes_max is not None and (self._writer.end - self._segment_begin) * SEGMENTS >= self._bytes_max:
            self.rotate()

    def rotate(self) -> None:
        writer, directory = self._writer, self._file.parent
        writer.flush()
        if self._bytes_max is None or writer.is_closed or writer.end == self._segment_begin:
            return
        self._report_flushed()
        self._segment_begin = writer.end  # also after an error, which is then retried a segment later
        try:
            Rotated(writer.seq, self._now_ms(), self._commits, events.SCHEMA).write(self._file)
            writer.continue_in(segment_file(self._file, writer.end))
            was_full = self._is_full
            self._is_full = bool(trim(directory, self._node_id, self._bytes_max - self._bytes_max // SEGMENTS))
            if self._is_full and not was_full:
                log.warning("traces have reached trace.bytes_max; the oldest were deleted", bytes_max=self._bytes_max)
        except OSError as error:
            log.error("the trace cannot be rotated", directory=str(directory), error=error.strerror)

    def _report_flushed(self) -> None:
        for disk, commit in self._last_commits.items():
            self._flushed(commit, disk)
        self._commits |= self._last_commits
        self._last_commits.clear()

    def close(self) -> None:
        """Write the Stop event, which marks a clean end, and then flush and close the file."""
        self._writer.add(_encode(events.Stop()), self._now_ms())
        if self._writer.flush():  # without rotating: `complete` looks for this line in the last segment
            self._report_flushed()
        self._writer.close()

    def abandon(self) -> None:
        self._writer.close()


class _Lines:
    """Numbers lines and appends them to a file, many in one write. If the file cannot be written, the process ends."""

    def __init__(self, file: Path, node_id: str, incarnation: int, seq: int, disk: Disk, buffer_bytes: int) -> None:
        self._buffer_bytes = buffer_bytes
        try:
            self._out = disk.open_to_append(file)
        except OSError as error:
            raise ConfigError(f"{file}: cannot be written: {error.strerror}; check trace.directory") from None
        self._file = file
        self._prefix = f"{node_id}.{incarnation}."
        self._begin = f'{{"node":"{node_id}","incarnation":{incarnation},"seq":'.encode()
        self._disk = disk
        self._lines: list[bytes] = []
        self._size_bytes = 0
        self.seq = seq
        self.end = 0
        """The bytes written so far."""

    @property
    def is_closed(self) -> bool:
        return self._out.closed

    def continue_in(self, file: Path) -> None:
        """Append to another file from now on. Raises OSError."""
        out, self._out, self._file = self._out, self._disk.open_to_append(file), file
        out.close()

    def add(self, encoded: bytes, time_ms: int, commit: int = 0, disk: int = 1) -> str:
        """Add one line; `encoded` is the event's own JSON object, which is never empty. Returns the event's id."""
        self.seq = seq = self.seq + 1
        committed = b'"commit":%d,' % commit if commit else b""
        if disk != 1:
            committed += b'"disk":%d,' % disk
        line = b'%b%d,"time_ms":%d,%b%b\n' % (self._begin, seq, time_ms, committed, encoded[1:])
        self._lines.append(line)
        if (on_line := ON_LINE.get()) is not None:
            on_line(line)
        self._size_bytes += len(line)
        if self._size_bytes > self._buffer_bytes:
            self.flush()
        return f"{self._prefix}{seq}"

    def flush(self) -> bool:
        """Write the buffered lines, and return True. Return False if there are none, or the file is closed."""
        if not self._lines or self._out.closed:
            return False
        view = memoryview(b"".join(self._lines))
        self._lines.clear()
        self._size_bytes = 0
        self.end += len(view)
        try:
            while view:
                view = view[self._out.write(view) :]
        except OSError as error:
            # nothing may proceed before its event is written; the next start completes the trace
            log.critical(
                "the trace cannot be written; this process is exiting", file=str(self._file), error=error.strerror
            )
            os._exit(1)
        return True

    def close(self) -> None:
        """Close the file, and drop the lines that were not flushed."""
        self._lines.clear()
        self._out.close()


_SEQ: Final = re.compile(
    rb'^\{"node":"[^"]*","incarnation":\d+,"seq":(\d+),"time_ms":(\d+),(?:"commit":(\d+),(?:"disk":(\d+),)?)?'
)
TAIL_BYTES: Final = 4 * 1024 * 1024


def complete(
    directory: Path, node_id: str, incarnation: int, durable: Iterable[tuple[int, bytes]], disk: int = 1
) -> int:
    """Append to the trace of a killed incarnation the durable events that it lacks, and return their number.

    A torn last line is cut off first. An incarnation that never wrote a whole line is left without a file. If an
    earlier release wrote the trace, its events are appended as that release stored them.

    If the node has several disks, call this function for each in turn. Each disk's events are in order, and a missing
    event of one disk cannot have been caused by a missing event of another. The reason is that no step is visible
    before its line is added, and all lines added by then are flushed before the commit of anything that is decided
    later (`impl/storage/registers.py`).

    Args:
        durable: The (commit number, encoded event) pairs in the database of one disk, in order.
        disk: The number of that disk.
    """
    segments = [segment for segment in segments_of(directory, node_id) if segment.incarnation == incarnation]
    if not segments:
        return 0
    file = segments[-1].file(directory)
    _cut_torn_line(file)
    if file.stat().st_size == 0 and segments[-1].begin == 0:
        file.unlink()
        return 0
    left = list(durable)
    if not left:
        return 0
    trace = trace_file(directory, node_id, incarnation)
    rotated, is_current = Rotated.read(trace), schema_of(trace) == events.SCHEMA
    earlier = (rotated.seq, rotated.time_ms, rotated.commits.get(disk, 0))
    seq, time_ms, commit = map(max, _last_line(file, disk), earlier)
    missing = [(number, encoded) for number, encoded in left if number > commit]
    has_stop = bool(missing) and _cut_stop(file)
    lines = _Lines(file, node_id, incarnation, seq - has_stop, RealDisk(), TAIL_BYTES)
    for number, encoded in missing:
        if is_current:
            _add_unsent(lines, encoded, time_ms, number, disk)
        else:
            lines.add(encoded, time_ms, number, disk)
    if has_stop:
        lines.add(_encode(events.Stop()), time_ms)
    lines.flush()
    lines.close()
    return len(missing)


def _add_unsent(lines: _Lines, encoded: bytes, time_ms: int, commit: int, disk: int) -> None:
    """Add a durable event that its incarnation never flushed, and on which no message therefore depends."""
    claim = msgspec.json.decode(encoded, type=events.Claim) if encoded.startswith(b'{"event":"Claim"') else None
    if claim is None or claim.next is None:
        lines.add(encoded, time_ms, commit, disk)
        return
    cause = lines.add(_encode(msgspec.structs.replace(claim, is_unsent=True)), time_ms, commit, disk)
    lines.add(_encode(events.PromiseNext(path=claim.path, cause=(cause,), ballot=claim.next)), time_ms)


def _cut_stop(file: Path) -> bool:
    """Remove the last line of a trace if it is a Stop event, and return whether it was.

    A node whose sync fails stops cleanly, yet that commit may be on the disk, and its events belong before Stop.
    """
    with file.open("r+b") as opened:
        size_bytes = opened.seek(0, os.SEEK_END)
        opened.seek(max(0, size_bytes - TAIL_BYTES))
        last = b"".join(opened.read().splitlines(keepends=True)[-1:])
        is_stop = last.endswith(b"," + _encode(events.Stop())[1:] + b"\n")
        if is_stop:
            opened.truncate(size_bytes - len(last))
    return is_stop


def _cut_torn_line(file: Path) -> None:
    with file.open("r+b") as opened:
        size_bytes = opened.seek(0, os.SEEK_END)
        opened.seek(max(0, size_bytes - TAIL_BYTES))
        tail = opened.read()
        end = tail.rfind(b"\n") + 1
        if end < len(tail):
            opened.truncate(size_bytes - len(tail) + end)


def _last_line(file: Path, disk: int) -> tuple[int, int, int]:
    """Return the `seq` and the time of a trace's last line, and the number of a disk's last durable event.

    Each value is 0 if there is no such line.
    """
    with file.open("rb") as opened:
        end = opened.seek(0, os.SEEK_END)
        last: tuple[int, int] | None = None
        while end:
            begin = max(0, end - TAIL_BYTES)
            opened.seek(begin)
            text = opened.read(end - begin)
            # a piece begins in the middle of a line, which belongs to the piece before it
            whole_from = text.find(b"\n") + 1 if begin else 0
            found, commit = _scan_back(text[whole_from:], disk)
            last = last or found
            if last is not None and commit:
                return last[0], last[1], commit
            end = begin + whole_from
            assert whole_from or not begin, "a line is shorter than a piece"
        return (last[0], last[1], 0) if last is not None else (0, 0, 0)


def _scan_back(text: bytes, disk: int) -> tuple[tuple[int, int] | None, int]:
    last: tuple[int, int] | None = None
    for line in reversed(text.splitlines()):
        found = _SEQ.match(line)
        if found is None:
            continue
        last = last or (int(found[1]), int(found[2]))
        if found[3] and int(found[4] or 1) == disk:
            return last, int(found[3])
    return last, 0


class SharedTrace:
    """A trace of the log tier, volumes or the cache, which all nodes append to one file.

    The order of the lines is real time, so this works only for clusters on one machine, and in the simulator. The
    manifests of LogTiering.tla, Volume.tla and Cache.tla describe the events.

    `write` gets each event as a line of JSON. If it is None, tracing is off. `node` and `fields` are added to every
    event.
    """

    def __init__(self, write: Callable[[bytes], object] | None = None, node: str = "", **fields: str) -> None:
        self.is_on = write is not None
        self._write = write
        self._fields = {"node": node, **fields}

    def bind(self, **fields: str) -> "SharedTrace":
        """Return a trace that writes to the same place, and adds these fields to every event."""
        return SharedTrace(self._write, **self._fields, **fields)

    def emit(self, event: str, **fields: object) -> None:
        """Write a line of JSON with the event's name, the bound fields and these fields, unless tracing is off."""
        if self._write is not None:
            self._write(line := msgspec.json.encode({"event": event, **self._fields, **fields}) + b"\n")
            if (on_line := ON_LINE.get()) is not None:
                on_line(line)


def open_shared_trace(section: str, file: Path | None, node_id: str, closing: ExitStack) -> SharedTrace:
    """Open for appending the trace file that all nodes share, or return a disabled trace if `file` is None.

    Args:
        section: The configuration section whose `trace_file` this is, for the error message.
        file: The path of the file, which is on none of the node's data disks.
        closing: The stack that will close the file.

    Raises:
        ConfigError: The file cannot be opened.
    """
    if file is None:
        return SharedTrace()
    try:
        return SharedTrace(closing.enter_context(RealDisk().open_to_append(file)).write, node_id)
    except OSError as error:
        raise ConfigError(f"{section}.trace_file is {file}: {error.strerror}; name a writable file") from None
