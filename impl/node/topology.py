"""The cluster as one node sees it: its identity, the other nodes, and which of them hold which slot.

The addresses in a node's own configuration take precedence over those in the membership, so that a node may move.
"""

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Final

import xxhash

from impl.base.environment import Disk
from impl.base.errors import ConfigError, InvalidArgument, MembershipConflict, NotReady
from impl.base.model import ReplicaSet, slot_of
from impl.cluster import wire
from impl.cluster.endpoint import Epochs
from impl.cluster.handshake import NodeIdentity
from impl.config.cluster import NodeSettings
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.protocol.membership import Member, Membership
from impl.storage import early
from impl.storage.layout import MEMBERSHIP, replacement


class Topology:
    """A node's view of the members and the placement of slots in its current membership epoch.

    The lists are updated in place in each new epoch, so copy a list before a loop over it awaits anything.

    Attributes:
        nodes: The nodes that may hold slots.
        others: The other nodes that may coordinate operations.
        groups: The replica set of each slot.
        slots: The slots of which this node is a replica.
        stored_slots: The slots of which this node may have parts.
        is_serving: True if this node may coordinate operations.
    """

    def __init__(self, identity: NodeIdentity, nodes: Sequence[str], groups: Sequence[ReplicaSet]) -> None:
        self.identity = identity
        self.node_id = identity.node_id
        self.epoch = 0
        self.is_serving = self.node_id in nodes
        self.nodes = list(nodes)
        self.others = [node for node in nodes if node != self.node_id]
        self.groups = list(groups)
        self.slots = self._held()
        self.stored_slots = list(range(len(groups) if self.is_serving else 0))  # any node caches what is imported

    def follow(self, membership: Membership) -> None:
        """Update all attributes, and the lists in place, to describe a later membership."""
        self.epoch = membership.epoch
        self.is_serving = self.node_id in membership.serving
        self.nodes[:] = membership.present
        self.others[:] = (node for node in membership.serving if node != self.node_id)
        self.groups[:] = membership.groups
        self.slots[:] = self._held()
        self.stored_slots[:] = range(len(self.groups) if self.is_serving else 0)

    def _held(self) -> list[int]:
        return [slot for slot, group in enumerate(self.groups) if self.node_id in group.nodes]

    def is_foreign(self, path: str) -> bool:
        """Return whether the path's slot may have moved away from this node.

        That is so if the membership has ever changed, and this node is not a replica of the slot now.
        """
        return self.epoch > 0 and self.node_id not in self.locate(path)[1].nodes

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """Return the slot of a path, and the replica set of that slot."""
        slot = slot_of(path, len(self.groups))
        return slot, self.groups[slot]

    def read_ids(self, purpose: str) -> Iterator[str]:
        """Return an endless iterator of ids for this node's reads in traces, such as "n1.3.r17".

        An id has the node, its incarnation, `purpose` and a number. The ids are unique in the cluster, provided that
        each caller passes a different `purpose`.
        """
        prefix = f"{self.node_id}.{self.identity.incarnation}.{purpose}"
        return (f"{prefix}{number}" for number in count(1))


def topology_of(identity: NodeIdentity, epochs: Epochs) -> Topology:
    """Return a node's `Topology`, which is updated automatically whenever the node enters a new epoch."""
    topology = Topology(identity, epochs.current.present, epochs.current.groups)
    epochs.follow(topology.follow)
    return topology


_HOST_NAME: Final = re.compile(r"([\w-]{1,63}\.)*[\w-]{1,63}\.?", re.ASCII)


def described(settings: Settings, member: Member) -> NodeSettings:
    """Return a member's settings from the configuration, or else build them, without disks, from the member."""
    configured = next((node for node in settings.nodes if node.node_id == member.node), None)
    if configured is not None:
        return configured
    address, for_nodes = Address.parse(member.address), Address.parse(member.peer_address or member.address)
    assert address is not None, f"{member.node} is not in the configuration, so it was added with an address"
    return NodeSettings(member.node, address, address, member.rack, (), peer_advertise_addr=for_nodes, is_added=True)


