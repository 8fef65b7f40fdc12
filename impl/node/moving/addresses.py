"""Where the nodes are. What a node's own configuration says wins over the membership, so that a node may move."""

from collections.abc import Iterable

from impl.config.settings import Address, NodeSettings, Settings
from impl.protocol.membership import Member, Membership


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


def _parsed(text: str) -> Address:
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port))
