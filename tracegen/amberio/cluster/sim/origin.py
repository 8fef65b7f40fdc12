"""The simulated origin: S3 in memory, in virtual time, with outages, throttling and lost responses.

The origin belongs to no node: a request in flight survives its sender, and stored objects survive all nodes. Each node
has its own route to the origin, which can be cut off separately, and uses the server's real S3 client (`transport.py`).
All randomness comes from one seeded source. This module also has `DirectoryOrigin`, an origin in a real directory.
"""

import asyncio
import contextvars
import hashlib
import math
import random
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal, NamedTuple

from impl.base.environment import RealDisk
from impl.base.model import PART_BYTES
from impl.origin.remote.bucket.directory import DirectoryBucket
from impl.origin.remote.bucket.interface import ALWAYS, ObjectLabel, OriginObject
from impl.origin.remote.bucket.retries import READ_STARTS
from impl.origin.remote.bucket.tree import DirectoryTree
from impl.origin.remote.client.link import OriginLink
from tracegen.amberio.cluster import foreign
from tracegen.amberio.cluster.origin.records import is_reserved
from tracegen.amberio.cluster.origin.response_log import ResponseLog
from tracegen.amberio.cluster.sim.environment import SimClock, SimRandom
from tracegen.amberio.cluster.sim.event_queue import SimQueue
from tracegen.amberio.cluster.sim.fake_bucket import BucketFailure, FakeBucket, generation_of, sha256_of
from tracegen.backends.sim.glitch import Kind, glitch_of_call
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import ExistingObject, OriginChange, OriginEntry, OriginRoute, Outage, ProbeResult
from tracegen.faults.s3 import ALL_FAULTS, FASTEST_LATE, OF_CONNECTIONS

LATENCY_S: Final = (0.005, 0.05)
BYTES_PER_S: Final = 20e6

WRITES: Final = ("put_object", "delete_object", "complete_upload")
FOR_EVER_S: Final = float("inf")


class BucketRequest(NamedTuple):
    """A request on its way to the simulated origin.

    Attributes:
        operation: The name of the S3 operation, such as "put_object".
        step: A function that executes the request and returns its response.
        size_bytes: The size of the request's body, which determines its transfer time.
    """

    operation: str
    step: Callable[[], object]
    key: str = ""
    size_bytes: int = 0


@dataclass
class BucketFaults:
    """The current faults of the origin for all nodes. Each node's route has its own faults in addition.

    Attributes:
        outage: The kind of outage, if any. No request arrives, and responses to earlier requests are lost.
        slow_s: The upper bound of a random delay that is added to each request.
        throttle: The probability that a request is refused with 503 SlowDown.
        retry_after_s: The Retry-After of a throttled request, or None for no such header.
        fail: The probability that a request gets a 500. Half of these requests are executed all the same.
        lose: The probability that a request is executed but its response is lost. Half of these connections break, and
            the others stay silent.
        refuse: Whether all requests get a 403 because the access keys are no longer valid.
        only: The S3 operations to which the three probabilities apply. If it is empty, they apply to all.
    """

    outage: Outage | None = None
    slow_s: float = 0.0
    throttle: float = 0.0
    retry_after_s: float | None = None
    fail: float = 0.0
    lose: float = 0.0
    refuse: bool = False
    only: frozenset[str] = frozenset()


