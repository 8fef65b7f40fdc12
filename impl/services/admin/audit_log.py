"""The audit log of one node, kept in a local SQLite database so that it works without a quorum.

Each kind of event has its own size limit, so a flood of denials never displaces a change. When a kind exceeds its
limit, the oldest events of its largest source are deleted. A source is one operation of one account.

While the disk accepts no writes, events are queued in memory and requests continue, because it must be possible to
revoke a key on a full disk. During that time, each change is also written to the node's ordinary log.
"""

import asyncio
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
from impl.base.errors import DiskFailed

AuditKind = Literal["change", "denial", "object"]
Result = TypeVar("Result")

WAITING_MAX: Final = 20_000
"""The maximum number of unwritten events of one kind. Further events are dropped and counted as lost."""
WAIT_S: Final = 2.0
"""The longest time for which a response is delayed until its audit event is on disk."""
FLUSH_EVERY_S: Final = 1.0
"""The interval at which queued events are written to disk in the background."""
PAGE_MAX: Final = 1000
FILE: Final = "events.sqlite"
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
_COUNT: Final = f"select {_SOURCE}, count(*) from events where kind = ? group by 1"
_TRIM: Final = f"""
    delete from events where rowid in
    (select rowid from events where kind = ? and {_SOURCE} = ? order by number limit ?)
"""
_SELECT: Final = """
    select json from events where id >= ? and id < ? and ? in ('', kind) and instr(json, ?) order by id desc limit ?
"""

log = structlog.get_logger(__name__)


class AuditEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The audit record of a request that changed something, may have done so (`status` 5xx), or was denied.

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
        return f"{self.time_ms:015}-{self.request_id}"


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
        return is_in_range and self.kind in (None, event.kind) and self.search in _json(event)


def newest(events: Sequence[AuditEvent], limit: int) -> list[AuditEvent]:
    """Return the newest `limit` events, newest first and without duplicates."""
    return sorted(set(events), key=lambda event: event.id, reverse=True)[:limit]


class AuditLog(Job):
    """The job that records and searches the audit events of one node.

    Args:
        directory: The directory of the database, which is created with the first event. None keeps the log in memory.
        events_max: The number of events of each kind to keep.
    """

    def __init__(self, directory: Path | None, events_max: int, clock: Clock) -> None:
        self.tasks = (BackgroundTask("audit", self.flush, every(clock, FLUSH_EVERY_S), waits_first=True),)
        self._database = _Database(directory and directory / FILE, events_max)
        self._thread = ThreadPoolExecutor(1, "audit")
        self._writing = asyncio.Lock()
        self._waiting: dict[AuditKind, list[AuditEvent]] = {kind: [] for kind in get_args(AuditKind)}
        self._recorded = Counter({(kind,): 0 for kind in self._waiting})
        self._lost = 0
        self.trouble: str | None = None
        """The error message of the last write to disk, or None if that write succeeded."""

    def add(self, event: AuditEvent) -> None:
        """Queue an event for the next `flush`. If the queue is full, drop the event and count it as lost."""
        if len(self._waiting[event.kind]) >= WAITING_MAX:
            self._lost += 1
            return
        self._waiting[event.kind].append(event)
        self._recorded[event.kind,] += 1

    async def add_durably(self, event: AuditEvent) -> None:
        """Record an event, and wait until it is on disk.

        If the write fails or takes longer than `WAIT_S`, the event is written to the node's ordinary log as a warning.
        No error is raised.
        """
        self.add(event)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(self.flush()), WAIT_S)
            if self.trouble is None:
                return
        log.warning("audit event not on disk", reason=self.trouble or "slow disk", **msgspec.structs.asdict(event))

    async def flush(self) -> None:
        """Write all queued events in one transaction.

        If the write fails, no error is raised. The events stay queued, and `trouble` holds the reason.
        """
        async with self._writing:
            events = [event for waiting in self._waiting.values() for event in waiting]
            if not events:
                return
            try:
                await self._in_thread(lambda: self._database.insert(events))
            except DiskFailed as error:
                self.trouble = str(error)
                return
            self.trouble = None
            for kind, count in Counter(event.kind for event in events).items():
                del self._waiting[kind][:count]

    async def find(self, query: AuditQuery) -> list[AuditEvent]:
        """Return the events that match a query, newest first, including events that are not yet on disk.

        Raises:
            DiskFailed: The database cannot be read.
        """
        waiting = [event for events in self._waiting.values() for event in events if query.matches(event)]
        return newest(waiting + await self._in_thread(lambda: self._database.select(query)), query.limit)

    async def move_to(self, directory: Path, others: Sequence[Path]) -> None:
        """Keep the log in `directory` from now on, and merge the logs in the directories `others` into it.

        Each directory whose log has been merged is deleted.

        Raises:
            DiskFailed: A database cannot be read or written.
        """

        def move() -> None:
            if self._database.file != directory / FILE:
                with suppress(apsw.Error):  # its disk may have failed
                    self._database.close()
                self._database = _Database(directory / FILE, self._database.events_max)
            for file in (other / FILE for other in others if (other / FILE).exists()):
                self._database.absorb(file)
                shutil.rmtree(file.parent)

        async with self._writing:
            await self._in_thread(move)

    async def close(self) -> None:
        """Write the queued events and close the database. Give up after `WAIT_S` if the disk hangs."""
        await super().close()
        with suppress(TimeoutError, DiskFailed):
            async with asyncio.timeout(WAIT_S):
                await self.flush()
                await self._in_thread(self._database.close)
        self._thread.shutdown(wait=False)

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics that count recorded and lost audit events."""
        yield metrics.AUDIT_EVENTS.by(self._recorded)
        yield metrics.AUDIT_LOST.of(self._lost)

    async def _in_thread(self, work: Callable[[], Result]) -> Result:
        if self._database.file is None:
            return work()
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except (apsw.Error, OSError, msgspec.DecodeError) as error:
            raise DiskFailed(f"the audit log {self._database.file} cannot be used: {error}") from None


class _Database:
    """The SQLite database of an audit log. All methods block, and must be called from the same thread."""

    def __init__(self, file: Path | None, events_max: int) -> None:
        self.file = file
        self.events_max = events_max
        self._connection: apsw.Connection | None = None
        self._counts: dict[AuditKind, Counter[str]] = {}

    def insert(self, events: Sequence[AuditEvent]) -> None:
        counts, self._counts = self._counts, {}  # counted again if the transaction fails
        with self._opened() as connection:
            for kind in {event.kind for event in events} - counts.keys():
                counts[kind] = Counter(dict(connection.execute(_COUNT, (kind,))))
            for kind, source in connection.executemany(_INSERT, ((one.kind, one.id, _json(one)) for one in events)):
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
        with closing(_Database(file, self.events_max)) as other:
            rows = other._opened().execute("select json from events order by id")
            while page := list(islice(rows, PAGE_MAX)):
                self.insert([msgspec.json.decode(text, type=AuditEvent) for (text,) in page])

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def _trim(self, kind: AuditKind, by_source: Counter[str]) -> None:
        while (excess := by_source.total() - self.events_max) > 0:
            ((source, count),) = by_source.most_common(1)
            dropped = min(excess, count // 10 + 1)  # then another source may be the largest
            self._opened().execute(_TRIM, (kind, source, dropped))
            by_source[source] -= dropped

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


def _json(event: AuditEvent) -> str:
    return msgspec.json.encode(event).decode()
