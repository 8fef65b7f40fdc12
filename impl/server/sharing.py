"""What a node sends to one that joins: the cluster's record and the configuration, without secrets.

Secrets in the configuration are not sent: each is replaced by the name of a variable that must be in the joining node's
environment (impl/config/secret_values.py). `routes` is left out, as it describes one node's own way to the others, and
so is the address of the registry, as its record is sent instead. Files that the configuration names (the keys of S3,
TLS) must be on the joining node's own disk.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from impl.cluster.registry.embedded import Cluster, recorded
from impl.config.cluster import NodeSettings
from impl.config.file import Tree
from impl.config.secret_values import without_secrets
from impl.errors import ConfigError
from impl.protocol.membership import Member, Membership

SECRET_VARIABLE: Final = "AMBERIO_SECRET"
"""The environment variable with the cluster's secret, which a joining node must already have."""


class Shared(msgspec.Struct, frozen=True):
    """The cluster's record, as the registry has it, and the configuration as a tree."""

    record: bytes
    configuration: dict[str, object]

    def with_members(self, membership: Membership) -> "Shared":
        """The same with an entry for each added node that the configuration lacks."""
        cluster = self.configuration["initial_cluster"]
        assert isinstance(cluster, dict)
        kept = [node for node in cluster["nodes"] if not node.get("added") or node["node_id"] in membership.present]
        lacking = set(membership.present).difference(node["node_id"] for node in kept)
        added = [_entry(member) for member in membership.members if member.node in lacking and member.address]
        return Shared(self.record, self.configuration | {"initial_cluster": cluster | {"nodes": [*kept, *added]}})


def _entry(member: Member) -> dict[str, object]:
    for_nodes = {"peer_bind_addr": member.peer_address} if member.peer_address else {}
    disks = [{"path": f"amberio-data-{member.node}"}]
    return {"node_id": member.node, "added": True, "bind_addr": member.address, "disks": disks, **for_nodes}


def share(cluster: Cluster, tree: Tree) -> Shared:
    """What a node with this configuration sends to joining nodes."""
    own = {"registry": {"namespace": cluster.wanted.namespace}, "auth": {"cluster_secret": f"${{{SECRET_VARIABLE}}}"}}
    configuration = without_secrets({name: part for name, part in tree.items() if name not in ("routes", *own)})
    assert isinstance(configuration, dict)
    return Shared(recorded(cluster), configuration | own)


def with_data(configuration: Mapping[str, object], me: NodeSettings, directories: Sequence[str]) -> dict[str, object]:
    """The configuration with other directories for one node's disks. Raises ConfigError if their number is wrong."""
    if len(directories) != len(me.disks) and not me.is_added:
        raise ConfigError(
            f"--data is given {len(directories)} times but node {me.node_id} has {len(me.disks)} "
            f"disk{'s' if len(me.disks) > 1 else ''}; give one directory for each"
        )
    changed: dict[str, object] = msgspec.json.decode(msgspec.json.encode(configuration))
    cluster = changed["initial_cluster"]
    assert isinstance(cluster, dict)
    for node in cluster["nodes"]:
        if node["node_id"] == me.node_id:
            if len(directories) != len(me.disks):
                node["disks"] = [{} for _ in directories]
            for disk, directory in zip(node["disks"], directories, strict=True):
                disk["path"] = directory
    return changed
