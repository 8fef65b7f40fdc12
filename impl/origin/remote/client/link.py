"""The state that a node's requests to one origin share: health, circuit breaker, limits and counters."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Clock
from impl.base.errors import NotAtOrigin, ObjectRefused, OriginError, OriginRefused, OriginUnavailable
from impl.base.metrics import Distribution
from impl.base.requester import if_missed
from impl.origin.definition.origin import Origin
from impl.origin.remote.client.admission import TransferLimit
from impl.origin.remote.client.cursors import Cursors

SILENT_AFTER_S: Final = 5.0
SLOWEST_DECAY: Final = 7 / 8
"""The factor by which each response reduces the remembered time of the slowest response."""
PROBE_WAIT_S: Final = 0.5
PROBE_EVERY_S: Final = 1.0
PROBE_BURST: Final = 16
BURST_S: Final = 0.1
WARN_EVERY_S: Final = 10.0
PROBE: Final = "probe"
"""The operation of a request that only tests the origin. The cluster's key may lack the permission for it."""
KEY_CODES: Final = (
    *("InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidSecurity", "AccountProblem", "RequestTimeTooSkewed"),
    *("ExpiredToken", "InvalidToken", "InvalidTokenId", "TokenRefreshRequired"),
)
"""The error codes with which S3 rejects the cluster's key or clock, whatever the request is."""

log = structlog.get_logger(__name__)


class Traffic(msgspec.Struct):
    """The counters of a node's cached reads and origin requests for one bucket, since the node's start.

    The metrics of the same names define each counter.
    """

    reads: int = 0
    read_bytes: int = 0
    misses: int = 0
    missed_bytes: int = 0
    stale_reads: int = 0
    fetches: int = 0
    fetched_bytes: int = 0
    requests: int = 0
    sent_bytes: int = 0
    trouble: str | None = None
    """The reason why the origin cannot be used, or None if it can. Only `OriginLink` sets this field."""

    def count(self, *, reads: int = 0, size_bytes: int = 0) -> None:
        """Count reads and bytes of the current client request, also as misses if it ever waits for the origin."""

        def count_miss() -> None:
            self.misses += reads
            self.missed_bytes += size_bytes

        self.reads += reads
        self.read_bytes += size_bytes
        if_missed(count_miss)

    def add(self, other: "Traffic", sign: int = 1) -> None:
        """Add the counters of `other` to these counters, or subtract them if `sign` is -1."""
        for name in self.__struct_fields__:
            if isinstance(count := getattr(other, name), int):
                setattr(self, name, getattr(self, name) + sign * count)

    def since(self, earlier: "Traffic") -> "Traffic":
        """Return the increase of each counter since the copy `earlier` was made."""
        (new := msgspec.structs.replace(self)).add(earlier, -1)
        return new


