"""The audit log of one node, kept in a local SQLite database so that it works without a quorum.

An event is synced to disk before its request goes on. Concurrent requests share one transaction.

Each kind of event has its own size limit, so a flood of denials never displaces a change. When a kind exceeds its
limit, the oldest events of its largest source are deleted. A source is one operation of one account. The attempts of
running requests have room beyond the limit, because these requests may yet be denied.

While the disk accepts no writes, events are queued in memory and requests continue, because it must be possible to
revoke a key on a full disk. During that time, each change is also written to the node's ordinary log.

In place of the events that it has dropped, the log keeps one *gap* for each kind. A gap is an event that has the time
of the newest dropped event, and that matches any text. So a search finds it on reaching the incomplete period.
"""

import asyncio
import os
import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Annotated, Final, Literal, TypeVar, get_args

import apsw
import msgspec
import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock, make_directory_durably
from impl.base.errors import DiskFailed, NotReady

AuditKind = Literal["change", "denial", "object"]
Result = TypeVar("Result")

WAITING_MAX: Final = 20_000
"""The maximum number of unwritten events of one kind. Further events are dropped and counted as lost."""
WAIT_S: Final = 2.0
"""The longest time for which a request waits until its audit event is on disk."""
FLUSH_EVERY_S: Final = 1.0
"""The interval at which the log tries again to write the events that the disk has not accepted."""
PAGE_MAX: Final = 1000
FILE: Final = "events.sqlite"
BEHIND: Final = "behind"
"""The name of an empty file that exists while writes fail. At a start, it shows that queued events were lost."""
ATTEMPTED: Final = 0
"""The status of a change whose outcome has not been recorded."""
GAP: Final = "audit_events_dropped"
"""The operation of an event that stands for dropped events."""
_KINDS: Final[tuple[AuditKind, ...]] = get_args(AuditKind)
_GAP_SOURCE: Final = f'["","{GAP}"]'
_SOURCE: Final = "json_extract(json, '$.account', '$.operation')"
_SCHEMA: Final = f"""
    pragma locking_mode = exclusive; pragma journal_mode = wal; pragma synchronous = full;
    create table if not exists events (kind text, number integer, id text unique, json text, unique (kind, number));
    create index if not exists sources on events (kind, {_SOURCE}, number);
"""
_INSERT: Final = f"""
    insert or ignore into events select ?1, ifnull(max(number), 0) + 1, ?2, ?3 from events where kind = ?1
    returning kind, {_SOURCE}
"""
_REMOVE: Final = f"delete from events where id = ? returning kind, {_SOURCE}"
_COUNT: Final = f"select {_SOURCE}, count(*) from events where kind = ? group by 1"
_TRIM: Final = f"""
    delete from events where rowid in
    (select rowid from events where kind = ? and {_SOURCE} = ? order by number limit ?)
    returning json_extract(json, '$.time_ms')
"""
_IDS: Final = f"select id from events indexed by sources where kind = ? and {_SOURCE} = ?"
_SELECT: Final = f"""
    select json from events where id >= ? and id < ? and ? in ('', kind)
    and (instr(json, ?) or instr(json, '"operation":"{GAP}"')) order by id desc limit ?
"""

log = structlog.get_logger(__name__)


class AuditEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The audit record of a request that changed something, may have done so, or was denied.

    A change may or may not have happened if `status` is 5xx, or if it is 0 because no outcome has been recorded. The
    operation `audit_events_dropped` is no request: the node lacks events of that kind, none of them newer than this.

    If the sender was not authenticated, `principal` is "" and `access_key_id` is only the key that the sender claimed.
    `details` holds the request's arguments that contain no secret. `denial` is the reference to pass to `amberio iam
    explain`.
    """

    time_ms: int
    kind: AuditKind
    node: str
    request_id: str
    operation: str
    resource: str
    status: int
    error: str = ""
    principal: str = ""
    account: str = ""
    access_key_id: str = ""
    source_ip: str = ""
    details: str = ""
    denial: str = ""

    @property
    def id(self) -> str:
        """An identifier that is unique in the cluster and sorts in the order of time."""
        is_partial = self.kind == "denial" and self.status == 200  # Such a request has a second event.
        return f"{self.time_ms:015}-{self.request_id}{'-denial' if is_partial else ''}"


class AuditQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A query for the newest `limit` audit events, at or after `since_ms`, whose JSON contains the text `search`.

    If `kind` is given, only events of that kind match. To get older events, pass the `cursor` of the previous page.
    """

    kind: AuditKind | None = None
    search: str = ""
    since_ms: int = 0
    cursor: str = "~"
    limit: Annotated[int, msgspec.Meta(ge=1, le=PAGE_MAX)] = 100

    def matches(self, event: AuditEvent) -> bool:
        """Return whether an event satisfies this query. The condition must be the same as that of `_SELECT`."""
        is_in_range = self.since_ms <= event.time_ms and event.id < self.cursor
        has_text = self.search in _json(event) or event.operation == GAP
        return is_in_range and self.kind in (None, event.kind) and has_text


def newest(events: Sequence[AuditEvent], limit: int) -> list[AuditEvent]:
    """Return the newest `limit` events, newest first and without duplicates."""
    return sorted(set(events), key=lambda event: event.id, reverse=True)[:limit]


class AuditLog(Job):
    """The job that records and searches the audit events of one node.

    Args:
        directory: The directory of the database, which is created with the first event. None keeps the log in memory.
        events_max: The number of events of each kind to keep.
        node_id: The node that gaps name.
    """

    def __init__(self, directory: Path | None, events_max: int, clock: Clock, node_id: str) -> None:
        self.tasks = (BackgroundTask("audit", self.flush, every(clock, FLUSH_EVERY_S), waits_first=True),)
        self._node_id = node_id
        self._database = _Database(directory and directory / FILE, events_max, node_id)
        self._thread = ThreadPoolExecutor(1, "audit")
        self._writing = asyncio.Lock()
        self._next_flush: asyncio.Task[None] | None = None
        self._waiting: dict[AuditKind, dict[str, AuditEvent | None]] = {kind: {} for kind in _KINDS}
        """The unwritten events by id, with a gap under the key GAP. None stands for the removal of an attempt."""
        self._recorded = Counter({(kind,): 0 for kind in _KINDS})
        self._lost = 0
        self._is_behind = self._is_closed = False
        self.trouble: str | None = None
        """The error message of the last write to disk, or None if that write succeeded."""
        if directory is not None and os.path.exists(directory / BEHIND):  # noqa: PTH110 - it raises no error
            for kind in _KINDS:
                self._waiting[kind][GAP] = _gap(kind, node_id, clock.now_ms())

    async def add(self, events: Sequence[AuditEvent], attempt: AuditEvent | None = None) -> None:
        """Record events in place of `attempt`, which an earlier call has added, and wait until they are on disk.

        The wait ends after `WAIT_S`. Once the disk has failed or been that slow, no call waits until a write succeeds.
        A change that is not on disk is written to the node's ordinary log as a warning. No error is raised.
        """
        if attempt is not None:
            self._queue(attempt, is_removed=True)
        for event in events:
            self._queue(event)
        if not self._is_behind:
            flushing = self._next_flush = self._next_flush or asyncio.create_task(self.flush())
            await asyncio.wait((flushing,), timeout=WAIT_S)
            self._is_behind |= not flushing.done()
        for event in events:
            if self._is_behind and event.kind == "change":
                reason = self.trouble or "slow disk"
                log.warning("audit event not on disk", reason=reason, **msgspec.structs.asdict(event))

    async def flush(self) -> None:
        """Write all queued events in one transaction.

        If the write fails, no error is raised. The events stay queued, and `trouble` holds the reason.
        """
        async with self._writing:
            self._next_flush = None
            batch = [(kind, *entry) for kind, waiting in self._waiting.items() for entry in waiting.items()]
            events = [event for _, _, event in batch if event is not None]
            replaced = [key for _, key, _ in batch]
            try:
                if batch:
                    await self._in_thread(lambda: self._database.write(events, replaced))
            except DiskFailed as error:
                self.trouble, self._is_behind = str(error), True
                return
            self.trouble, self._is_behind = None, False
            for kind, key, event in batch:
                if self._waiting[kind][key] is event:
                    del self._waiting[kind][key]

    async def find(self, query: AuditQuery) -> list[AuditEvent]:
        """Return the events that match a query, newest first, including gaps and events that are not yet on disk.

        Raises:
            DiskFailed: The database cannot be read.
        """
        queued = (event for waiting in self._waiting.values() for event in waiting.values())
        found = [event for event in queued if event is not None and query.matches(event)]
        replaced = {key for waiting in self._waiting.values() for key in waiting}
        wider = msgspec.structs.replace(query, limit=query.limit + len(replaced))
        stored = await self._in_thread(lambda: self._database.select(wider))
        return newest(found + [event for event in stored if event.id not in replaced], query.limit)

    async def move_to(self, directory: Path, others: Sequence[Path]) -> None:
        """Keep the log in `directory` from now on, and merge the logs in the directories `others` into it.

        Each directory whose log has been merged is deleted.

        Raises:
            DiskFailed: A database cannot be read or written.
            NotReady: The log is closed.
        """

        def move() -> None:
            if self._database.file != directory / FILE:
                with suppress(apsw.Error):  # its disk may have failed
                    self._database.close()
                self._database = _Database(directory / FILE, self._database.events_max, self._node_id)
            for file in (other / FILE for other in others if (other / FILE).exists()):
                self._database.absorb(file)
                shutil.rmtree(file.parent)

        async with self._writing:
            if self._is_closed:
                raise NotReady("the node is stopping")
            await self._in_thread(move)

    async def close(self) -> None:
        """Write the queued events and close the database. Give up after `WAIT_S` if the disk hangs."""
        self._is_closed = True
        await super().close()
        with suppress(TimeoutError, DiskFailed):
            async with asyncio.timeout(WAIT_S):
                await self.flush()
                await self._in_thread(self._database.close)
        self._is_behind = True
        self._thread.shutdown(wait=False)

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics that count recorded and lost audit events."""
        yield metrics.AUDIT_EVENTS.by(self._recorded)
        yield metrics.AUDIT_LOST.of(self._lost)

    def _queue(self, event: AuditEvent, *, is_removed: bool = False) -> None:
        waiting = self._waiting[event.kind]
        if len(waiting) < WAITING_MAX or event.id in waiting:
            waiting[event.id] = None if is_removed else event
            self._recorded[event.kind,] += event.status != ATTEMPTED
        elif not is_removed:
            self._lost += 1
            earlier = waiting.get(GAP) or event
            waiting[GAP] = _gap(event.kind, self._node_id, max(event.time_ms, earlier.time_ms))

    async def _in_thread(self, work: Callable[[], Result]) -> Result:
        if self._database.file is None:
            return work()
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except (apsw.Error, OSError, msgspec.DecodeError) as error:
            raise DiskFailed(f"the audit log {self._database.file} cannot be used: {error}") from None


class _Database:
    """The SQLite database of an audit log. All methods block, and must be called from the same thread."""

    def __init__(self, file: Path | None, events_max: int, node_id: str) -> None:
        self.file = file
        self.events_max = events_max
        self._node_id = node_id
        self._connection: apsw.Connection | None = None
        self._counts: dict[AuditKind, Counter[str]] = {}
        self._running: set[str] = set()
        """The ids of the attempts that this process has written, and whose outcomes it has yet to write."""

    def write(self, events: Sequence[AuditEvent], replaced: Sequence[str]) -> None:
        """Call `insert`, and keep the file BEHIND for as long as that fails. An empty file fits on most full disks."""
        behind = self.file and self.file.with_name(BEHIND)
        self._running.difference_update(replaced)
        self._running.update(event.id for event in events if event.status == ATTEMPTED and event.operation != GAP)
        try:
            self.insert(events, replaced)
        except (apsw.Error, OSError):
            if behind is not None:
                with suppress(OSError):
                    behind.touch()
            raise
        if behind is not None:
            behind.unlink(missing_ok=True)

    def insert(self, events: Sequence[AuditEvent], replaced: Sequence[str] = ()) -> None:
        """Remove the events with the ids `replaced`, and add those of `events` whose ids the database then lacks."""
        counts, self._counts = self._counts, {}  # counted again if the transaction fails
        with self._opened() as connection:
            for kind, source in connection.executemany(_REMOVE, ((one,) for one in replaced)):
                if kind in counts:
                    counts[kind][source] -= 1
            for kind in {event.kind for event in events} - counts.keys():
                counts[kind] = Counter(dict(connection.execute(_COUNT, (kind,))))
            for kind, source in connection.executemany(_INSERT, map(_row, events)):
                counts[kind][source] += 1
            for kind, by_source in counts.items():
                self._trim(kind, by_source)
        self._counts = counts

    def select(self, query: AuditQuery) -> list[AuditEvent]:
        if self.file is not None and not self.file.exists():
            return []
        bound = (f"{query.since_ms:015}", query.cursor, query.kind or "", query.search, query.limit)
        return [msgspec.json.decode(text, type=AuditEvent) for (text,) in self._opened().execute(_SELECT, bound)]

    def absorb(self, file: Path) -> None:
        """Copy the events of another audit database into this one, skipping duplicates."""
        with closing(_Database(file, self.events_max, self._node_id)) as other:
            rows = other._opened().execute("select json from events order by id")
            while page := list(islice(rows, PAGE_MAX)):
                self.insert([msgspec.json.decode(text, type=AuditEvent) for (text,) in page])

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def _trim(self, kind: AuditKind, by_source: Counter[str]) -> None:
        """Drop events until a kind is within its limit, and keep only its newest gap, which does not count."""
        connection, has_new_gap = self._opened(), by_source.pop(_GAP_SOURCE, 0) > 0
        limit = self.events_max + (min(len(self._running), WAITING_MAX) if kind == "change" else 0)
        while (excess := by_source.total() - limit) > 0:
            ((source, count),) = by_source.most_common(1)
            dropped = min(excess, count // 10 + 1)  # then another source may be the largest
            (time_ms,) = max(connection.execute(_TRIM, (kind, source, dropped)))
            connection.execute(_INSERT, _row(_gap(kind, self._node_id, time_ms))).fetchall()
            by_source[source] -= dropped
            has_new_gap = True
        if has_new_gap:
            connection.executemany(_REMOVE, sorted(connection.execute(_IDS, (kind, _GAP_SOURCE)))[:-1]).fetchall()

    def _opened(self) -> apsw.Connection:
        if self._connection is None:
            if self.file is not None:
                make_directory_durably(self.file.parent)
            connection = apsw.Connection(str(self.file or ":memory:"))
            try:
                connection.execute(_SCHEMA).fetchall()
            except apsw.Error:
                connection.close()
                raise
            self._connection = connection
        return self._connection


def _gap(kind: AuditKind, node_id: str, time_ms: int) -> AuditEvent:
    unique = f"{node_id}-{kind}-dropped"
    return AuditEvent(time_ms=time_ms, kind=kind, node=node_id, request_id=unique, operation=GAP, resource="", status=0)


def _row(event: AuditEvent) -> tuple[str, str, str]:
    return event.kind, event.id, _json(event)


def _json(event: AuditEvent) -> str:
    return msgspec.json.encode(event).decode()
