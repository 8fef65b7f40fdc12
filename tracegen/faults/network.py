"""Faults of the links between nodes."""

import asyncio
from collections.abc import Sequence
from itertools import chain
from typing import Final, Protocol

from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import Cluster, Link, PluginCluster, ProbeResult
from tracegen.core.nemesis import PROBE_TIMEOUT_S, C, Capability, Effect, Nemesis

FLAP_PROBE_S: Final = 0.15
PROBE_CONNECTS_S: Final = 0.03
RESET_TIMEOUT_S: Final = 1.0


class WithLossyLinks(Cluster, Protocol):
    """A cluster whose links can lose packets."""

    def lose(self, source: str, target: str, share: float) -> None:
        """Drop a share (0 to 1) of the packets from `source` to `target`, until `Wire.open` repairs the link."""


class Frames(Protocol):
    """The controls of a simulated link that disturb single frames, or leave connections half open."""

    @property
    def mangled_frames(self) -> int: ...

    @property
    def vanished_bytes(self) -> int:
        """The number of bytes lost so far because they were sent on half-open connections."""

    def mangle(self, drop: float, double: float, overtake: float, alter: float) -> None:
        """Drop, duplicate, reorder or alter these shares of the frames."""

    def halve(self) -> int:
        """Silently break one end of each connection that the link's source opened, and return their number."""


class WithFrames(Cluster, Protocol):
    """A simulated cluster, on whose links faults can disturb single frames."""

    def frames(self, source: str, target: str) -> Frames: ...


class _LinkFault(Nemesis[C]):
    """The base class of faults on links. By default it cuts or stalls them, as `FaultSpec.how` says."""

    breaks_links = True

    async def inject(self) -> None:
        for link in self.links:
            wire = self.cluster.wire(*link)
            if self.spec.how == "reset":
                wire.cut()
            else:
                wire.stall()

    async def heal(self) -> None:
        for link in self.links:
            self.cluster.wire(*link).open()

    async def probe(self, links: Sequence[Link], timeout_s: float = PROBE_TIMEOUT_S) -> list[ProbeResult]:
        """Probe these links concurrently, and return the results in the same order."""
        return await asyncio.gather(*(self.cluster.probe_link(*link, timeout_s) for link in links))

    async def count_packets_until_end(self) -> int | None:
        """Sleep until the fault's end, and return how many packets its filters stopped, or None without filters."""
        cluster = self.cluster if isinstance(self.cluster, PluginCluster) else None
        before = cluster.lost_packets(self.links) if cluster else None
        await self.wait_out()
        if cluster is None or before is None:
            return None
        return max(0, (cluster.lost_packets(self.links) or 0) - before)  # another fault may have reset the counters


class Partition(_LinkFault[Cluster]):
    """No byte passes between the targets and the other nodes, in either direction.

    Both sides notice a `reset` at once. A `stall` gives no sign, and the bytes held back arrive late.
    """

    name = "partition"
    predicate = "is cut off from the others"
    parameters = ("how", "shape", "when")
    needs_peers = False

    async def hold(self) -> Effect:
        probes = await self.probe(self.links)
        packets = await self.count_packets_until_end()
        wanted = "broken" if self.spec.how == "reset" else "stalled"
        detail = _describe(self.links, probes)
        if packets is not None:
            detail += f"; then the filters stopped {packets} packets of nodes"
        # a dead node looks partitioned, too
        stopped = {node for node in {*chain(*self.links)} if self.cluster.state(node) != "running"}
        results = {probe.result for link, probe in zip(self.links, probes, strict=True) if stopped.isdisjoint(link)}
        if stopped:
            detail += f"; not every node runs, so the links of {', '.join(sorted(stopped))} do not count"
        return Effect(results == {wanted}, detail)


