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
from impl.storage.layout import MEMBERSHIP, replacement


class Topology:
    """Where everything is in the node's `epoch`. The lists change in place, so copy one before awaiting in its loop.

    `nodes` may hold slots, `others` are the other nodes that may coordinate, and `groups` has the replica set of each
    slot. This node holds `slots`, and may have parts of `stored_slots`. If it `is_serving`, it may coordinate.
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
        """Enter a later epoch."""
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
        """Is the path in a slot that this node does not hold, though it may have once?"""
        return self.epoch > 0 and self.node_id not in self.locate(path)[1].nodes

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """The slot of a path, and its replica set."""
        slot = slot_of(path, len(self.groups))
        return slot, self.groups[slot]

    def read_ids(self, purpose: str) -> Iterator[str]:
        """Names for this node's reads in traces, unique in the cluster; each `purpose` is used by one reader."""
        prefix = f"{self.node_id}.{self.identity.incarnation}.{purpose}"
        return (f"{prefix}{number}" for number in count(1))


def topology_of(identity: NodeIdentity, epochs: Epochs) -> Topology:
    """The cluster as this node sees it, now and in later epochs."""
    topology = Topology(identity, epochs.current.present, epochs.current.groups)
    epochs.follow(topology.follow)
    return topology


_HOST_NAME: Final = re.compile(r"([\w-]{1,63}\.)*[\w-]{1,63}\.?", re.ASCII)


def described(settings: Settings, member: Member) -> NodeSettings:
    """A member with its addresses; without disks if the configuration does not have it."""
    configured = next((node for node in settings.nodes if node.node_id == member.node), None)
    if configured is not None:
        return configured
    address, for_nodes = Address.parse(member.address), Address.parse(member.peer_address or member.address)
    assert address is not None, f"{member.node} is not in the configuration, so it was added with an address"
    return NodeSettings(member.node, address, address, member.rack, (), peer_advertise_addr=for_nodes, is_added=True)


def addresses(settings: Settings, membership: Membership, nodes: Iterable[str]) -> dict[str, tuple[str, int]]:
    """The host and port at which to dial each of these nodes, which are members or in the configuration."""
    known = (*settings.nodes, *(described(settings, member) for member in membership.members))
    dialled = {node.node_id: node.peer_addr for node in known} | dict(settings.routes)
    return {node: (dialled[node].host, dialled[node].port) for node in nodes}


def check_distinct(settings: Settings, membership: Membership, node: str) -> None:
    """Raises MembershipConflict if another node has this one's address, unless that node is dead or removed."""
    address_of = {member.node: described(settings, member).advertise_addr for member in membership.members}
    for other in membership.serving:
        if other != node and address_of[other] == address_of[node]:
            raise MembershipConflict(
                f"{other} has the address {address_of[node]}; give {node} another, or declare {other} dead"
            )


def check_address(text: str) -> None:
    """Raises InvalidArgument unless another node could dial this."""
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
    """A node's durable copy of its membership: a file with a checksum on each of `disks`, by directory.

    A node enters an epoch immediately, and records it soon after; whatever relies on its staying there waits for
    `keep`. There is no file in epoch 0, whose membership is `first`. Raises ConfigError.
    """

    def __init__(self, disks: Mapping[Path, Disk], first: Membership) -> None:
        self.disks = disks
        found = [_read(directory, disk) or first for directory, disk in disks.items()]
        self.epochs = Epochs(max(found, key=lambda membership: membership.epoch))
        self._kept = 0  # the process that wrote the file may have been killed before it was durable
        self._writing = asyncio.Lock()

    @property
    def is_kept(self) -> bool:
        """Would the node be in this epoch after a restart?"""
        return self._kept == self.epochs.current.epoch

    async def keep(self) -> None:
        """Return once the current epoch is durable (spec: Keep). Raises NotReady."""
        async with self._writing:
            while not self.is_kept:
                membership = self.epochs.current
                await asyncio.to_thread(self._write, wire.encode(membership))
                self._kept = membership.epoch

    async def keep_again(self) -> None:
        """Write the record to the disks that the node has now. If that fails, the others still have it."""
        async with self._writing:
            if self._kept:
                with suppress(NotReady):
                    await asyncio.to_thread(self._write, wire.encode(self.epochs.current))

    def _write(self, content: bytes) -> None:
        """One disk is enough: a node that loses it learns the epoch from all others before it votes again."""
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
    return wire.decode_membership(content[CHECKSUM_BYTES:])