class SimBucket:
    """A simulated S3 origin with latency and injectable faults. Implements `tracegen.core.cluster.ControlledOrigin`.

    A request that arrives more than `request_lifetime_s` after it was sent is refused.

    Attributes:
        on_change: A function that is called after each write.
        queues: The SQS queues for this origin's events, by URL.
        late: The number of requests that are currently held back.
        cut_off: The nodes whose requests get no response.
        refused_keys: The keys for which the nodes' requests get 403 AccessDenied.
        failing_keys: The keys for which requests get 500 InternalError.
        done: The number of times that each fault has taken effect, by the fault's name.
        requests: The number of requests that have arrived, by S3 operation, without those that an outage stopped.
        in_flight: The number of requests in progress.
        in_flight_most: The highest value of `in_flight` so far.
    """

    def __init__(
        self,
        loop: SimLoop,
        draw: random.Random,
        nodes: Sequence[str] = (),
        request_lifetime_s: float = FOR_EVER_S,
        part_bytes: int = PART_BYTES,
    ) -> None:
        self.faults = BucketFaults()
        self.on_change: Callable[[], None] = lambda: None
        self.responses = ResponseLog()
        self.queues: dict[str, SimQueue] = {}
        self.late = 0
        self.cut_off: set[str] = set()
        self.refused_keys: set[str] = set()
        self.failing_keys: set[str] = set()
        self.done: Counter[str] = Counter()
        self.requests: Counter[str] = Counter()
        self.in_flight = 0
        self.in_flight_most = 0
        self._loop = loop
        self._draw = draw
        self.fake_bucket = FakeBucket(loop.time, part_bytes)
        self._lifetime_s = request_lifetime_s
        self._ways = {node: OriginRoute() for node in nodes}
        self._displaced: dict[str, tuple[OriginObject, bytes] | None] = {}
        self._left_in_silence: list[_Asked] = []

    # -- for the harness

    def hold(self, existing: Sequence[ExistingObject], metadata: Mapping[str, str] | None = None) -> None:
        """Store objects as if they had existed before the run, and clear the origin's log of changes.

        Args:
            metadata: User metadata that is added to each of the objects.
        """
        for each in existing:
            headers = {name: value for name, value in each.headers.items() if not name.startswith(foreign.META)}
            own = {name.removeprefix(foreign.META): its for name, its in each.headers.items() if name not in headers}
            label = ObjectLabel(each.content_type, {**own, **(metadata or {})}, headers)
            self.fake_bucket.put_object(each.key, each.body, label, ALWAYS)
        self.fake_bucket.changes.clear()

    def objects(self) -> dict[str, tuple[OriginObject, bytes]]:
        """Return a snapshot of the metadata and the body of every object, by key."""
        return dict(self.fake_bucket.objects)

    @property
    def uploads(self) -> int:
        """The number of multipart uploads that have begun and are neither completed nor aborted."""
        return len(self.fake_bucket.uploads)

    def flip_bit(self, key: str) -> None:
        """Flip a bit of an object, which must not be empty."""
        about, content = self.fake_bucket.objects[key]
        corrupt = bytearray(content)
        corrupt[self._draw.randrange(len(content))] ^= 1 << self._draw.randrange(8)
        self.fake_bucket.objects[key] = (about, bytes(corrupt))

    def write_foreign(self, share: float) -> int:
        keys = sorted(
            {change.key for change in self.fake_bucket.changes if not is_reserved(change.key)} - self._displaced.keys()
        )
        for key in self._draw.sample(keys, math.ceil(share * len(keys))):
            body = self._draw.randbytes(16)
            about = OriginObject(key, len(body), body.hex(), SimClock(self._loop).now_ms(), "text/plain", {}, None)
            self._displaced[key] = self.fake_bucket.swap(key, (about, body))
        return len(self._displaced)

    def revert_foreign(self) -> None:
        while self._displaced:
            self.fake_bucket.swap(*self._displaced.popitem())

    def share(self, link: SharedLink | None) -> None:
        """Lead the routes of all nodes over one limited link, or over none."""
        for way in self._ways.values():
            way.faults.link = link

    def has_route(self, node: str) -> bool:
        """Return whether this client has a route with faults of its own."""
        return node in self._ways

    def route(self, node: str) -> OriginRoute:
        return self._ways[node]

    def end_hanging_requests(self, node: str) -> None:
        waiting = [asked for asked in self._left_in_silence if asked.name == node]
        self._left_in_silence = [asked for asked in self._left_in_silence if asked.name != node]
        for asked in waiting:
            asked.resolve(BucketFailure())

    async def probe_route(self, node: str, timeout_s: float) -> ProbeResult:
        began_s = self._loop.time()
        result: Literal["answered", "broken", "stalled"]
        try:
            async with asyncio.timeout(timeout_s):
                reply = await self.send(node, BucketRequest("list_objects", dict))
            result = "broken" if reply == BucketFailure() else "answered"
        except TimeoutError:
            result = "stalled"
        return ProbeResult(result, (self._loop.time() - began_s) * 1000)

    async def contents(self) -> dict[str, OriginEntry]:
        return entries_of(self.fake_bucket.objects)

    def had_part(self, digest: str) -> bool:
        """Return whether any object ever stored here, if cut into parts as nodes do, has a part with this SHA-256."""
        return digest in self.fake_bucket.digests

    def changes(self) -> Sequence[OriginChange]:
        return self.fake_bucket.changes

    # -- a request in flight

    def send(self, name: str, request: BucketRequest) -> "asyncio.Future[object]":
        """Send a request over the route of the named node, and return a future of its outcome.

        The future's value is the result of `request.step`, or a BucketFailure, which is not raised. In a silent outage,
        as for a node in `cut_off`, the future stays pending until `end_hanging_requests` is called.
        """
        asked = _Asked(name, request, self._loop.create_future(), self._loop.time())
        slow_s = self._draw.random() * self.faults.slow_s
        if slow_s:
            self.done["slow"] += 1
        slow_s += self._slow_s_of_way(name) + asked.held_s("late_call")
        self._later(slow_s, request.size_bytes, lambda: self._arrive(asked))
        return asked.future

    def _arrive(self, asked: "_Asked") -> None:
        fate = self._draw_fate(asked.operation)
        if self._is_kept_away(asked):
            return
        way = self._ways.get(asked.name)
        if way is not None and (asked.key in self.refused_keys or way.faults.refuses(asked.key)):
            way.done["refuse"] += 1
            fate = _Fate(False, BucketFailure(403, "AccessDenied"))
        elif asked.key in self.failing_keys:
            fate = _Fate(False, BucketFailure(500, "InternalError"))
        elif asked.glitch and asked.glitch.kind in ("failed_call", "lost_response"):
            fate = _Fate(asked.glitch.kind == "lost_response", BucketFailure())
        else:
            fate = self._draw_fate_of_way(asked) or fate
        if fate.late_s:
            self._hold_back(asked, fate)
        else:
            self._execute(asked, fate)

    def _hold_back(self, asked: "_Asked", fate: "_Fate") -> None:
        self.late += 1
        if not fate.is_silent:
            asked.resolve(BucketFailure())
        self._later(fate.late_s, 0, lambda: self._arrive_late(asked))

    def _arrive_late(self, asked: "_Asked") -> None:
        self.late -= 1
        if not self._is_kept_away(asked):
            self._execute(asked, _Fate(True, None))

    def _execute(self, asked: "_Asked", fate: "_Fate") -> None:
        if self._loop.time() - asked.at_s > self._lifetime_s:
            fate = _Fate(False, BucketFailure(403, "RequestTimeTooSkewed"))
        self.requests[asked.operation] += 1
        self.in_flight += 1
        self.in_flight_most = max(self.in_flight, self.in_flight_most)
        response = None
        if fate.is_done:
            self.fake_bucket.sent_at_s = asked.at_s
            response = asked.step()
            if asked.operation in WRITES:
                self.on_change()
        slow_s = self._slow_s_of_way(asked.name, is_response=True) + asked.held_s("late_response")
        self._later(slow_s, 0, lambda: self._leave(asked, fate.error or response, fate.is_silent))

    def _leave(self, asked: "_Asked", reply: object, is_silent: bool) -> None:
        self.in_flight -= 1
        if is_silent:
            self._leave_in_silence(asked)
        elif not self._is_kept_away(asked):
            asked.resolve(reply)

    def _leave_in_silence(self, asked: "_Asked") -> None:
        if asked.name in self._ways:
            self._left_in_silence.append(asked)

    def _is_kept_away(self, asked: "_Asked") -> bool:
        """Return whether an outage stops a request or its response. A refusing outage also fails the request."""
        outage = "silent" if asked.name in self.cut_off else self.faults.outage
        if outage is None and asked.name in self._ways:
            way = self._ways[asked.name]
            outage = way.faults.outage
            way.done["outage"] += outage is not None
        if outage is None:
            return False
        self.done["outage"] += 1
        if outage == "refuses":
            self._later(0.0, 0, lambda: asked.resolve(BucketFailure()))
        else:
            self._leave_in_silence(asked)
        return True

    def _slow_s_of_way(self, name: str, *, is_response: bool = False) -> float:
        way = self._ways.get(name)
        one_way_s = way.faults.link.round_trip_s / 2 if way and way.faults.link else 0.0
        if way is None or not way.faults.slow_s or way.faults.slows_responses != is_response:
            return one_way_s
        way.done["slow"] += 1
        return one_way_s + way.faults.slow_s + self._draw.uniform(0, way.faults.slow_jitter_s)

    def _draw_fate_of_way(self, asked: "_Asked") -> "_Fate | None":
        """Draw the effect that the faults of the sender's own route have on a request. Return None for no effect."""
        way = self._ways.get(asked.name)
        if way is None:
            return None
        faults, operation = way.faults, asked.operation
        late = 0.0 if operation.startswith(READ_STARTS) else faults.late
        if not (faults.throttle or faults.lose or faults.cut or late):
            return None
        rng, is_half = self._draw.random(), self._draw.random() < 0.5
        late_s = self._draw.uniform(FASTEST_LATE, 1.0) * faults.late_s
        for setting, names in OF_CONNECTIONS.items():
            share = late if setting == "late" else getattr(faults, setting)
            if rng < share:
                way.done[setting] += 1
                fault = ALL_FAULTS[names[1] if is_half and names[1:] else names[0]]  # The transport truncates bodies.
                if fault.effect == "late":
                    return _Fate(True, BucketFailure(), is_silent=is_half, late_s=late_s)
                is_error, error = fault.effect == "error", BucketFailure(fault.error.status, fault.error.code)
                return _Fate(fault.is_applied, error if is_error else BucketFailure(), fault.effect == "timeout")
            rng -= share
        return None

    def _draw_fate(self, operation: str) -> "_Fate":
        rng, is_half = self._draw.random(), self._draw.random() < 0.5
        faults = self.faults
        if faults.refuse:
            self.done["refuse"] += 1
            return _Fate(False, BucketFailure(403, "InvalidAccessKeyId"))
        if faults.only and operation not in faults.only:
            return _Fate(True, None)
        throttled = faults.throttle
        failed = throttled + faults.fail
        if rng < throttled:
            self.done["throttle"] += 1
            return _Fate(False, BucketFailure(503, "SlowDown", faults.retry_after_s))
        if rng < failed:
            self.done["fail"] += 1
            return _Fate(is_half, BucketFailure(500, "InternalError"))
        if rng < failed + faults.lose:
            self.done["lose"] += 1
            return _Fate(True, BucketFailure(), is_silent=is_half)
        return _Fate(True, None)

    def _later(self, more_s: float, size_bytes: int, step: Callable[[], None]) -> None:
        """Run `step` after latency and transfer time, in an empty context, so that it survives the node's death."""
        takes_s = self._draw.uniform(*LATENCY_S) + size_bytes / BYTES_PER_S + more_s
        self._loop.call_later(takes_s, step, context=contextvars.Context())


