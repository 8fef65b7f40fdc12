"""Faults on the routes from the nodes to their S3 archive."""

import asyncio
from typing import ClassVar, Final

from tracegen.core.cluster import ArchiveWithOtherWriters, Cluster, ControlledArchive, ProbeResult, RouteFaults
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import PROBE_TIMEOUT_S, Capability, Effect, Nemesis, per_node


class _ArchiveFault(Nemesis[Cluster]):
    needs = Capability.ARCHIVE
    may_hit_all = True

    @property
    def archive(self) -> ControlledArchive:
        if self.cluster.archive is None:
            raise HarnessError(f'{self.name} needs an archive of kind s3; set [archive] kind = "s3"')
        return self.cluster.archive

    @property
    def routes(self) -> list[RouteFaults]:
        return [self.archive.route(node).faults for node in self.nodes]

    async def probe(self, timeout_s: float) -> dict[str, ProbeResult]:
        """Send a request as each target would."""
        results = await asyncio.gather(*(self.archive.probe_route(node, timeout_s) for node in self.nodes))
        return dict(zip(self.nodes, results, strict=True))

    def end_hanging_requests(self) -> None:
        for node in self.nodes:
            self.archive.end_hanging_requests(node)


class ArchiveDown(_ArchiveFault):
    """An outage: `reset` refuses connections, and `stall` never responds."""

    name = "archive_down"
    predicate = "cannot reach the archive"
    parameters = ("how",)

    async def inject(self) -> None:
        for route in self.routes:
            route.outage = "refuses" if self.spec.how == "reset" else "silent"

    async def hold(self) -> Effect:
        probes = await self.probe(PROBE_TIMEOUT_S)
        hits = await self.count_until_end(lambda node: self.archive.route(node).done["outage"])
        wanted = "broken" if self.spec.how == "reset" else "stalled"
        details = (f"{node} {probe}, {hits[node]} requests of its own" for node, probe in probes.items())
        return Effect(all(probe.result == wanted for probe in probes.values()), "; ".join(details))

    async def heal(self) -> None:
        for route in self.routes:
            route.outage = None
        self.end_hanging_requests()


class ArchiveSlow(_ArchiveFault):
    """Each request is delayed; in the direction "in", each response."""

    name = "archive_slow"
    predicate = "has a slow archive"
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


class _RequestFault(_ArchiveFault):
    """Hits a share of the requests. It takes effect if it hits any: not every node needs to have sent one."""

    parameters: ClassVar[tuple[str, ...]] = ("share",)
    setting: ClassVar[str]
    """Its field of `RouteFaults`."""

    async def inject(self) -> None:
        for route in self.routes:
            setattr(route, self.setting, self.spec.share)

    async def hold(self) -> Effect:
        hits = await self.count_until_end(lambda node: self.archive.route(node).done[self.setting])
        return Effect(any(hits.values()), f"requests to the archive that it hit: {per_node('{}', hits)}")

    async def heal(self) -> None:
        for route in self.routes:
            setattr(route, self.setting, 0.0)


class ArchiveThrottle(_RequestFault):
    """Some requests are refused with 503 SlowDown, and have no effect."""

    name = "archive_throttle"
    predicate = "is throttled by the archive"
    setting = "throttle"


class ArchiveLostResponse(_RequestFault):
    """Some requests are executed, but their senders get no response."""

    name = "archive_lost_response"
    predicate = "loses responses of the archive"
    setting = "lose"

    async def heal(self) -> None:
        await super().heal()
        self.end_hanging_requests()


class ArchiveCut(_RequestFault):
    """Connections break in the middle of the body of a request or a response."""

    name = "archive_cut"
    predicate = "has its transfers to the archive cut"
    setting = "cut"


class ArchiveLate(_RequestFault):
    """Some writes are held back, and arrive after writes that were sent later; possibly after the fault is over."""

    name = "archive_late"
    predicate = "has late writes to the archive"
    setting = "late"
    parameters = ("share", "late_s")

    async def inject(self) -> None:
        await super().inject()
        for route in self.routes:
            route.late_s = self.spec.late_s


class ArchiveRefuse(_RequestFault):
    """The archive denies access to some keys, always the same ones."""

    name = "archive_refuse"
    predicate = "is denied some keys of the archive"
    setting = "refuse"


class ForeignWriter(_ArchiveFault):
    """Someone else writes some of the keys, and reverts that in the end. Until then, no node may replace them."""

    name = "foreign_writer"
    predicate = "finds another writer's objects in the archive"
    needs = Capability.SIMULATION
    parameters = ("share",)

    @property
    def writable(self) -> ArchiveWithOtherWriters:
        archive = self.archive
        assert isinstance(archive, ArchiveWithOtherWriters), "the simulator's archive has them"
        return archive

    async def hold(self) -> Effect:
        written = self.writable.write_foreign(self.spec.share)
        await self.wait_out()
        return Effect(written > 0, f"objects written: {written}")

    async def heal(self) -> None:
        self.writable.revert_foreign()


NEMESES: Final = (
    ArchiveDown,
    ArchiveSlow,
    ArchiveThrottle,
    ArchiveLostResponse,
    ArchiveCut,
    ArchiveLate,
    ArchiveRefuse,
    ForeignWriter,
)
