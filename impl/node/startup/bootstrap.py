"""Decides a starting node's disk generation: is its disk new, or was an earlier one lost?

*A disk with data* may have been rolled back to a backup that lacks recent promises and accepted heads. So a
starting node asks all others for its disks' last known watermarks (impl/storage/watermarks.py). A rolled-back disk is
quarantined, which leaves an empty disk. The node waits only briefly for nodes that do not answer, because a majority
must be able to serve. So a snapshot that is rolled back in place goes undetected while all nodes that know a higher
watermark are unreachable. No rule can do better: the running nodes are then in the same state as after a power cut at
the moment of the snapshot. A copy can be told from its original, and is never trusted (opening.py).

*An empty disk* gives no evidence. Its node is `Uninitialised`: it serves no requests, does not vote, and asks all
others which of its disk generations they know. They know every disk generation in which it may have voted, as a link
records the disk generation before it carries any message (impl/cluster/disk_generations.py). Once enough have answered
(`rejoining.may_decide`), the node begins the disk generation after the highest one reported, or the first if none was.
In a later disk generation, the slots that were lost are behind. If the node has other disks with data, the same
responses show whether those were rolled back.

A cluster that began with one node has no other member in its first configuration. Before it may grow, that node's file
must therefore list an added node (`require_listed_peer`). On empty disks, the node waits for the listed nodes.

Uninitialised nodes answer as well, so to create a cluster it is enough to start all its nodes. An operator who knows
that a disk is new may say so instead (`start --init`). If a start is killed here, its decision is either durable or
not. If not, the next start asks again; at worst, the number of a disk generation is skipped.

The responses also carry the *cluster token*, the random part of the cluster's id. A node that has never served adopts
the token of any peer. Only the *founder*, the member whose name sorts first, may draw one, if a majority has none. It
records the token before it reports it, so a cluster never has two.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

import structlog

from impl.base.environment import Clock, Network, Random
from impl.base.errors import ConfigError, PeerError
from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.endpoint import Endpoint, Epochs
from impl.cluster.handshake import NodeIdentity
from impl.cluster.listener import PeerListener, Upgraded
from impl.cluster.liveness import Liveness
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.version import ClusterVersion, Unrecorded
from impl.cluster.watermarks import Watermarks, rolled_back_disks
from impl.cluster.wire import DiskGeneration, Sender
from impl.config.settings import Settings
from impl.node.startup.settings_record import Presenting, SettingsRecord
from impl.node.topology import Topology, addresses, topology_of
from impl.protocol.membership import Membership
from impl.protocol.rejoining import may_count, may_decide
from impl.protocol.upgrade import initial_version
from impl.storage.records import FIRST
from impl.storage.store import Store

RESPONSE_S: Final = 1.0
AGAIN_S: Final = 0.1
SOON_S: Final = 0.01
LOG_EVERY_S: Final = 10.0
"""The interval at which a starting node logs the nodes that it is waiting for."""
FIRST_START_S: Final = 300.0
"""The time for which a new node waits for others without a warning, as operators start nodes one by one."""
CLOSE_REASON: Final = "bootstrap is complete; this node reconnects to serve"

log = structlog.get_logger(__name__)


def begin_first_disk_generation(store: Store, node_id: str) -> None:
    """Initialise a node's disks as never used before, on the word of the operator (`--init`).

    Raises ConfigError if one of the disks has been used, and DiskFull if the record cannot be written.
    """
    if store.records.disk_generation:
        raise ConfigError(
            f"a disk of {node_id} is empty, but another one is not, so the node is not new; start without --init"
        )
    store.records.initialise(FIRST, ())


def begin_disk_generation(store: Store, topology: Topology, reported: Collection[int]) -> None:
    """Initialise a node's empty disks with a disk generation above all that this node or any other knows of.

    `reported` has the disk generations of this node that other nodes remember. Unless the new generation is the first,
    the slots of the empty disks are marked for recovery. Raises DiskFull if the record cannot be written.
    """
    disk_generation = 1 + max((store.records.disk_generation, *reported))
    lost: list[int] = []
    if disk_generation > FIRST:
        # also slots that it does not hold: it may have gained them in an epoch that it has yet to learn of
        lost = [slot for slot in range(len(topology.groups)) if store.records.is_lost(slot)]
        log.warning(
            "a disk was lost; recovering its slots from other nodes",
            disk_generation=disk_generation,
            slots=len({*lost} & {*topology.slots}),
        )
    store.records.initialise(disk_generation, lost)


def require_listed_peer(settings: Settings, membership: Membership, node_id: str) -> None:
    """Raise ConfigError if the cluster has other members, but the node's configuration lists no other node."""
    if len(settings.nodes) == 1 and (others := [node for node in membership.present if node != node_id]):
        raise ConfigError(
            f"the configuration of {node_id} lists no other node, so {node_id} would begin a new, empty cluster if it "
            f"lost its disks; list {', '.join(others)} in its initial_cluster.nodes with `added: true`"
        )


