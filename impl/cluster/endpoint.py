"""This node's end of its links to others: what every link needs, whichever side has opened it."""

from collections.abc import Callable

from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.epochs import Epochs
from impl.cluster.handshake import NodeIdentity
from impl.cluster.liveness import Liveness
from impl.cluster.metrics import LinkCounters
from impl.cluster.refusals import Refusals
from impl.cluster.secret import Secret
from impl.environment import Clock, Network, Random
from impl.protocol.membership import Membership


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
    ) -> None:
        """`before_bytes` runs before each write to a link, so that trace events are written first."""
        self.identity = identity
        self.secret = secret
        self.disk_generations = disk_generations
        self.liveness = liveness
        self.clock = clock
        self.random = random
        self.network = network
        self.before_bytes = before_bytes
        self.epochs: Epochs | None = None
        self.counters = LinkCounters()
        self.refusals = Refusals(clock, self.counters)
        self.epoch = 0

    def carry(self, epochs: Epochs) -> None:
        """Have the links spread the membership. Call it before anything else follows `epochs`, and may send."""
        self.epochs = epochs
        epochs.follow(self._enter)

    def _enter(self, membership: Membership) -> None:
        self.epoch = membership.epoch
