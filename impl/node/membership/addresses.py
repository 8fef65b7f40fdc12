"""Where the nodes are. What a node's own configuration says wins over the membership, so that a node may move."""

import re
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from impl.config.cluster import NodeSettings
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.errors import InvalidArgument, MembershipConflict
from impl.protocol.membership import Member, Membership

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
