"""Starts a node's HTTP workers, restarts those that die or hang, and hands each new S3 connection to one of them.

The node accepts all connections itself. It can therefore keep the connections of other nodes and of operators, spread
the rest evenly, and serve clients itself while no worker is running.
"""

import asyncio
import os
import re
import socket
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from math import ceil, inf
from typing import Any, Final

import structlog
from prometheus_client import Metric

from impl.api.http.connection import HTTP2_METHOD
from impl.api.http.listener import DRAIN_POLL_S
from impl.api.http.router import Router
from impl.api.s3.api import OTHERS
from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.host.child_python import module_command, module_path
from impl.server import logging as logs
from impl.server.http_workers import messages
from impl.server.http_workers.channel import Channel
from impl.server.http_workers.messages import RELEASES, RELOADS, Configuration, Report, Samples, ToWorker
from impl.server.http_workers.serving import WorkerCalls
from impl.server.http_workers.totals import summed, with_samples
from impl.server.server import Server

REPORT_EVERY_S: Final = 1.0
REPORT_S: Final = 1.0
"""The timeout for a worker's report. A worker that exceeds it gets no new connections until the report arrives."""
HUNG_REPORTS: Final = 30
"""The number of reporting periods without a report after which a worker is killed.

Periods are counted instead of seconds because they do not pass while the node itself is paused.
"""
RESTART_S: Final = (0.1, 30.0)
"""The minimum and maximum delay before a worker is restarted.

The delay doubles with each restart, and is reset once a worker has run for longer than the maximum.
"""
START_S: Final = 10.0
"""The time after the node's start during which new connections wait until all workers are running.

A connection never moves to another process, so early connections would otherwise be spread unevenly.
"""
FIRST_BYTES_S: Final = 1.0
"""The time to wait for the first bytes of a connection. If none arrive, the node serves the connection itself."""
PEEK_BYTES: Final = 4096
SURPLUS_FACTOR: Final = 1.25
"""The multiple of the mean number of connections above which a worker closes its surplus connections.

The clients then reconnect, so that a restarted worker gets its share again.
"""

_TARGET: Final = re.compile(rb"[A-Z]+ (/\S*) ")
_OTHERS: Final = tuple(prefix.encode() for prefix in OTHERS)
_TLS_HEADER_BYTES: Final = 5

log = structlog.get_logger(__name__)


class _Process:
    """The node's handle on one worker process. `connections` includes those handed over since the last report."""

    def __init__(self, name: str, channel: Channel) -> None:
        self.name = name
        self.channel = channel
        self.report = Report()
        self.reporting: asyncio.Task[None] | None = None
        self.connections = 0
        self.silent_periods = 0
        self.is_responsive = False

    async def start(self, counters_descriptor: int) -> None:
        """Start the worker process. Raises OSError if that fails, and the channel is then lost."""
        ours, theirs = socket.socketpair()
        with theirs:
            await self.channel.loop.connect_accepted_socket(lambda: self.channel, ours)
            self._socket, for_connections = socket.socketpair(type=socket.SOCK_DGRAM)
            self._socket.setblocking(False)
            with for_connections:
                self.process = _spawn(self.name, (theirs.fileno(), for_connections.fileno(), counters_descriptor))

    async def end(self) -> int:
        """Kill the worker process, and return its exit code."""
        self.process.kill()
        self.channel.close()
        self._socket.close()
        return await asyncio.to_thread(self.process.wait)

    def give(self, accepted: socket.socket, has_tls: bool) -> bool:
        """Send an accepted connection to the worker, and return whether that succeeded."""
        try:
            socket.send_fds(self._socket, [bytes([has_tls])], [accepted.fileno()])
        except OSError:
            return False
        self.connections += 1
        return True

    async def ask(self, message: ToWorker, kind: Any) -> Any:
        """Call the worker, and return its result decoded as `kind`. Raises AmberioError if the worker exits."""
        return messages.decoder(kind)(await self.channel.begin(messages.encode(message)).result())


