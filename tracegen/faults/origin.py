"""Faults on the routes from the nodes to their S3 origin. Those that hit single requests draw the rows of s3.py."""

import asyncio
from typing import ClassVar, Final

from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import Cluster, ControlledOrigin, OriginWithOtherWriters, ProbeResult, RouteFaults
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import PROBE_TIMEOUT_S, Capability, Effect, Nemesis, per_node


class _OriginFault(Nemesis[Cluster]):
    needs = Capability.ORIGIN
    may_hit_all = True

    @property
    def origin(self) -> ControlledOrigin:
        if self.cluster.origin is None:
            raise HarnessError(f'{self.name} needs an origin of kind s3; set [origin] kind = "s3"')
        return self.cluster.origin

    @property
    def routes(self) -> list[RouteFaults]:
        return [self.origin.route(node).faults for node in self.nodes]

    async def probe(self, timeout_s: float) -> dict[str, ProbeResult]:
        """Send a request to the origin over each target's route, and return the results by node."""
        results = await asyncio.gather(*(self.origin.probe_route(node, timeout_s) for node in self.nodes))
        return dict(zip(self.nodes, results, strict=True))

    def end_hanging_requests(self) -> None:
        for node in self.nodes:
            self.origin.end_hanging_requests(node)


class OriginDown(_OriginFault):
    """A fault that makes the origin unreachable: "reset" refuses connections, and "stall" never responds."""

    name = "origin_down"
    predicate = "cannot reach the origin"
    parameters = ("how",)

    async def inject(self) -> None:
        for route in self.routes:
            route.outage = "refuses" if self.spec.how == "reset" else "silent"

    async def hold(self) -> Effect:
        probes = await self.probe(PROBE_TIMEOUT_S)
        hits = await self.count_until_end(lambda node: self.origin.route(node).done["outage"])
        wanted = "broken" if self.spec.how == "reset" else "stalled"
        details = (f"{node} {probe}, {hits[node]} requests of its own" for node, probe in probes.items())
        return Effect(all(probe.result == wanted for probe in probes.values()), "; ".join(details))

    async def heal(self) -> None:
        for route in self.routes:
            route.outage = None
        self.end_hanging_requests()


class OriginSlow(_OriginFault):
    """A fault that delays each request to the origin by `delay_ms`, or each response if `direction` is "in"."""

    name = "origin_slow"
    predicate = "has a slow origin"
    parameters = ("delay_ms", "delay_jitter_ms", "direction")

    async def inject(self) -> None:
        for route in self.routes:
            route.slow_s, route.slow_jitter_s = self.spec.delay_ms / 1000, self.spec.delay_jitter_ms / 1000
            route.slows_responses = self.spec.direction == "in"

    async def hold(self) -> Effect:
        spec = self.spec
        # with a margin for a busy machine
        probes = await self.probe(4 * PROBE_TIMEOUT_S + 2 * (spec.delay_ms + spec.delay_jitter_ms) / 1000)
        await self.wait_out()
        are_late = all(each.result == "answered" and each.took_ms >= spec.delay_ms for each in probes.values())
        return Effect(are_late, per_node("{}", probes))

    async def heal(self) -> None:
        for route in self.routes:
            route.slow_s = route.slow_jitter_s = 0.0


class OriginBandwidth(_OriginFault):
    """A fault that puts the targets behind one slow link to the origin, which all their transfers share.

    With `until = "recovered"`, the link stays slow after the fault, and the nodes must finish their transfers over it.
    """

    name = "origin_bandwidth"
    predicate = "reaches the origin over a link of limited bandwidth"
    parameters = ("up_mbit_per_s", "down_mbit_per_s", "round_trip_ms", "until")

    async def inject(self) -> None:
        spec = self.spec
        self._link = SharedLink.in_mbit(spec.up_mbit_per_s, spec.down_mbit_per_s, spec.round_trip_ms)
        for route in self.routes:
            route.link = self._link

    async def hold(self) -> Effect:
        await self.wait_out()
        return Effect(self._link.up.sent_bytes > 0, str(self._link))

    async def heal(self) -> None:
        if self.spec.until == "end":
            for route in self.routes:
                route.lift_link()


class _RequestFault(_OriginFault):
    """The base class of faults that hit a share of the targets' requests to the origin.

    Such a fault has taken effect if it hit any request, even if some targets sent none.
    """

    parameters: ClassVar[tuple[str, ...]] = ("share",)
    setting: ClassVar[str]
    """The name of the field in `RouteFaults` that this fault sets to its share."""

    async def inject(self) -> None:
        for route in self.routes:
            setattr(route, self.setting, self.spec.share)

    async def hold(self) -> Effect:
        hits = await self.count_until_end(lambda node: self.origin.route(node).done[self.setting])
        return Effect(any(hits.values()), f"requests to the origin that it hit: {per_node('{}', hits)}")

    async def heal(self) -> None:
        for route in self.routes:
            setattr(route, self.setting, 0.0)