def entries_of(objects: Mapping[str, tuple[OriginObject, bytes]]) -> dict[str, OriginEntry]:
    """Convert objects (metadata and body, by key) to the summaries that the harness uses for any kind of origin."""
    return {
        key: OriginEntry(len(content), sha256_of(content), generation_of(about.metadata), about.metadata)
        for key, (about, content) in objects.items()
    }


@dataclass(frozen=True)
class _Fate:
    """The treatment that a request gets when it arrives at the origin.

    Attributes:
        is_done: Whether the request is executed.
        error: The failure that the sender gets instead of the response, if any.
        is_silent: Whether the sender gets no reply, not even the error.
        late_s: The delay before the request is executed, if not 0. The sender gets the error at once or, if `is_silent`
            is true, no response until then.
    """

    is_done: bool
    error: BucketFailure | None
    is_silent: bool = False
    late_s: float = 0.0


class _Asked:
    """A request in flight, with the future on which its sender waits. The sender may have died."""

    def __init__(self, name: str, request: BucketRequest, future: "asyncio.Future[object]", at_s: float) -> None:
        self.name = name
        self.operation, self.step, self.key, _ = request
        self.future = future
        self.at_s = at_s
        self.glitch = glitch_of_call(at_s)

    def held_s(self, kind: Kind) -> float:
        """Return the time for which a transient fault of the given kind delays this request, or 0 if it has none."""
        return self.glitch.until_s - self.at_s if self.glitch and self.glitch.kind == kind else 0.0

    def resolve(self, reply: object) -> None:
        # a failure is passed as a value: if nobody awaits the future, an exception would be logged as never retrieved
        if not self.future.done():
            self.future.set_result(reply)