class HttpWorkers(Job):
    """The pool of processes that serve a node's S3 connections.

    Args:
        count: The number of workers.
        router: The node's own router for clients, which serves the requests that workers forward.
        configuration: A function that returns the workers' current configuration, labelled with the given version. Call
            `reconfigure` whenever its result changes.
        has_http2: Whether the node also serves HTTP/2. Such connections stay in the node.
    """

    def __init__(
        self,
        count: int,
        server: Server,
        router: Router,
        clock: Clock,
        configuration: Callable[[int], Configuration],
        *,
        has_http2: bool,
    ) -> None:
        self._count = count
        self._server = server
        self._clock = clock
        self._has_http2 = has_http2
        self._counters_file = messages.new_counters()
        self._counters = counters = messages.counters_in(self._counters_file.fileno())
        self._calls = WorkerCalls(server, router, counters, lambda: configuration(counters[RELOADS]))
        self._running: dict[int, _Process] = {}
        self._starts = 0
        self._delays_s = dict.fromkeys(range(1, count + 1), RESTART_S[0])
        self._starting = set(self._delays_s)
        self._have_started = asyncio.Event()
        self._started_by_s = clock.monotonic_s() + START_S
        self._is_leaving = False
        self._counted_by_ended: Samples = []
        self._refreshing = asyncio.Lock()
        self._refreshed_s = -inf
        server.runtime.leases.released.subscribe(partial(self._raise_counter, RELEASES))
        self.reconfigure = partial(self._raise_counter, RELOADS)
        server.rate_limits.changed.subscribe(self.reconfigure)
        server.origins.resolver.site.replaced_changed.subscribe(self.reconfigure)
        self.tasks = (
            *map(self._task_of, self._delays_s),
            BackgroundTask("reports of HTTP workers", self._supervise, every(clock, REPORT_EVERY_S), waits_first=True),
        )

    async def take(self, accepted: socket.socket, has_tls: bool) -> bool:
        """Offer a new connection to the least loaded worker, and return whether a worker took it.

        If the result is False, the node must serve the connection itself. This method implements `accepting.Take`.
        """
        if self._is_leaving or self._server.takeover.step:
            return False
        if (self._has_http2 or not has_tls) and not is_for_workers(await _first_bytes(accepted), has_tls):
            return False
        if self._starting and (wait_s := self._started_by_s - self._clock.monotonic_s()) > 0:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._have_started.wait(), wait_s)
        responsive = (worker for worker in self._running.values() if worker.is_responsive and not self._is_leaving)
        return any(worker.give(accepted, has_tls) for worker in sorted(responsive, key=lambda each: each.connections))

    async def refresh(self) -> None:
        """Fetch a report from each responsive worker, so that `in_flight`, the metrics and the logs are current."""
        asked_s = self._clock.monotonic_s()
        async with self._refreshing:
            if self._refreshed_s < asked_s:
                self._refreshed_s = self._clock.monotonic_s()
                await self._get_reports(balances=False)

    def in_flight(self) -> int:
        """Return the number of requests in progress in all workers, as of their last reports."""
        return sum(worker.report.in_flight for worker in self._running.values())

    def close_after_responses(self) -> None:
        """Make the workers close each connection after its next response, in preparation for a shutdown.

        From now on, no worker gets a new connection or is restarted.
        """
        self._is_leaving = True
        for worker in self._running.values():
            worker.channel.begin(messages.encode(messages.LeaveService()))

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool]) -> int:
        """Let the workers finish their requests, stop the workers, and return the number of connections cut.

        The wait ends after about `drain_s`, or as soon as `is_urgent` returns true.
        """
        self._is_leaving = True
        deadline_s = self._clock.monotonic_s() + drain_s + REPORT_S
        serving = [worker for worker in self._running.values() if worker.connections or worker.is_responsive]
        cuts = [asyncio.create_task(self._drain(worker, drain_s)) for worker in serving]
        while not all(cut.done() for cut in cuts) and self._clock.monotonic_s() < deadline_s and not is_urgent():
            await self._clock.sleep(DRAIN_POLL_S)
        await self.close()
        return sum(await asyncio.gather(*cuts))

    async def close(self) -> None:
        """Kill the workers."""
        await super().close()
        self._counters_file.close()

    def collect(self) -> Iterator[Metric]:
        serving = sum(worker.is_responsive for worker in self._running.values())
        return worker_metrics(serving, max(0, self._starts - self._count), self._calls.forwarded)

    def totals(self, families: Iterable[Metric]) -> Iterator[Metric]:
        """Return the node's metrics with the workers' values added.

        Counters include the last reports of workers that have exited, so they never decrease.
        """
        reports = [worker.report for worker in self._running.values()]
        reported = (samples for report in reports for samples in (report.counted, report.gauged))
        return with_samples(families, summed(self._counted_by_ended, *reported))

    def _raise_counter(self, counter: int) -> None:
        self._counters[counter] += 1

    def _task_of(self, number: int) -> BackgroundTask:
        async def wait() -> None:
            await self._clock.sleep(self._delays_s[number])
            self._delays_s[number] = min(2 * self._delays_s[number], RESTART_S[1])

        return BackgroundTask(f"HTTP worker {number}", partial(self._run, number), wait, waits_first=False)

    async def _run(self, number: int) -> None:
        """Run a worker until it ends."""
        if self._is_leaving:
            return
        self._starts += 1
        began_s, lost = self._clock.monotonic_s(), asyncio.Event()
        channel = Channel(self._calls.serve, first_number=0, on_lost=lost.set, before_bytes=self._server.runtime.flush)
        worker = _Process(f"w{self._starts}", channel)
        try:
            await worker.start(self._counters_file.fileno())
        except OSError as error:
            self._has_started(number)
            log.error("an HTTP worker cannot start", reason=error.strerror)
            return
        self._running[number] = worker
        log.info("HTTP worker started", worker=worker.name, pid=worker.process.pid)
        try:
            worker.reporting = asyncio.create_task(self._get_report(worker, 0))
            worker.reporting.add_done_callback(lambda _: self._has_started(number))
            await lost.wait()
        finally:
            del self._running[number]
            self._counted_by_ended = summed(self._counted_by_ended, worker.report.counted)
            exit_code = await worker.end()
        log.error("an HTTP worker has ended", worker=worker.name, exit_code=exit_code, connections=worker.connections)
        if self._clock.monotonic_s() - began_s > RESTART_S[1]:
            self._delays_s[number] = RESTART_S[0]

    def _has_started(self, number: int) -> None:
        self._starting.discard(number)
        if not self._starting:
            self._have_started.set()

    async def _supervise(self) -> None:
        self._server.rate_limits.refresh_if_due()  # as requests that the node serves itself would have it
        async with self._refreshing:
            await self._get_reports(balances=True)
        for worker in self._running.values():
            worker.silent_periods += 1
            if worker.silent_periods == HUNG_REPORTS:
                log.error("an HTTP worker does not respond; killing it", worker=worker.name)
                worker.process.kill()

    async def _get_reports(self, *, balances: bool) -> None:
        asked = [worker for worker in self._running.values() if worker.is_responsive]
        if not asked:
            return
        allowed = ceil(SURPLUS_FACTOR * sum(worker.connections for worker in asked) / len(asked)) if balances else inf
        for worker in asked:
            worker.reporting = asyncio.create_task(self._get_report(worker, int(max(0, worker.connections - allowed))))
        await asyncio.wait([worker.reporting for worker in asked if worker.reporting], timeout=REPORT_S)
        for worker in asked:
            worker.is_responsive = worker.reporting is not None and worker.reporting.done()

    async def _get_report(self, worker: _Process, surplus: int) -> None:
        given = worker.connections
        with suppress(AmberioError):  # it has ended
            worker.report = report = await worker.ask(messages.GetReport(surplus), Report)
            worker.connections += report.connections - given
            worker.is_responsive, worker.silent_periods = True, 0
            logs.remember(report.log)
            for bucket, traffic in report.traffic.items():
                self._server.origins.cache.traffic(bucket).add(traffic)

    async def _drain(self, worker: _Process, drain_s: float) -> int:
        try:
            cut: int = await worker.ask(messages.Drain(drain_s), int)
        except AmberioError:
            return worker.connections
        return cut