class OneWay(_LinkFault[Cluster]):
    """Bytes pass from one node to another, but not back.

    With `stall`, requests in both directions time out, so the probe tells them apart by whether their bytes arrive.
    """

    name = "one_way"
    predicate = "can no longer send, or no longer receive"
    parameters = ("how", "direction", "when")
    defaults = {"how": "stall"}  # noqa: RUF012

    async def hold(self) -> Effect:
        both_ways = (*self.links, *((b, a) for a, b in self.links))
        effect = await (self._probe_cut(both_ways) if self.spec.how == "reset" else self._probe_stall(both_ways))
        await self.wait_out()
        return effect

    async def _probe_cut(self, both_ways: Sequence[Link]) -> Effect:
        probes, count = await self.probe(both_ways), len(self.links)
        wanted = ["broken"] * count + ["answered"] * count
        return Effect(count > 0 and [each.result for each in probes] == wanted, _describe(both_ways, probes))

    async def _probe_stall(self, both_ways: Sequence[Link]) -> Effect:
        wires, count = [self.cluster.wire(*link) for link in both_ways], len(self.links)
        before = [wire.passed_bytes for wire in wires]
        await self.probe(both_ways)
        passed = [wire.passed_bytes - was for wire, was in zip(wires, before, strict=True)]
        detail = ", ".join(f"{a}>{b} {size} bytes" for (a, b), size in zip(both_ways, passed, strict=True))
        return Effect(count > 0 and not any(passed[:count]) and all(passed[count:]), f"passed: {detail}")


class Flap(_LinkFault[Cluster]):
    """Links are alternately down and up for a period each, so that nodes that reconnect are cut off again."""

    name = "flap"
    predicate = "is cut off from the others again and again"
    parameters = ("how", "period_s", "when")
    _is_down = True

    async def hold(self) -> Effect:
        downs, ups = 0, 0
        while self.now_s < self.end_s:
            period_end_s = min(self.now_s + self.spec.period_s, self.end_s)
            probes = await self.probe(self.links, min(FLAP_PROBE_S, self.spec.period_s))
            answered = [each.result == "answered" for each in probes]
            downs += self._is_down and not any(answered)
            ups += not self._is_down and all(answered)
            await self.sleep(max(0.0, period_end_s - self.now_s))
            self._is_down = not self._is_down
            await (self.inject() if self._is_down else self.heal())
        links = ", ".join(f"{source}>{target}" for source, target in self.links)
        return Effect(downs > 0 and ups > 0, f"{links} seen down in {downs} periods and up in {ups}")


class Delay(_LinkFault[Cluster]):
    """A fault that delays the bytes on the targets' links by `delay_ms`, with jitter, and keeps their order."""

    name = "delay"
    predicate = "has slow links"
    needs = Capability.PROXIES
    parameters = ("delay_ms", "delay_jitter_ms", "when")
    may_hit_all = True

    async def inject(self) -> None:
        for link in self.links:
            self.cluster.wire(*link).delay(self.spec.delay_ms / 1000, self.spec.delay_jitter_ms / 1000, self.seed)

    async def hold(self) -> Effect:
        spec = self.spec
        # a round trip, and a margin for a busy machine
        probes = await self.probe(self.links, PROBE_TIMEOUT_S + 4 * (spec.delay_ms + spec.delay_jitter_ms) / 1000)
        await self.wait_out()
        are_late = all(each.result == "answered" and each.took_ms >= spec.delay_ms for each in probes)
        return Effect(bool(probes) and are_late, _describe(self.links, probes))


class Bandwidth(_LinkFault[Cluster]):
    """A fault that puts the targets behind one slow link to the other nodes, which all their connections share."""

    name = "bandwidth"
    predicate = "is behind a link of limited bandwidth"
    needs = Capability.PROXIES
    parameters = ("up_mbit_per_s", "down_mbit_per_s", "round_trip_ms", "when")
    may_hit_all = True

    async def inject(self) -> None:
        spec = self.spec
        link = self._link = SharedLink.in_mbit(spec.up_mbit_per_s, spec.down_mbit_per_s, spec.round_trip_ms)
        for source, target in self.links:
            wire = self.cluster.wire(source, target)
            wire.limit(link.up if source in self.nodes else link.down)
            wire.delay(link.round_trip_s / 2, 0.0, self.seed)

    async def hold(self) -> Effect:
        # On a full link, a probe may time out. What counts is that bytes have crossed the link.
        await self.probe(self.links, PROBE_TIMEOUT_S + self._link.round_trip_s)
        await self.wait_out()
        return Effect(self._link.up.sent_bytes + self._link.down.sent_bytes > 0, str(self._link))

    async def heal(self) -> None:
        for link in self.links:
            self.cluster.wire(*link).limit(None)
        await super().heal()


