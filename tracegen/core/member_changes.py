"""The optional part of `System` that the fault `membership` needs."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from tracegen.core.node import Node

MEMBERSHIP_HOOKS: Final = ("remove_node", "add_node", "members")


@dataclass(frozen=True)
class Membership:
    """The names of the nodes that currently belong to the cluster, after the harness's removals and additions."""

    members: tuple[str, ...] = ()
    """The nodes that are configured as members, including one that is being removed or added."""
    in_service: tuple[str, ...] = ()
    """The nodes that currently serve clients. Send requests to add or remove other nodes to one of these."""
    added: frozenset[str] = frozenset()
    """The nodes added during the run. With an empty data directory, they must join the cluster, not found one."""


class MemberChanges:
    """The members of `System` that remove and add nodes. A plug-in overrides all three methods, or none."""

    spare_nodes: Sequence[str] = ()
    """Nodes that do not run at first. The fault `membership` may add one in place of a node that it has removed."""
    starts_before_add: bool = False
    """Whether a new member is started and ready before `add_node` is called. By default it starts afterwards."""
    membership: Membership = Membership()
    """The cluster's current members. The harness updates this as it removes and adds nodes."""

    def remove_node(self, node: Node) -> None:
        """Ask the cluster to remove this member, which may still be running. The fault `membership` needs this.

        After an exception, the harness calls the method again for up to `ready_s`. Once `members` no longer lists the
        node, the harness kills it and empties its data directory.
        """
        raise NotImplementedError

    def add_node(self, node: Node) -> None:
        """Ask the cluster to add this node, whose data directory is empty. The fault `membership` needs this.

        After an exception, the harness calls the method again for up to `ready_s`. The harness starts the node
        afterwards, or beforehand if `starts_before_add` is true.
        """
        raise NotImplementedError

    def members(self) -> Collection[str]:
        """Ask a node in service for the cluster's members, and return their names as in `Node.name`.

        The fault `membership` polls this to confirm each change. The result must include all of
        `membership.in_service`.
        """
        raise NotImplementedError

    @property
    def has_membership_hooks(self) -> bool:
        """Whether the plug-in implements all of `remove_node`, `add_node` and `members`."""
        return all(getattr(type(self), name) is not getattr(MemberChanges, name) for name in MEMBERSHIP_HOOKS)
