"""Which nodes are alive, as seen from here: to choose who serves and ships first, and for operators. Never for safety.

Two nodes may disagree, and a node that is reported down may be working, so callers must stay correct when this is
wrong. Quorums decide what counts (impl/protocol). The rules are in impl/protocol/liveness.py; this module connects them
to the clock and to the pings on the links. Pings also carry the watermarks of disks (watermarks.py). Those do
matter for safety, and are only passed on here.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Literal

import msgspec

from impl.base.environment import Clock
from impl.cluster import wire
from impl.cluster.clocks import Clocks
from impl.cluster.watermarks import Watermarks
from impl.protocol.liveness import Health, IndirectProbe, LivenessView
from impl.protocol.upgrade import OLDEST, VERSIONS, Feature

Status = Literal["healthy", "draining", "suspect", "down"]


class PeerStatus(msgspec.Struct, frozen=True):
    """How a node looks from here. `incarnation` is None if nothing was ever received from it."""

    status: Status
    incarnation: int | None


class Liveness:
    """The view of one node."""

    def __init__(
        self,
        hello: wire.Sender,
        others: Collection[str],
        clock: Clock,
        watermarks: Watermarks | None = None,
        has_failed_disk: Callable[[], bool] = bool,
        own_facts: Callable[[], wire.NodeFacts] = wire.NodeFacts,
    ) -> None:
        self.facts: dict[str, wire.NodeFacts] = {}
        """What each other node last reported of itself; nothing before cluster version 2."""
        self._own_facts = own_facts
        self._subscribers: list[Callable[[], None]] = []
        self._has_failed_disk = has_failed_disk
        self._watermarks = watermarks
        self._hello = hello
        self._clock = clock
        self._view = LivenessView(hello.node, hello.incarnation, others)
        self._others = frozenset(others)
        self.clocks = Clocks(clock, others)
        self._incarnations: dict[str, int] = {hello.node: hello.incarnation}

    def follow(self, others: Collection[str], serving: Collection[str]) -> None:
        """The cluster has these other nodes from now on. The clocks of those that are `serving` count."""
        self._others = frozenset(others)
        self._view.follow(others)
        self.clocks.follow(serving)
        if self._watermarks is not None:
            self._watermarks.follow(others)

    # -- for choosing a node

    def is_alive(self, node_id: str) -> bool:
        """Is the node up and not draining? False for a node outside the cluster."""
        return self._view.health(node_id) is Health.ALIVE and not self._view.drains(node_id)

    def first_live(self, nodes: Sequence[str]) -> str | None:
        """The first of `nodes` that is alive, in the order of `by_preference`; None if all are down."""
        living = (node for node in nodes if self._view.health(node) is Health.ALIVE)
        return min(living, key=self.rank, default=None)

    def by_preference(self, nodes: Sequence[str]) -> tuple[str, ...]:
        """The same nodes, live ones that are not draining first, and among those the ones with all their disks.

        Background work goes to the first, and a node cannot coordinate the paths of a disk that has failed.
        """
        return tuple(sorted(nodes, key=self.rank))  # stable: the order is otherwise kept

    def rank(self, node_id: str) -> tuple[bool, bool]:
        """The sort key of `by_preference`: lower is preferred."""
        return not self.is_alive(node_id), self._view.is_degraded(node_id)

    def status(self, node_id: str) -> PeerStatus:
        """How a node looks from here; for operators."""
        health = self._view.health(node_id)
        named: Status = "suspect" if health is Health.SUSPECT else "down"
        if health is Health.ALIVE:
            named = "draining" if self._view.drains(node_id) else "healthy"
        return PeerStatus(named, self._incarnations.get(node_id))

    @property
    def draining(self) -> bool:
        """Is this node draining, and so not to be given new work?"""
        return self._view.drains(self._hello.node)

    @draining.setter
    def draining(self, wanted: bool) -> None:
        if wanted != self.draining:
            self._view.announce_draining(wanted)
            self._announce()

    # -- for the links

    def subscribe(self, on_news: Callable[[], None]) -> None:
        """Call `on_news` whenever others should learn immediately what this node reports of itself."""
        self._subscribers.append(on_news)

    def _announce(self) -> None:
        for on_news in self._subscribers:
            on_news()

    def pulse(self, version: int = OLDEST) -> bytes:
        """The payload of a ping or of its response, in a cluster version."""
        watermarks = self._watermarks.all() if self._watermarks is not None else {}
        fields = self._hello, self._view.rumours(), watermarks, self._clock.now_ms()
        return wire.encode(wire.NamedPulse(*fields, self._own_facts()) if _is_named(version) else wire.Pulse(*fields))

    def own_watermarks(self) -> bytes:
        """The payload of a report that a watermark of this node has risen."""
        return wire.encode(self._watermarks.own() if self._watermarks is not None else {})

    def receive_watermarks(self, payload: bytes) -> None:
        """Process such a report from another node. Raises msgspec.DecodeError."""
        if self._watermarks is not None:
            self._watermarks.learn(wire.decode_watermarks(payload))

    def watermarks_of(self, node_id: str) -> Mapping[str, int]:
        """The known watermarks of another node's disks."""
        return self._watermarks.of(node_id) if self._watermarks is not None else {}

    def receive(self, payload: bytes, version: int = OLDEST) -> None:
        """Process a ping from another node, or the response to one. Raises msgspec.DecodeError."""
        pulse = wire.decode_named_pulse(payload) if _is_named(version) else wire.decode_pulse(payload)
        if self._watermarks is not None:
            self._watermarks.merge(pulse.hello.node, pulse.watermarks)
        self.clocks.received(pulse.hello.node, pulse.time_ms)
        now_s = self._clock.monotonic_s()
        if pulse.hello.node in self._others:
            self._incarnations[pulse.hello.node] = pulse.hello.incarnation
            if isinstance(pulse, wire.NamedPulse):
                self.facts[pulse.hello.node] = pulse.facts
        self._view.reached(pulse.hello.node, now_s)
        if self._view.merge(pulse.rumours, now_s):
            self._announce()

    def vouched(self, node_id: str) -> None:
        """Another node has reached this one for us."""
        self._view.reached(node_id, self._clock.monotonic_s())

    def lost(self, node_id: str) -> None:
        """Record that the connection to a node is gone."""
        self._view.lost(node_id)

    def tick(self) -> list[IndirectProbe]:
        """Raise suspicion with time; returns which nodes to probe, and through whom."""
        self._view.announce_degraded(self._has_failed_disk())
        return self._view.tick(self._clock.monotonic_s())


def _is_named(version: int) -> bool:
    return Feature.NAMED_PULSES in VERSIONS[version].features