def worker_metrics(serving: int = 0, restarts: int = 0, forwarded: int = 0) -> Iterator[Metric]:
    """Yield the metrics of the worker pool. The defaults describe a node without workers.

    The CPU time is 0 here, because the workers add it in their own reports.
    """
    yield metrics.HTTP_WORKERS.of(serving)
    yield metrics.HTTP_WORKER_RESTARTS.of(restarts)
    yield metrics.HTTP_WORKER_CPU_SECONDS.of(0)
    yield metrics.HTTP_FORWARDED.of(forwarded)


def is_for_workers(first_bytes: bytes, has_tls: bool) -> bool:
    """Return whether the first bytes of a connection suggest an S3 client, which a worker can serve.

    In case of doubt the result is False, because the node can serve any connection.
    """
    if has_tls:  # the protocols that a ClientHello offers are in plain text (RFC 7301), and gRPC offers only h2
        record_bytes = _TLS_HEADER_BYTES + int.from_bytes(first_bytes[3:_TLS_HEADER_BYTES])
        return b"\x08http/1.1" in first_bytes or (len(first_bytes) >= record_bytes and b"\x02h2" not in first_bytes)
    found = None if first_bytes.startswith(HTTP2_METHOD) else _TARGET.match(first_bytes)
    return found is not None and not found[1].startswith(_OTHERS)


def _spawn(name: str, descriptors: tuple[int, ...]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        module_command("impl.server.http_workers.worker", name, *map(str, descriptors)),
        stdin=subprocess.DEVNULL,
        pass_fds=descriptors,
        env=os.environ | module_path(),
        start_new_session=True,  # Ctrl-C is for the node, which lets all requests finish
    )


async def _first_bytes(accepted: socket.socket) -> bytes:
    """Return a connection's first bytes without consuming them, or no bytes if the client is silent or has left."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(accepted.fileno(), readable.set)
    try:
        async with asyncio.timeout(FIRST_BYTES_S):
            await readable.wait()
        return accepted.recv(PEEK_BYTES, socket.MSG_PEEK)
    except OSError:  # includes TimeoutError
        return b""
    finally:
        loop.remove_reader(accepted.fileno())