def draw_cluster_token(random: Random) -> int:
    """Return the random part of a new cluster's id: a positive number of 60 bits."""
    return int(random.token()[:15], 16) or 1


class Uninitialised:
    """A starting node that asks its peers whether its disks are new, lost or rolled back.

    The node serves no requests and does not vote, but it answers the same questions from other starting nodes.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        membership: Membership,
        settings: Settings,
        store: Store,
        agreed: SettingsRecord,
        *,
        clock: Clock,
        random: Random,
        network: Network,
    ) -> None:
        self.epochs = Epochs(membership)
        self._settings = settings
        self.topology = topology = topology_of(identity, self.epochs)
        node_id, dialled_at = identity.node_id, self._addresses()
        marks = Watermarks(
            node_id, dialled_at, store.watermarks, lambda nodes: False, lambda disks: None
        )  # only reported
        self.liveness = liveness = Liveness(Sender(node_id, identity.incarnation), dialled_at, clock, marks)
        self._version = ClusterVersion(Unrecorded(store.records.version))
        endpoint = Endpoint(
            identity,
            Secret(*settings.auth.secrets),
            DiskGenerations(store.records, is_asking=True),
            liveness,
            clock=clock,
            random=random,
            network=network,
            version=self._version,
        )
        endpoint.carry(self.epochs)
        self._store = store
        self._has_served = store.records.has_served
        self._agreed = agreed
        self._may_have_grown = not (store.records.disk_generation or membership.epoch)
        self.cluster_token = identity.cluster_token
        """The random part of the cluster's id, or None if neither this node's disks nor any response has it."""
        self._counters = endpoint.counters
        self._node_id = node_id
        self._groups = topology.groups
        self._others = topology.others
        self._clock = clock
        self._responses: dict[str, DiskGeneration] = {}
        """The first response of each peer."""
        self._latest: dict[str, DiskGeneration] = {}
        self._is_closed = False
        self._presenting = Presenting()
        self._peers = Peers(endpoint, dialled_at)
        self._listener = PeerListener(endpoint, self._others, None, self._peers.dialled_by, has_served=self._has_served)
        self.epochs.follow(lambda _: self._peers.follow(self._addresses()))

    def _addresses(self) -> Mapping[str, tuple[str, int]]:
        """Return the host and port of each other member and each other configured node, by node id.

        The configured nodes are included because they may be the only members left in a later epoch.
        """
        nodes = dict.fromkeys((*(node.node_id for node in self._settings.nodes), *self.topology.others))
        return addresses(self._settings, self.epochs.current, (node for node in nodes if node != self.topology.node_id))

    def rpc(self, request: Upgraded, transport: asyncio.Transport, leftover: bytes) -> None:
        """Take over a connection on which another node wants a link (impl/cluster/listener.py)."""
        if self._is_closed:  # Nothing would close the link, and the peer would never reach the serving node.
            transport.close()
        else:
            self._listener.upgrade(request, transport, leftover)

    def open(self) -> None:
        """Start to connect to the other nodes in the background."""
        self._peers.open()

    @property
    def why(self) -> str:
        """A message that tells operators why the node does not serve yet, and which nodes it is waiting for."""
        if unheard := self._unheard_added_nodes:
            return (
                f"{self._node_id} has empty disks, and waits for {', '.join(unheard)} to say whether the cluster "
                f"exists; start them, or, if the cluster is new, stop {self._node_id} and run it once with --init"
            )
        heard = self._responses if self._are_settings_confirmed else self._agreeing
        silent = [node for node in self._others if node not in heard]
        faults = "; ".join(f"{node}: {fault}" for node, fault in self._peers.unreachable().items() if node in silent)
        is_initialised = self._store.records.is_initialised
        if (is_initialised or self._agreed.is_withdrawn) and not self._are_settings_confirmed:
            changed = ", ".join(self._agreed.changed) or "the agreed settings"
            return (
                f"{self._node_id} waits for {', '.join(silent)} to start with the same values of {changed}; "
                f"the log has any that differ, and docs/tutorial/server.md says how to change them ({faults})"
            )
        if (is_initialised or self._may_decide) and not self._has_cluster_token:
            waiting = f"{self._node_id} is new, and waits for {self._founder} to start and to choose the cluster's id"
            return waiting + (f" ({faults})" if faults else "")
        if is_initialised:
            return (
                f"{self._node_id} asks the others whether its disks were rolled back, and waits briefly for "
                f"{', '.join(silent)}"
            )
        if not self.topology.is_serving:
            return f"{self._node_id} is not a member, as far as it knows; run `amberio members add` ({faults})"
        otherwise = "if this disk was never used, stop this node and run it once with --init"
        if self.topology.epoch:
            otherwise = "give up on them with `amberio members dead`"
        return (
            f"{self._node_id} is uninitialised: it asks the others whether its disk is new, and waits for "
            f"{', '.join(silent)}; start them, or {otherwise}" + (f" ({faults})" if faults else "")
        )

    @property
    def has_agreed_settings(self) -> bool:
        """True if the cluster has this node's agreed settings, and the node knows or may draw the cluster's token."""
        return self._are_settings_confirmed and self._has_cluster_token

    @property
    def _are_settings_confirmed(self) -> bool:
        """A response from a peer is evidence, because a peer responds only if it has the same values."""
        return self._agreed.may_serve(self._others, self._agreeing, self._counters.refused["settings"] > 0)

    @property
    def _agreeing(self) -> Mapping[str, bool]:
        together = self._presenting.agreeing
        if self._agreed.is_withdrawn or together.keys() >= set(self._others):
            return together
        return {node: response.is_serving for node, response in self._latest.items() if not response.is_withdrawn}

    @property
    def _founder(self) -> str:
        return min(self.epochs.current.serving)

    @property
    def _has_cluster_token(self) -> bool:
        has_majority = 2 * (1 + sum(node in self._responses for node in self._others)) > 1 + len(self._others)
        return self.cluster_token is not None or (self._node_id == self._founder and has_majority)

    async def agree_on_settings(self) -> None:
        """Ask the other nodes, without a time limit, until the cluster is known to have this node's agreed settings."""
        await self._ask_until(lambda: self.has_agreed_settings)

    async def has_compared(self, within_s: float, *, needs_all: bool = False) -> bool:
        """Ask the other nodes for the watermarks that would reveal a rolled-back disk of this node.

        Return True once all nodes have responded. Unless `needs_all` is true, it also suffices that enough have, and
        that the rest refuse connections. Return False after `within_s`. `rolled_back_disks` has the findings.
        """
        end_s = self._clock.monotonic_s() + within_s
        while not (self._responses.keys() >= set(self._others) if needs_all else self._have_all_responded):
            left_s = end_s - self._clock.monotonic_s()
            if left_s <= 0:
                return False
            await asyncio.gather(*(self._ask(node, left_s) for node in self._others if node not in self._responses))
            await self._clock.sleep(SOON_S)
        return True

    @property
    def rolled_back_disks(self) -> Collection[int]:
        """The numbers of this node's disks that the responses so far show to have been rolled back.

        All disks are included if a peer knows a later disk generation of this node.
        """
        if any(response.disk_generation > self._store.records.disk_generation for response in self._responses.values()):
            return tuple(self._store.watermarks.own)
        found = (
            rolled_back_disks(self._node_id, self._store.watermarks, response.watermarks)
            for response in self._responses.values()
        )
        return frozenset[int]().union(*found)

    @property
    def cluster_version(self) -> int:
        """The cluster version, as far as this node's disks and the responses so far show."""
        if self._has_served:
            return self._version.heard
        reported = {node: response.version for node, response in self._responses.items()}
        return max(self._version.heard, initial_version(self._settings.initial_cluster_version, self._others, reported))

    @property
    def not_restored(self) -> Sequence[str]:
        """The nodes that were not restored along with this one, though the operator stated that all were."""
        disk_generation = self._store.records.disk_generation if self._store.records.is_restored else 0
        return sorted(
            node for node, response in self._responses.items() if 0 < response.disk_generation < disk_generation
        )

    @property
    def restored_epochs(self) -> Mapping[str, int]:
        """The membership epoch of the backup of each restored member that has responded, by node id."""
        reported = ((node, self._responses[node].restored_epoch) for node in self._others if node in self._responses)
        return {node: epoch for node, epoch in reported if epoch is not None}

    @property
    def reported_watermarks(self) -> Sequence[Mapping[str, int]]:
        """The watermarks in the response of each member, which include those of its backup if it was restored."""
        return [self._responses[node].watermarks for node in self._others if node in self._responses]

    async def reported_disk_generations(self) -> Collection[int]:
        """Return the latest disk generation of this node that each responding peer knows.

        The call waits without a time limit until enough peers have responded, and the settings are agreed.
        """
        await self._ask_until(lambda: self._may_decide and self.has_agreed_settings)
        return [response.disk_generation for response in self._responses.values()]

    @property
    def _unheard_added_nodes(self) -> Sequence[str]:
        """The configured nodes that have yet to respond, if only they could show that this node is not alone."""
        if self._others or not self._may_have_grown:
            return ()
        return [node for node in self._addresses() if node not in self._responses]

    async def _ask_until(self, is_done: Callable[[], bool]) -> None:
        log_at_s = self._clock.monotonic_s() + RESPONSE_S  # a short wait is normal, and not worth a line
        warn_at_s = log_at_s + (0 if self._store.records.is_initialised else FIRST_START_S)
        while not is_done():
            # A peer that has responded may since have learned the token, or begun to serve.
            is_settled = self.has_agreed_settings or (self._agreed.is_withdrawn and self._has_cluster_token)
            asked = [node for node in self._others if node not in self._responses or not is_settled]
            await asyncio.gather(*(self._ask(node, RESPONSE_S) for node in (*asked, *self._unheard_added_nodes)))
            is_changing = self._agreed.is_withdrawn or any(each.is_withdrawn for each in self._latest.values())
            if is_changing and not self._are_settings_confirmed:
                await self._presenting.poll(self._peers, self._others, RESPONSE_S)
            if not is_done():
                await self._clock.sleep(AGAIN_S)
                if self._clock.monotonic_s() >= log_at_s:
                    log_at_s = self._clock.monotonic_s() + LOG_EVERY_S
                    (log.warning if self._clock.monotonic_s() >= warn_at_s else log.info)(
                        "uninitialised", text=self.why
                    )

    async def close(self) -> None:
        """Close all connections to and from other nodes."""
        self._is_closed = True
        self._listener.close(CLOSE_REASON)
        await self._peers.close(CLOSE_REASON)

    @property
    def _may_decide(self) -> bool:
        if self._unheard_added_nodes:
            return False
        if self.topology.epoch or not self.topology.is_serving:  # its replica sets may have been any
            return self.topology.is_serving and all(node in self._responses for node in self._others)
        # at least one, as a node that is alone in its replica sets has no other replicas that remember it
        return bool(self._responses or not self._others) and may_decide(self._groups, self._node_id, self._responses)

    @property
    def _have_all_responded(self) -> bool:
        silent = [node for node in self._others if node not in self._responses]
        is_enough = may_count(self._groups, self._node_id, self._responses)
        return not silent or (is_enough and all(self._peers.has_refused(node) for node in silent))

    async def _ask(self, node: str, timeout_s: float) -> None:
        try:
            response = self._latest[node] = await self._peers.ask_disk_generation(node, timeout_s)
        except PeerError as error:
            log.debug("no answer yet", peer=node, error=str(error))
            return
        self._responses.setdefault(node, response)
        if self.cluster_token is None:
            self.cluster_token = response.cluster_token
