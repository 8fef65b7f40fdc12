"""Where the nodes are. What a node's own configuration says wins over the membership, so that a node may move."""

import re
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from impl.config.settings import Address, NodeSettings, Settings
from impl.errors import Conflict, InvalidArgument
from impl.protocol.membership import Member, Membership

_HOST_NAME: Final = re.compile(r"([\w-]{1,63}\.)*[\w-]{1,63}\.?", re.ASCII)
_PORT: Final = re.compile(r"[1-9][0-9]{0,4}")


def described(settings: Settings, member: Member) -> NodeSettings:
    """A member with its addresses; without disks if the configuration does not have it."""
    configured = next((node for node in settings.nodes if node.node_id == member.node), None)
    if configured is not None:
        return configured
    address, for_nodes = _parsed(member.address), _parsed(member.peer_address or member.address)
    return NodeSettings(member.node, address, address, member.rack, (), peer_advertise_addr=for_nodes, is_added=True)


def addresses(settings: Settings, membership: Membership, nodes: Iterable[str]) -> dict[str, tuple[str, int]]:
    """The host and port at which to dial each of these nodes, which are members or in the configuration."""
    known = (*settings.nodes, *(described(settings, member) for member in membership.members))
    dialled = {node.node_id: node.peer_addr for node in known} | dict(settings.routes)
    return {node: (dialled[node].host, dialled[node].port) for node in nodes}


def check_distinct(settings: Settings, membership: Membership, node: str) -> None:
    """Raises Conflict if another node that serves has this one's address. That of a dead node may be used again."""
    address_of = {member.node: described(settings, member).advertise_addr for member in membership.members}
    for other in membership.serving:
        if other != node and address_of[other] == address_of[node]:
            raise Conflict(f"{other} has the address {address_of[node]}; give {node} another, or declare {other} dead")


def check_address(text: str) -> None:
    """Raises InvalidArgument unless another node could dial this."""
    host, _, port = text.rpartition(":")
    try:
        is_host = not ip_address(host.removeprefix("[").removesuffix("]")).is_unspecified
    except ValueError:
        is_host = _HOST_NAME.fullmatch(host) is not None
    if not is_host or not _PORT.fullmatch(port) or int(port) > 65_535:
        raise InvalidArgument(f"{text[:80]!r} cannot be dialled; give a host and a port, such as 10.0.0.4:8080")


def _parsed(text: str) -> Address:
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port))
