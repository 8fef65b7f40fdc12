"""The state that all peer links of a node share, whether they are incoming or outgoing."""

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
    """The latest cluster membership that this node knows (`Enter` in spec/membership/Membership.tla).

    Each version of the membership is an epoch. A link sends the membership before the first frame of each epoch after
    0, and the receiver enters that epoch before it reads further (link.py). Seals keep a link's frames complete and in
    order, so no message passes from a later epoch to an earlier one. If a node is in the same epoch when it sends a
    request and when it counts the reply, the peer has therefore replied in that epoch.
    """

    def __init__(self, membership: Membership) -> None:
        self.current = membership
        self._followers: list[Callable[[Membership], None]] = []

    def follow(self, follower: Callable[[Membership], None]) -> None:
        """Register a callback for each new membership. Unless the epoch is 0, it also gets the current one at once."""
        self._followers.append(follower)
        if self.current.epoch:
            follower(self.current)

    def enter(self, membership: Membership) -> None:
        """Adopt a membership that the cluster has chosen, and notify the callbacks, if its epoch is a newer one."""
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
        """Yield the metrics that count the frames, bytes and refusals of peer links."""
        directions = (("sent", self.sent), ("received", self.received))
        yield metrics.LINK_FRAMES.by(
            {(name, kind.name.lower()): count for name, counts in directions for kind, count in counts.items()}
        )
        yield metrics.LINK_REFUSALS.by({(reason,): count for reason, count in self.refused.items()})
        yield metrics.LINK_SENT_BYTES.of(self.sent_bytes)
        yield metrics.LINK_RECEIVED_BYTES.of(self.received_bytes)


AGAIN_S: Final = 60.0
"""The minimum interval between warnings for the same address and reason. Peers redial about once a second."""
KNOWN_MAX: Final = 1000

log = structlog.get_logger(__name__)


class LinkRefusals:
    """A counter and rate-limited log of refused peer links, both incoming and outgoing."""

    def __init__(self, clock: Clock, counters: LinkCounters) -> None:
        self._clock = clock
        self._counters = counters
        self._logged_s: dict[tuple[str, str], float] = {}

    def add(self, event: str, address: str, refused: LinkRefused) -> None:
        """Count a refused link, and log it with the message `event` and the peer's address.

        Recent repetitions, and refusals by a node that is still starting, are logged only at debug level.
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
    """The state that all peer links of a node share: its identity, secret, view of the peers, and counters.

    `before_bytes` is called before each write to a link, so that trace events can be written first.
    """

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

    def carry(self, epochs: Epochs) -> None:
        """Make all links send and receive changes of membership.

        Call this before registering any other callback with `epochs`, because such a callback may send frames.
        """
        self.epochs = epochs
        epochs.follow(self._enter)

    def _enter(self, membership: Membership) -> None:
        self.epoch = membership.epoch
