"""This node's view of which nodes are alive, used to choose nodes for work and to inform operators.

Safety must never depend on this view. Two nodes may disagree, and a node that is reported down may be working, so only
quorums decide (impl/protocol). The rules are in impl/protocol/liveness.py, and this module connects them to the clock
and to pings. Pings also carry the watermarks of disks. Those do matter for safety, and are passed on to watermarks.py.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Literal

import msgspec

from impl.base.environment import Clock
from impl.cluster import wire
from impl.cluster.clocks import Clocks
from impl.cluster.watermarks import Watermarks
from impl.protocol.liveness import Health, IndirectProbe, LivenessView

Status = Literal["healthy", "draining", "suspect", "down"]


class PeerStatus(msgspec.Struct, frozen=True):
    """A node's health as this node sees it. `incarnation` is None if nothing was ever received from that node."""

    status: Status
    incarnation: int | None


class Liveness:
    """A node's failure detector, which learns the health of its peers from pings. Never rely on it for safety."""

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
        """The facts that each peer last reported about itself, by node id."""
        self._heard_s = dict.fromkeys(others, clock.monotonic_s())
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
        """Replace the set of peers to monitor. Only the clocks of the peers in `serving` are compared."""
        self._others = frozenset(others)
        self._view.follow(others)
        self.clocks.follow(serving)
        if self._watermarks is not None:
            self._watermarks.follow(others)

    # -- for choosing a node

    def is_alive(self, node_id: str) -> bool:
        """Return whether a node appears to be up and is not draining. A node outside the cluster is not alive."""
        return self._view.health(node_id) is Health.ALIVE and not self._view.drains(node_id)

    def first_live(self, nodes: Sequence[str]) -> str | None:
        """Return the first node that is up, in the order of `by_preference`, or None if none is up."""
        living = (node for node in nodes if self._view.health(node) is Health.ALIVE)
        return min(living, key=self.rank, default=None)

    def by_preference(self, nodes: Sequence[str]) -> tuple[str, ...]:
        """Return the nodes sorted by their fitness for background work, keeping the given order among equals.

        Nodes that are up and not draining come first. Among those, nodes without a failed disk come first, because a
        node finds its work in its own registers, and cannot read those on such a disk.
        """
        return tuple(sorted(nodes, key=self.rank))  # stable: the order is otherwise kept

    def rank(self, node_id: str) -> tuple[bool, bool]:
        """Return a node's sort key for `by_preference`: whether it is unavailable, and whether a disk has failed."""
        return not self.is_alive(node_id), self._view.is_degraded(node_id)

    def status(self, node_id: str) -> PeerStatus:
        """Return a node's health and incarnation as this node sees them, for display to operators."""
        health = self._view.health(node_id)
        named: Status = "suspect" if health is Health.SUSPECT else "down"
        if health is Health.ALIVE:
            named = "draining" if self._view.drains(node_id) else "healthy"
        return PeerStatus(named, self._incarnations.get(node_id))

    def heard_within(self, time_s: float) -> list[str]:
        """Return the present and former peers that have been in contact with this node in the last `time_s` seconds.

        All peers count as having been in contact when this node started.
        """
        return [node for node, heard_s in self._heard_s.items() if self._clock.monotonic_s() - heard_s < time_s]

    @property
    def draining(self) -> bool:
        """Whether this node is draining, and should get no new work. A change is announced to the peers at once."""
        return self._view.drains(self._hello.node)

    @draining.setter
    def draining(self, wanted: bool) -> None:
        if wanted != self.draining:
            self._view.announce_draining(wanted)
            self._announce()

    # -- for the links

    def subscribe(self, on_news: Callable[[], None]) -> None:
        """Register a callback for changes of this node's own status that its peers should learn immediately."""
        self._subscribers.append(on_news)

    def _announce(self) -> None:
        for on_news in self._subscribers:
            on_news()

    def pulse(self) -> bytes:
        """Return the payload for a PING or PONG frame."""
        watermarks = self._watermarks.all() if self._watermarks is not None else {}
        rumours = self._view.rumours()
        return wire.encode(wire.Pulse(self._hello, rumours, watermarks, self._clock.now_ms(), self._own_facts()))

    def own_watermarks(self) -> bytes:
        """Return the payload for a WATERMARKS frame, with the current watermarks of this node's disks."""
        return wire.encode(self._watermarks.own() if self._watermarks is not None else {})

    def receive_watermarks(self, payload: bytes) -> None:
        """Record the disk watermarks in a peer's WATERMARKS frame. Raises msgspec.DecodeError if it is malformed."""
        if self._watermarks is not None:
            self._watermarks.learn(wire.decode_watermarks(payload))

    def watermarks_of(self, node_id: str) -> Mapping[str, int]:
        """Return the highest known watermark of each disk of a peer, by disk name, such as "n1/0"."""
        return self._watermarks.of(node_id) if self._watermarks is not None else {}

    def receive(self, payload: bytes) -> None:
        """Update health, clocks and watermarks from a peer's PING or PONG. Raises msgspec.DecodeError if malformed."""
        pulse = wire.decode_pulse(payload)
        if self._watermarks is not None:
            self._watermarks.merge(pulse.hello.node, pulse.watermarks)
        self.clocks.received(pulse.hello.node, pulse.time_ms)
        now_s = self._clock.monotonic_s()
        if pulse.hello.node in self._others:
            self._incarnations[pulse.hello.node] = pulse.hello.incarnation
            self.facts[pulse.hello.node] = pulse.facts
        self._heard_s[pulse.hello.node] = now_s
        self._view.reached(pulse.hello.node, now_s)
        if self._view.merge(pulse.rumours, now_s):
            self._announce()

    def vouched(self, node_id: str) -> None:
        """Record that a peer is alive, because a third node has reached it on this node's behalf."""
        self._view.reached(node_id, self._clock.monotonic_s())

    def lost(self, node_id: str) -> None:
        """Record that the connection to a node is gone."""
        self._view.lost(node_id)

    def tick(self) -> list[IndirectProbe]:
        """Advance the failure detector's timers, and return the indirect probes to send for unresponsive peers."""
        self._view.announce_degraded(self._has_failed_disk())
        return self._view.tick(self._clock.monotonic_s())