class Drop(Nemesis[Cluster]):
    """A fault that resets all connections on the targets' links every `period_s`. Nodes may reconnect at once."""

    name = "drop"
    predicate = "loses its connections again and again"
    needs = Capability.PROXIES
    parameters = ("period_s", "when")
    breaks_links = may_hit_all = True

    async def hold(self) -> Effect:
        periods, of_nodes, resets_seen = 0, 0, 0
        while self.now_s < self.end_s:
            period_end_s = min(self.now_s + self.spec.period_s, self.end_s)
            probe = asyncio.create_task(self.cluster.is_link_reset(*self.links[0], RESET_TIMEOUT_S))
            await asyncio.sleep(PROBE_CONNECTS_S)
            of_nodes += sum(self.cluster.wire(*link).drop_connections() for link in self.links) - 1
            periods += 1
            resets_seen += await probe
            await self.sleep(max(0.0, period_end_s - self.now_s))
        detail = f"{of_nodes} connections of nodes reset in {periods} periods, {resets_seen} of the probe's own"
        return Effect(of_nodes > 0 and resets_seen == periods, detail)


class PacketLoss(_LinkFault[WithLossyLinks]):
    """A fault that drops a random share (`drop_share`) of the packets on links. TCP retransmits them."""

    name = "packet_loss"
    predicate = "loses packets"
    needs = Capability.PACKET_FILTER
    parameters = ("drop_share", "when")
    may_hit_all = True

    async def inject(self) -> None:
        for link in self.links:
            self.cluster.lose(*link, self.spec.drop_share)

    async def hold(self) -> Effect:
        lost = await self.count_packets_until_end()
        return Effect(bool(lost), f"the filters dropped {lost} packets on {len(self.links)} links")


class Mangle(_LinkFault[WithFrames]):
    """Frames are dropped, duplicated and reordered, as on a datagram network: the protocol must tolerate it.

    Some are altered, too, as by an attacker: this must end the connection, and have no other effect.
    """

    name = "mangle"
    predicate = "has links that drop, duplicate, alter and reorder"
    needs = Capability.SIMULATION
    parameters = ("drop_share", "double_share", "overtake_share", "alter_share")
    may_hit_all = True

    async def inject(self) -> None:
        spec = self.spec
        for link in self.links:
            self.cluster.frames(*link).mangle(spec.drop_share, spec.double_share, spec.overtake_share, spec.alter_share)

    async def hold(self) -> Effect:
        links = [self.cluster.frames(*link) for link in self.links]
        before = sum(link.mangled_frames for link in links)
        await self.wait_out()
        mangled = sum(link.mangled_frames for link in links) - before
        return Effect(mangled > 0, f"{mangled} frames mangled on {len(links)} links")


class HalfOpen(_LinkFault[WithFrames]):
    """One end of each connection is gone, and what the other end sends vanishes without notice.

    After the fault, the next data on such a connection gets a reset, as from a machine that does not know it.
    """

    name = "half_open"
    predicate = "has connections that are half open"
    needs = Capability.SIMULATION
    may_hit_all = True

    async def inject(self) -> None:
        self._halved = sum(self.cluster.frames(*link).halve() for link in self.links)

    async def hold(self) -> Effect:
        links = [self.cluster.frames(*link) for link in self.links]
        before = sum(link.vanished_bytes for link in links)
        await self.wait_out()
        vanished = sum(link.vanished_bytes for link in links) - before
        return Effect(vanished > 0, f"{self._halved} connections half open, {vanished} bytes sent and lost")


def _describe(links: Sequence[Link], probes: Sequence[ProbeResult]) -> str:
    return ", ".join(f"{source}>{target} {probe}" for (source, target), probe in zip(links, probes, strict=True))


NEMESES: Final = (Partition, OneWay, Flap, Delay, Bandwidth, Drop, PacketLoss, Mangle, HalfOpen)
