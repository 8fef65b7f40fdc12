"""Follows the events of real nodes as they are written, so that faults can begin at them.

The watcher polls the files that the checker reads after the run. It skips malformed lines, which the checker reports.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.trace.logs import kind_of
from checker.trace.mapping import lookup
from tracegen.core.calling import describe
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.core.nemesis import Capability
from tracegen.core.scenario import Scenario, followable_manifest
from tracegen.core.system import Node, System
from tracegen.faults.events import WatchedEvent
from tracegen.faults.registry import needs_of

POLL_S: Final = 0.005
READ_BYTES_MAX: Final = 1 << 18
"""The most that one poll reads from one file, because the same thread runs the proxies between the nodes."""
STAMP_RESOLUTION_US: Final = 1000

Record = dict[str, Any]
_decode: Final = msgspec.json.Decoder(Record).decode


class EventWatcher:
    """The reader of all nodes' events during a run. Create it once the nodes have started, and keep `run` running.

    Raises:
        HarnessError: The system's events cannot be followed.
    """

    def __init__(self, system: System, scenario: Scenario, traces: Path, clock: RunClock) -> None:
        self._system = system
        self._manifest = followable_manifest(system.manifest_path)
        self._kinds = frozenset((*self._manifest.kinds, *scenario.event_kinds()))
        self._traces = traces
        self._pattern = self._manifest.log.files.removeprefix("traces/") if self._manifest.log else "*.ndjson"
        self._clock = clock
        self._trusts_stamps = Capability.CLOCK not in needs_of(scenario).values()
        self._tails: dict[Path, _Tail] = {}
        self._logs = [(node, _Tail(node.log, 0)) for node in system.cluster.values() if self._manifest.log]
        self._from_us = clock.now_us()
        self._polled_us = 0
        self._counts: Counter[tuple[str, ...]] = Counter()
        """The number of events so far, by kind and the values of the kind's `branches`."""
        self._logged_us: dict[tuple[str, str], int] = {}
        self._listeners: list[Callable[[WatchedEvent], None]] = []
        self._is_stopped = False

    async def run(self) -> None:
        """Read new events until `stop` is called.

        Raises:
            HarnessError: `System.event` failed, or it is unclear which node logged an event.
        """
        while not self._is_stopped:
            self._poll()
            await asyncio.sleep(POLL_S)

    def stop(self) -> None:
        self._is_stopped = True

    async def first(self, matches: Callable[[WatchedEvent], bool]) -> WatchedEvent:
        """Wait for the first matching event that is logged from now on, and return it."""
        found: asyncio.Future[WatchedEvent] = asyncio.get_running_loop().create_future()
        armed_us = self._clock.now_us()
        self._poll()

        def listener(event: WatchedEvent) -> None:
            if not found.done() and event.logged_us >= armed_us - 2 * STAMP_RESOLUTION_US and matches(event):
                found.set_result(replace(event, waited_s=(event.logged_us - armed_us) / 1e6))

        self._listeners.append(listener)
        try:
            return await found
        finally:
            self._listeners.remove(listener)

    def rarest_s(self, kinds: Collection[str]) -> float:
        """Return the mean interval of the rarest branch of these kinds, or infinity if a kind has not occurred yet."""
        if not {kind for kind, *_ in self._counts}.issuperset(kinds):
            return math.inf
        return max(self._mean_interval_s(branch) for branch in self._counts if branch[0] in kinds)

    def _mean_interval_s(self, branch: tuple[str, ...]) -> float:
        return max(POLL_S, (self._polled_us - self._from_us) / 1e6) / self._counts[branch]

    def _poll(self) -> None:
        before_us, self._polled_us = self._polled_us, self._clock.now_us()
        for path in self._traces.glob(self._pattern):
            if path not in self._tails:
                self._tails[path] = _Tail(path, before_us)
        for event in sorted(filter(None, self._new_events()), key=lambda event: event.logged_us):
            for listener in self._listeners:
                listener(event)

    def _new_events(self) -> Iterator[WatchedEvent | None]:
        for tail in self._tails.values():
            since_us, lines = tail.read(self._polled_us)
            for line in lines:
                with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError, CannotCheck):
                    yield self._event(_decode(line), tail.path, since_us)
        for node, tail in self._logs:
            since_us, lines = tail.read(self._polled_us)
            for record in filter(None, (self._converted(node, line) for line in lines)):
                with suppress(CannotCheck):
                    yield self._event(record, tail.path, since_us, node.name)

    def _converted(self, node: Node, line: bytes) -> Record:
        try:
            return dict(self._system.event(node, line.decode("utf-8", "surrogateescape").removesuffix("\r")) or {})
        except Exception as error:  # the plug-in's code
            raise HarnessError(f"event raised {describe(error)}") from None

    def _event(self, record: Record, file: Path, since_us: int, node: str = "") -> WatchedEvent | None:
        """Count a record that was written after `since_us`, and return it as an event, or None if it is not one."""
        if (kind := self._kind_of(record, file)) not in self._kinds:
            return None
        node, branch = node or self._node_of(record, file), self._branch_of(record, kind)
        interval_s = (self._polled_us - self._logged_us.get((node, kind), 0)) / 1e6
        self._logged_us[node, kind] = self._polled_us
        self._counts[branch] += 1
        logged_us, mean_s = self._stamp_us(record) or since_us, self._mean_interval_s(branch)
        return WatchedEvent(kind, node, interval_s=interval_s, logged_us=logged_us, mean_interval_s=mean_s)

    def _kind_of(self, record: Record, file: Path) -> str:
        if self._manifest.log is None:
            return str(record.get("event"))
        kind = kind_of(record, self._manifest, str(file))
        return kind.name if kind else ""

    def _branch_of(self, record: Record, name: str) -> tuple[str, ...]:
        kind = self._manifest.kinds.get(name)
        paths = [kind.sources[field].path or field for field in kind.branches] if kind else []
        return name, *(str(lookup(record, path)) for path in paths)

    def _node_of(self, record: Record, file: Path) -> str:
        log, nodes = self._manifest.log, self._system.cluster
        if (named := str(lookup(record, log.node if log and log.node else "node"))) in nodes:
            return named
        if (named := file.name.partition(".")[0]) in nodes:
            return named
        raise HarnessError(
            f"{file}: `when` needs to know which of {', '.join(nodes)} logged an event; "
            "use that name as the event's node, or begin the file's name with it and a dot"
        )

    def _stamp_us(self, record: Record) -> int | None:
        """Return a record's `time_ms` on the run's clock, rounded down, or None if it is missing or cannot be right."""
        time_ms = record.get("time_ms")
        if not self._trusts_stamps or not isinstance(time_ms, int | float):
            return None
        # the epoch was rounded down, which would make the event look more recent than it is
        stamp_us = (time_ms - self._clock.epoch_ms_at_zero_us) * 1000 - STAMP_RESOLUTION_US
        return int(stamp_us) if 0 <= stamp_us <= self._clock.now_us() else None


@dataclass
class _Tail:
    """The position in a growing file. Everything that is still unread was written after `since_us`."""

    path: Path
    since_us: int
    inode: int = 0
    offset: int = 0
    unfinished: bytes = b""

    def read(self, now_us: int) -> tuple[int, list[bytes]]:
        """Return a time before which none of the new complete lines was written, and those lines."""
        since_us, chunk = self.since_us, b""
        with suppress(FileNotFoundError, IsADirectoryError):
            chunk = self._next_chunk()
        if len(chunk) < READ_BYTES_MAX:
            self.since_us = now_us
        self.offset += len(chunk)
        *lines, self.unfinished = (self.unfinished + chunk).split(b"\n")
        return since_us, lines

    def _next_chunk(self) -> bytes:
        status = self.path.stat()
        if status.st_ino != self.inode or status.st_size < self.offset:  # the node has rotated the file
            self.inode, self.offset, self.unfinished = status.st_ino, 0, b""
        if status.st_size == self.offset:
            return b""
        with self.path.open("rb") as file:
            file.seek(self.offset)
            return file.read(READ_BYTES_MAX)