def addresses(settings: Settings, membership: Membership, nodes: Iterable[str]) -> dict[str, tuple[str, int]]:
    """Return the (host, port) at which to connect to each node. Each must be a member or in the configuration."""
    known = (*settings.nodes, *(described(settings, member) for member in membership.members))
    dialled = {node.node_id: node.peer_addr for node in known} | dict(settings.routes)
    return {node: (dialled[node].host, dialled[node].port) for node in nodes}


def check_distinct(settings: Settings, membership: Membership, node: str) -> None:
    """Raise MembershipConflict if a member that is neither dead nor removed has the same address as `node`."""
    address_of = {member.node: described(settings, member).advertise_addr for member in membership.members}
    for other in membership.serving:
        if other != node and address_of[other] == address_of[node]:
            raise MembershipConflict(
                f"{other} has the address {address_of[node]}; give {node} another, or declare {other} dead"
            )


def check_address(text: str) -> None:
    """Raise InvalidArgument unless `text` is a well-formed "host:port" whose host is no wildcard address."""
    address = Address.parse(text)
    if address is None or not _is_host(address.host):
        raise InvalidArgument(f"{text[:80]!r} cannot be dialled; give a host and a port, such as 10.0.0.4:8080")


def _is_host(host: str) -> bool:
    try:
        return not ip_address(host).is_unspecified
    except ValueError:
        return _HOST_NAME.fullmatch(host) is not None


CHECKSUM_BYTES: Final = 8


class MembershipRecord:
    """A node's durable copy of the membership, kept as a file with a checksum in each data directory.

    A node enters an epoch immediately, and records it soon after. Code that relies on the node staying in the epoch
    after a restart must await `keep`.

    Args:
        disks: The file system of each data directory.
        first: The membership of epoch 0, for which no file is written.

    Raises:
        ConfigError: A file cannot be read, or is corrupt.
    """

    def __init__(self, disks: Mapping[Path, Disk], first: Membership) -> None:
        self.disks = disks
        found = [_read(directory, disk) or first for directory, disk in disks.items()]
        self.epochs = Epochs(max(found, key=lambda membership: membership.epoch))
        self._kept = 0  # the process that wrote the file may have been killed before it was durable
        self._writing = asyncio.Lock()

    @property
    def kept(self) -> int:
        """The latest epoch that this process has made durable, or 0."""
        return self._kept

    @property
    def is_kept(self) -> bool:
        """True if the current epoch is known to be durable, so that the node would be in it after a restart."""
        return self._kept == self.epochs.current.epoch

    async def keep(self) -> None:
        """Make the current membership epoch durable (spec: Keep). Raises NotReady if no disk can be written."""
        async with self._writing:
            while not self.is_kept:
                membership = self.epochs.current
                await asyncio.to_thread(self._write, wire.encode(membership))
                self._kept = membership.epoch

    async def keep_again(self) -> None:
        """Write the membership again, so that a new disk gets it. Errors are ignored, as the other disks have it."""
        async with self._writing:
            if self._kept:
                with suppress(NotReady):
                    await asyncio.to_thread(self._write, wire.encode(self.epochs.current))

    def _write(self, content: bytes) -> None:
        """Write the record to every disk, and raise NotReady only if all of them fail.

        A single disk is enough, because a node that loses it learns the epoch from all others before it votes again.
        """
        reasons, disks = [], self.disks
        for directory, disk in disks.items():
            try:
                disk.write_durably(directory / MEMBERSHIP, (xxhash.xxh3_64_digest(content), content))
            except OSError as error:
                reasons.append(f"{directory}: {error.strerror}")
        if len(reasons) == len(disks):
            raise NotReady(f"the membership cannot be written: {'; '.join(reasons)}")


def _read(directory: Path, disk: Disk) -> Membership | None:
    try:
        content = disk.read(directory / MEMBERSHIP)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"{directory / MEMBERSHIP}: cannot be read: {error.strerror}; check disks[].path") from None
    if xxhash.xxh3_64_digest(content[CHECKSUM_BYTES:]) != content[:CHECKSUM_BYTES]:
        raise ConfigError(f"{directory / MEMBERSHIP}: is corrupt; {replacement(directory)}")
    return wire.decode_membership(early.membership(content[CHECKSUM_BYTES:]))
