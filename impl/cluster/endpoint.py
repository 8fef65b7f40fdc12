"""This node's end of its links to others: what every link needs, whichever side has opened it."""

from collections.abc import Callable, Iterator
from typing import Final

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Clock, Network, Random
from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.handshake import REASONS, LinkRefused, NodeIdentity, Reason
from impl.cluster.liveness import Liveness
from impl.cluster.secret import Secret
from impl.cluster.version import ClusterVersion, Unrecorded
from impl.cluster.wire import FrameKind
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.protocol.membership import Membership


class Epochs:
    """The latest membership that this node knows, and how it spreads. Spec: Enter of spec/membership/Membership.tla.

    A link carries the sender's membership ahead of the first frame that is sent in its epoch, and the receiver enters
    that epoch before it reads on (link.py). Seals keep the frames of a link complete and in order. So nothing passes
    from a later epoch to an earlier one: if a node is in the same epoch when it asks and when it counts the reply, the
    other node has answered in that epoch. In epoch 0 nothing is sent.
    """

    def __init__(self, membership: Membership) -> None:
        self.current = membership
        self._followers: list[Callable[[Membership], None]] = []

    def follow(self, follower: Callable[[Membership], None]) -> None:
        """Call `follower` with each membership after that of epoch 0, beginning with the current one."""
        self._followers.append(follower)
        if self.current.epoch:
            follower(self.current)

    def enter(self, membership: Membership) -> None:
        """Enter the epoch of a membership that was chosen, unless this node is there already, or beyond."""
        if membership.epoch > self.current.epoch:
            self.current = membership
            for follower in self._followers:
                follower(membership)


class LinkCounters(Collector):
    """Traffic counters for all links of a node."""

    def __init__(self) -> None:
        self.sent: dict[FrameKind, int] = dict.fromkeys(FrameKind, 0)
        self.received: dict[FrameKind, int] = dict.fromkeys(FrameKind, 0)
        self.sent_bytes = 0
        self.received_bytes = 0
        self.refused: dict[Reason, int] = dict.fromkeys(REASONS, 0)

    def collect(self) -> Iterator[Metric]:
        """The metric families, as Prometheus expects them."""
        directions = (("sent", self.sent), ("received", self.received))
        yield metrics.LINK_FRAMES.by(
            {(name, kind.name.lower()): count for name, counts in directions for kind, count in counts.items()}
        )
        yield metrics.LINK_REFUSALS.by({(reason,): count for reason, count in self.refused.items()})
        yield metrics.LINK_SENT_BYTES.of(self.sent_bytes)
        yield metrics.LINK_RECEIVED_BYTES.of(self.received_bytes)


AGAIN_S: Final = 60.0
"""How long the same reason for the same address is not logged again; nodes dial about once a second."""
KNOWN_MAX: Final = 1000

log = structlog.get_logger(__name__)


class LinkRefusals:
    """The links that one node refuses, and those that others refuse to it."""

    def __init__(self, clock: Clock, counters: LinkCounters) -> None:
        self._clock = clock
        self._counters = counters
        self._logged_s: dict[tuple[str, str], float] = {}

    def add(self, event: str, address: str, refused: LinkRefused) -> None:
        """Count a refusal, and log it; `address` is the other node's.

        That a starting node is not ready yet is logged at debug level only.
        """
        self._counters.refused[refused.reason] += 1
        now_s, key = self._clock.monotonic_s(), (address, refused.reason)
        if refused.reason == "starting" or now_s < self._logged_s.get(key, now_s - AGAIN_S) + AGAIN_S:
            log.debug(event, peer=address, reason=refused.reason, text=str(refused))
            return
        if len(self._logged_s) >= KNOWN_MAX:  # many unknown addresses: better to log too much than to store them all
            self._logged_s.clear()
        self._logged_s[key] = now_s
        text = f"{refused}: {refused.detail}" if refused.detail else str(refused)
        log.warning(event, peer=address, reason=refused.reason, text=text)


class Endpoint:
    """This node's identity, and what it knows of the others; also counts the traffic of all links."""

    def __init__(
        self,
        identity: NodeIdentity,
        secret: Secret,
        disk_generations: DiskGenerations,
        liveness: Liveness,
        *,
        clock: Clock,
        random: Random,
        network: Network,
        before_bytes: Callable[[], None] = lambda: None,
        advanced: AdvancedSettings = ADVANCED_DEFAULTS,
        version: ClusterVersion | None = None,
    ) -> None:
        """`before_bytes` runs before each write to a link, so that trace events are written first."""
        self.advanced = advanced
        self.identity = identity
        self.version = version or ClusterVersion(Unrecorded())
        self.secret = secret
        self.disk_generations = disk_generations
        self.liveness = liveness
        self.clock = clock
        self.random = random
        self.network = network
        self.before_bytes = before_bytes
        self.epochs: Epochs | None = None
        self.counters = LinkCounters()
        self.refusals = LinkRefusals(clock, self.counters)
        self.epoch = 0

    def pulse(self) -> bytes:
        """The payload of a ping, or of its response, that is sent now."""
        return self.liveness.pulse(self.version.current)

    def carry(self, epochs: Epochs) -> None:
        """Have the links spread the membership. Call it before anything else follows `epochs`, and may send."""
        self.epochs = epochs
        epochs.follow(self._enter)

    def _enter(self, membership: Membership) -> None:
        self.epoch = membership.epoch