# -- an origin in a directory

HARNESS: Final = "harness"
DIRECTORY_PAGE: Final = 2


class DirectoryOrigin:
    """An origin in a real directory that simulated nodes share. Their file operations take virtual time.

    Call `hold` before the nodes start, and `close` at the end.
    """

    def __init__(self, root: Path, loop: SimLoop, seed: int) -> None:
        root.mkdir()
        self.root = root
        self._clock = SimClock(loop)
        self._random = SimRandom(random.Random(f"{seed}/directory"))
        self._trees: dict[str, DirectoryTree] = {}

    def access(self, name: str, was_there: bool) -> DirectoryTree:
        """Open the origin for a new process of the named node, and release the locks of its previous process.

        Args:
            was_there: Whether the origin was used before, so that an empty directory means a missing mount.
        """
        if name in self._trees:
            self._trees[name].close()
        self._trees[name] = DirectoryTree(self.root, RealDisk(), self._random, was_there)
        return self._trees[name]

    async def hold(self, existing: Sequence[ExistingObject]) -> None:
        """Store objects in the directory, as if they had existed before the run."""
        bucket = DirectoryBucket(self.access(HARNESS, was_there=False), OriginLink(self._clock), self._clock)
        for each in existing:
            digest = hashlib.sha256(each.body).hexdigest()
            await bucket.put_object(each.key, each.body, digest, ObjectLabel(each.content_type, {}), ALWAYS)

    def objects(self) -> dict[str, tuple[OriginObject, bytes]]:
        """Return the metadata and the body of every object in the directory, by key."""
        if HARNESS not in self._trees:
            self.access(HARNESS, was_there=False)
        tree = self._trees[HARNESS]
        pages = [tree.page("", None, DIRECTORY_PAGE)]
        while pages[-1].next_token is not None:
            pages.append(tree.page("", pages[-1].next_token, DIRECTORY_PAGE))
        return {each.key: tree.read(each.key, 0, each.size_bytes + 1, None) for page in pages for each in page.objects}

    def close(self) -> None:
        """Close the directory for all nodes, which releases their file locks."""
        for tree in self._trees.values():
            tree.close()