class Bandwidth:
    """A rate limiter that all of a node's transfers to an origin, or from it, share."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._free_at_s = 0.0
        self.is_limited = False
        """Whether the last transfer had a limit."""

    async def spend(self, size_bytes: int, bytes_per_s: int) -> None:
        """Wait until `size_bytes` more may be transferred within `bytes_per_s`. A rate of 0 is unlimited."""
        self.is_limited = bytes_per_s > 0
        if self.is_limited:
            now_s = self._clock.monotonic_s()
            self._free_at_s = max(self._free_at_s, now_s - BURST_S) + size_bytes / bytes_per_s
            try:
                await self._clock.sleep(max(self._free_at_s - now_s, 0))
            except asyncio.CancelledError:  # otherwise clients that have left would delay all later transfers
                self._free_at_s -= size_bytes / bytes_per_s
                raise


class Breaker:
    """A circuit breaker, which keeps requests from waiting for an origin that does not respond.

    The circuit opens when requests have gone unanswered for SILENT_AFTER_S, or for twice the time of the slowest recent
    response if that is longer. Any response closes it, even an error. While it is open, only probes are sent.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._reads = self._failures = 0
        self._silent_since_s = self._failed_s = self._slowest_s = 0.0
        self._probes: dict[asyncio.Task[None], float] = {}
        """The probes that wait for a response, with the monotonic times at which they began."""
        self._next_probe_s = -math.inf
        self.has_failed = False
        """Whether a request has failed or timed out since the last response. If not, the origin may just be slow."""

    @property
    def is_open(self) -> bool:
        """Whether the origin has left requests unanswered for too long, and has answered none since."""
        silent_until_s = self._clock.monotonic_s() if self._reads else self._failed_s
        return silent_until_s - self._silent_since_s > max(SILENT_AFTER_S, 2 * self._slowest_s)

    async def admits(self, probe: Callable[[], Coroutine[None, None, None]]) -> bool:
        """Return whether a request may be sent. While the circuit is open, that takes a response to a probe.

        Requests share a probe until it fails or is PROBE_EVERY_S old, and wait only for its first PROBE_WAIT_S. The
        probe goes on without them, so that a slow response closes the circuit too. Probes that fail at once are limited
        to one in PROBE_EVERY_S, after a burst of PROBE_BURST.

        Args:
            probe: Sends a read without asking this method, and raises nothing.
        """
        if not self.is_open:
            return True
        now_s, probed_s = self._clock.monotonic_s(), max(self._probes.values(), default=-math.inf)
        if now_s >= max(probed_s + PROBE_EVERY_S, self._next_probe_s):
            self._next_probe_s = max(self._next_probe_s, now_s - PROBE_BURST * PROBE_EVERY_S) + PROBE_EVERY_S
            self._probes[task := asyncio.create_task(probe())] = probed_s = now_s
            task.add_done_callback(self._probes.pop)
        if (wait_s := probed_s + PROBE_WAIT_S - now_s) > 0:
            await asyncio.wait([next(reversed(self._probes))], timeout=wait_s)
        return not self.is_open

    def cancel_probes(self) -> None:
        """Abandon the probes that are waiting for a response."""
        for probe in self._probes:
            probe.cancel()

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Count a read as waiting for its response while the block runs. The block must raise if there is none.

        Writes are not counted like this. They may take long to send, so they count only once they fail.
        """
        self._begin_silence(sent_s := self._clock.monotonic_s())
        self._reads += 1
        try:
            yield
            self._slowest_s = max(self._clock.monotonic_s() - sent_s, SLOWEST_DECAY * self._slowest_s)
        except asyncio.CancelledError:
            if self.is_open:  # A reader that gives up must not close the circuit.
                self._count_failure(sent_s)
            raise
        finally:
            self._reads -= 1

    def answered(self) -> None:
        """Record that a response has arrived."""
        self._silent_since_s, self._failures = self._clock.monotonic_s(), 0
        self.has_failed = False

    def unanswered(self, sent_s: float) -> None:
        """Record that a request, which was sent at this monotonic time, has failed without a response."""
        self.has_failed = True
        self._count_failure(sent_s)

    def _count_failure(self, sent_s: float) -> None:
        self._begin_silence(sent_s)
        self._failed_s, self._failures = self._clock.monotonic_s(), self._failures + 1

    def _begin_silence(self, at_s: float) -> None:
        if not self._reads and not self._failures:
            self._silent_since_s = max(self._silent_since_s, at_s)


class OriginLink(Collector):
    """The state of one node's requests to one origin. `name` is the origin's bucket, for the log and the metrics.

    Health checks, status commands, metrics and the log all report `traffic.trouble`, which has one of three causes:

    - An outage: the last request got no usable response. Any other response ends the outage.
    - The origin refuses all requests, until it answers one. An error code may show that at once. A mere denial may
      concern only one object, so it counts only if the probes that follow are denied as well (`Origins.probe`).
    - The origin takes no writes, as a failed write and then a test write have shown. Only a write ends that.
    """

    def __init__(self, clock: Clock, name: str = "") -> None:
        self._clock = clock
        self.name = name
        self.traffic = Traffic()
        self.up, self.down = Bandwidth(clock), Bandwidth(clock)
        self.uploads, self.downloads = TransferLimit(clock), TransferLimit(clock, has_deadlines=False)
        self.breaker = Breaker(clock)
        self.cursors = Cursors(clock)
        self.unsupported_headers = defaultdict[str, set[str]](set)
        """The optional headers that the origin rejects (fallbacks.py), by the id of its attachment."""
        self.regions: dict[tuple[str | None, str], str] = {}
        """The regions to which the origin has redirected requests, by endpoint and bucket."""
        self.outcomes = Counter[tuple[str, str]]()
        """The number of requests by their operation and their `Classification`, or "abandoned"."""
        self.times = defaultdict[str, Distribution](metrics.ORIGIN_SECONDS.series)
        self.retries = self.in_flight = self.waiting = self.corrupted = self.uploads_left = 0
        self.answers = 0
        """The number of requests that the origin has executed, or has answered with the state of an object."""
        self.outage: str | None = None
        self.write_failure: str | None = None
        self.is_write_denied = False
        """Whether a shared origin has denied a write, and has taken none since."""
        self.last_allowed: tuple[Origin, str] | None = None
        """The origin and the key of the object that was last read or written, which a probe may therefore read."""
        self.last_written: tuple[Origin, str] | None = None
        """The origin and the key of the object that was last written, beside which a probe may therefore write."""
        self.events = Counter[str]()
        """The number of the origin's event notifications by their outcome."""
        self.queue_trouble: str | None = None
        """The reason why the last poll of the event queue failed, or None. It does not affect the origin's health."""
        self._refusal: str | None = None
        self._denial: str | None = None
        self._has_warned = False
        self._warned_s = -math.inf

    @property
    def needs_probe(self) -> bool:
        """Whether a request has failed or was denied, and no request of its kind has been answered since."""
        return bool(self.outage or self._refusal or self._denial or self.is_write_denied)

    @contextmanager
    def request(self, operation: str, *, shows_absence: bool = True) -> Iterator[None]:
        """Count and time the request that the block sends, and update the origin's health from its outcome.

        If `shows_absence` is false, as for a HEAD, a 404 or a refusal may be a gateway's, and shows nothing.
        """
        began_s, outcome = self._clock.monotonic_s(), "abandoned"
        self.traffic.requests += 1
        self.in_flight += 1
        try:
            yield
            outcome = "answer"
            self._note_answer()
        except OriginError as error:
            outcome = error.classification
            if shows_absence or not isinstance(error, NotAtOrigin | OriginRefused):
                self.note_error(error, is_probe=operation == PROBE)
            raise
        finally:
            self.in_flight -= 1
            self.outcomes[operation, outcome] += 1
            self.times[operation].add(self._clock.monotonic_s() - began_s)

    def collect(self) -> Iterator[Metric]:
        return link_metrics([self])

    def note_error(self, error: OriginError, *, is_probe: bool = False) -> None:
        """Record what an error shows about the origin's health."""
        if error.classification == "answer":
            self._note_answer()
            return
        is_outage = isinstance(error, OriginUnavailable) or error.reply.status == 503
        self.outage = _reason(error) if is_outage else None
        if error.reply.code in (*KEY_CODES, "NoSuchBucket"):
            self._refusal = _reason(error)
        elif isinstance(error, OriginRefused) and not isinstance(error, ObjectRefused) and not is_probe:
            self._denial = _reason(error)
        self._report()

    def note_outage(self, reason: str) -> None:
        """Mark the origin as unreachable, because a request could not be sent or its sender has given up waiting."""
        self.outage = self.outage or reason
        self._report()

    def note_probes_denied(self) -> None:
        """Mark the origin as unusable after it has refused all probes, if it has also refused a real request."""
        self._refusal = self._refusal or self._denial
        self._report()

    def note_writes(self, error: OriginError | None) -> None:
        """Record the error with which the origin rejects all writes, or that it accepts them if `error` is None."""
        self.is_write_denied &= error is not None
        self.write_failure = None if error is None else f"it takes no writes: {_reason(error)}"
        self._report()

    def _note_answer(self) -> None:
        self.answers += 1
        self.outage = self._refusal = self._denial = None
        self._report()

    def _report(self) -> None:
        trouble = self.traffic.trouble = self.outage or self._refusal or self.write_failure
        if not self.name or bool(trouble) == self._has_warned:  # a command reports its errors itself
            return
        if not trouble:
            log.info("the origin can be used again", bucket=self.name)
            self._has_warned = False
        elif (now_s := self._clock.monotonic_s()) - self._warned_s >= WARN_EVERY_S:
            log.warning("the origin cannot be used", bucket=self.name, reason=trouble)
            self._has_warned, self._warned_s = True, now_s