class OriginThrottle(_RequestFault):
    """A fault in which the origin refuses some requests with 503 SlowDown, without executing them."""

    name = "origin_throttle"
    predicate = "is throttled by the origin"
    setting = "throttle"


class OriginLostResponse(_RequestFault):
    """A fault in which the origin executes some requests, but their senders get no response."""

    name = "origin_lost_response"
    predicate = "loses responses of the origin"
    setting = "lose"

    async def heal(self) -> None:
        await super().heal()
        self.end_hanging_requests()


class OriginCut(_RequestFault):
    """A fault that breaks connections to the origin in the middle of a request's or a response's body."""

    name = "origin_cut"
    predicate = "has its transfers to the origin cut"
    setting = "cut"


class OriginLate(_RequestFault):
    """A fault that holds some writes to the origin back, so that later writes overtake them.

    A held write may arrive after the fault is over.
    """

    name = "origin_late"
    predicate = "has late writes to the origin"
    setting = "late"
    parameters = ("share", "late_s")

    async def inject(self) -> None:
        await super().inject()
        for route in self.routes:
            route.late_s = self.spec.late_s


class OriginRefuse(_RequestFault):
    """The origin denies access to some keys, always the same ones."""

    name = "origin_refuse"
    predicate = "is denied some keys of the origin"
    setting = "refuse"


class OriginGateway(_RequestFault):
    """A gateway in front of the origin responds to some requests with its own pages."""

    name = "origin_gateway"
    predicate = "gets a gateway's pages in place of the origin's responses"
    setting = "gateway"


class OriginDeny(_RequestFault):
    """The origin responds to some requests that the access key is not valid, or that the bucket does not exist."""

    name = "origin_deny"
    predicate = "is denied the origin's bucket"
    setting = "deny"


class OriginMalform(_RequestFault):
    """A fault in which the origin's responses to some reads lack fields, have impossible sizes, or never end."""

    name = "origin_malform"
    predicate = "gets malformed responses from the origin"
    setting = "malform"


class OriginAlter(_RequestFault):
    """A fault in which the origin confirms some writes with the ETag of other bytes than those that were sent."""

    name = "origin_alter"
    predicate = "has its writes altered by the origin"
    setting = "alter"


class OriginError(_RequestFault):
    """A fault in which some requests get a 500 or a 503, once or also when retried. Some writes are executed."""

    name = "origin_error"
    predicate = "gets server errors from the origin"
    setting = "error"


class OriginConflict(_RequestFault):
    """A fault in which some conditional writes get a 409. An upload can then no longer be completed."""

    name = "origin_conflict"
    predicate = "gets conflicts from the origin"
    setting = "conflict"


class OriginErrorIn200(_RequestFault):
    """A fault in which some copies and completions get an error inside a 200 response, executed or not."""

    name = "origin_error_in_200"
    predicate = "gets errors inside the origin's 200 responses"
    setting = "error_in_200"


class OriginAbortedUpload(_RequestFault):
    """A fault in which some parts and completions find that a lifecycle rule has aborted their upload."""

    name = "origin_aborted_upload"
    predicate = "has its uploads aborted by the origin"
    setting = "abort"


class OriginShortPage(_RequestFault):
    """A fault in which some lists get a short or an empty page, which says that more follows."""

    name = "origin_short_page"
    predicate = "gets short pages from the origin"
    setting = "short_page"


class OriginPartialDelete(_RequestFault):
    """A fault in which some batches of deletions fail for half of their keys."""

    name = "origin_partial_delete"
    predicate = "has its deletions fail in part at the origin"
    setting = "partial_delete"


class ForeignWriter(_OriginFault):
    """A fault in which another writer overwrites some keys at the origin, and restores them at the end.

    Until then, no node may replace the other writer's objects.
    """

    name = "foreign_writer"
    predicate = "finds another writer's objects in the origin"
    needs = Capability.SIMULATION
    parameters = ("share",)

    @property
    def writable(self) -> OriginWithOtherWriters:
        origin = self.origin
        assert isinstance(origin, OriginWithOtherWriters), "the simulator's origin has them"
        return origin

    async def hold(self) -> Effect:
        written = self.writable.write_foreign(self.spec.share)
        await self.wait_out()
        return Effect(written > 0, f"objects written: {written}")

    async def heal(self) -> None:
        self.writable.revert_foreign()


NEMESES: Final = (
    OriginDown,
    OriginSlow,
    OriginThrottle,
    OriginLostResponse,
    OriginCut,
    OriginLate,
    OriginRefuse,
    OriginGateway,
    OriginDeny,
    OriginMalform,
    OriginAlter,
    OriginError,
    OriginConflict,
    OriginErrorIn200,
    OriginAbortedUpload,
    OriginShortPage,
    OriginPartialDelete,
    OriginBandwidth,
    ForeignWriter,
)