def link_metrics(links: Sequence[OriginLink]) -> Iterator[Metric]:
    """Yield the metrics of these links, labelled with their names."""
    of_each: Mapping[metrics.Counter | metrics.Gauge, Callable[[OriginLink], int]] = {
        metrics.CACHE_READS: lambda link: link.traffic.reads,
        metrics.CACHE_READ_BYTES: lambda link: link.traffic.read_bytes,
        metrics.CACHE_MISSES: lambda link: link.traffic.misses,
        metrics.CACHE_MISSED_BYTES: lambda link: link.traffic.missed_bytes,
        metrics.CACHE_STALE_READS: lambda link: link.traffic.stale_reads,
        metrics.CACHE_FETCHES: lambda link: link.traffic.fetches,
        metrics.CACHE_FETCHED_BYTES: lambda link: link.traffic.fetched_bytes,
        metrics.ORIGIN_UP: lambda link: link.traffic.trouble is None,
        metrics.ORIGIN_SENT_BYTES: lambda link: link.traffic.sent_bytes,
        metrics.ORIGIN_RETRIES: lambda link: link.retries,
        metrics.ORIGIN_CORRUPTED: lambda link: link.corrupted,
        metrics.ORIGIN_UPLOADS_LEFT: lambda link: link.uploads_left,
        metrics.ORIGIN_IN_FLIGHT: lambda link: link.in_flight,
        metrics.ORIGIN_WAITING: lambda link: link.waiting,
        metrics.ORIGIN_CIRCUIT_OPEN: lambda link: link.breaker.is_open,
    }
    for family, value in of_each.items():
        yield family.by({(link.name,): value(link) for link in links})
    yield metrics.ORIGIN_REQUESTS.by({(link.name, *of): count for link in links for of, count in link.outcomes.items()})
    yield metrics.ORIGIN_EVENTS.by({(link.name, of): count for link in links for of, count in link.events.items()})
    yield metrics.ORIGIN_SECONDS.by({(link.name, of): times for link in links for of, times in link.times.items()})


def bursts(piece: bytes, bytes_per_s: int) -> list[bytes]:
    """Split bytes into pieces that each take BURST_S at this rate. A rate of 0 leaves them in one piece.

    Capped transfers thus alternate in small steps, because an origin closes a connection that is idle.
    """
    step_bytes = int(bytes_per_s * BURST_S)
    return [piece[at : at + step_bytes] for at in range(0, len(piece), step_bytes)] if step_bytes else [piece]


def _reason(error: OriginError) -> str:
    return f"it answers {error.reply.status} {error.reply.code}" if error.reply.status >= 400 else error.detail
