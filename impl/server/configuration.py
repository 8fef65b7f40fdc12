"""The inputs of a server's start: validated settings, the cluster record, and the configuration for joining nodes."""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from impl.access.keys_file import read as read_keys
from impl.base.errors import ConfigError
from impl.bodies.codec import check_codes
from impl.cluster.registry.agreement import AgreedCluster, agree, registry_of
from impl.cluster.registry.embedded import Cluster, Wanted, recorded
from impl.cluster.registry.file import EveryDisk
from impl.config.cluster import NodeSettings
from impl.config.secret_values import SECRET_CHARS_MIN, without_secrets
from impl.config.settings import Settings
from impl.config.source import Errors
from impl.config.tls import TlsContext, peer_context, server_context
from impl.protocol.membership import Member, Membership
from impl.protocol.placement import Site
from impl.server.config_file import Tree, examine, load, read_tree, settings_of
from impl.server.local_secret import create_if_new
from impl.storage.layout import DISK_TABLE
from impl.storage.multidisk.discovery import with_disks_in_use

SECRET_VARIABLE: Final = "AMBERIO_SECRET"
"""The environment variable with the cluster's secret, which a joining node must already have."""


class SharedConfig(msgspec.Struct, frozen=True):
    """The cluster record and the configuration that a running node sends to a joining node.

    `record` is encoded as in the registry. In `configuration`, each secret is replaced by the name of a variable that
    must be set in the joining node's environment. The registry's address and the section `routes` are left out, because
    they apply only to the sending node. Files that the configuration names, such as access keys and certificates, must
    be on the joining node's own disk.
    """

    record: bytes
    configuration: dict[str, object]

    def with_members(self, membership: Membership) -> "SharedConfig":
        """Return a copy whose list of nodes has the members added since bootstrap, except those removed again."""
        cluster = self.configuration["initial_cluster"]
        assert isinstance(cluster, dict)
        kept = [node for node in cluster["nodes"] if not node.get("added") or node["node_id"] in membership.present]
        lacking = set(membership.present).difference(node["node_id"] for node in kept)
        added = [_entry(member) for member in membership.members if member.node in lacking and member.address]
        return SharedConfig(self.record, self.configuration | {"initial_cluster": cluster | {"nodes": [*kept, *added]}})


class NodeConfig(msgspec.Struct, frozen=True):
    """The complete, validated configuration from which one node is started.

    Attributes:
        me: This node's settings. Its disks are those that the node can use, which may differ from the disks in
            `settings`.
        agreed: The cluster record on which all nodes agree.
        shared: The configuration that this node sends to joining nodes.
        reread: A function that loads the configuration file again, or None if there is no file.
    """

    settings: Settings
    me: NodeSettings
    agreed: AgreedCluster
    shared: SharedConfig
    reread: Callable[[], Settings] | None = None


def from_file(config: Path, node_id: str | None) -> NodeConfig:
    """Load a node's configuration from a file, and check it against the cluster record.

    The record is created at the first start, and so is the secret of a cluster on one machine that has none
    (local_secret.py). `node_id` may be None if the file lists only one node.

    Raises:
        ConfigError: The configuration is invalid, or contradicts the record.
        RegistryUnavailable: The node needs the external registry, and cannot reach it.
    """
    file = config.absolute()
    tree = read_tree(file)
    if "auth" not in tree:
        _provide_secret(tree, file)
    settings, me = _checked(tree, file, node_id)
    me = with_disks_in_use(me)
    agreed = agree(
        EveryDisk([disk.path for disk in me.disks]), registry_of(settings.registry), wanted_cluster(settings)
    )
    return NodeConfig(settings, me, agreed, share(agreed.cluster, tree), partial(load, file, os.environ))


def _provide_secret(tree: Tree, file: Path) -> None:
    """Create the secret of a new cluster on one machine, if its configuration is valid apart from lacking one."""
    completed = {**tree, "auth": {"cluster_secret": "${STAND_IN}"}}
    create_if_new(settings_of(completed, {**os.environ, "STAND_IN": "x" * SECRET_CHARS_MIN}, file.name, file), file)


def _checked(tree: Tree, file: Path, node_id: str | None) -> tuple[Settings, NodeSettings]:
    """Return the validated settings of the cluster and of one node. A `node_id` of None selects the only node.

    Raises:
        ConfigError: The configuration, or a file that it names, is invalid. The message lists all errors.
    """
    settings, errors = examine(tree, os.environ, file.name, file)
    errors.gather(lambda: settings.node(node_id))
    check_files(settings, errors)
    return settings, settings.node(node_id)


def check_files(settings: Settings, errors: Errors) -> None:
    """Check the access keys, certificates and erasure-coding libraries that the settings require, and who gets in.

    Raises:
        ConfigError: A check failed, or `errors` was not empty. The message lists all errors.
    """
    errors.gather(lambda: read_keys(settings.s3.credentials_file))
    errors.gather(settings.refuse_open_listeners)
    errors.gather(lambda: check_codes(settings.bodies))
    if settings.tls is not None and settings.tls.certificate_file.name and settings.tls.key_file.name:
        errors.gather(lambda: tls_context(settings))
    if (peer_tls := settings.peer_tls) is not None and all(file.name for file in msgspec.structs.astuple(peer_tls)):
        errors.gather(lambda: peer_context(peer_tls, is_server=True))
    errors.raise_any()


def tls_context(settings: Settings) -> TlsContext:
    """Return the TLS context for serving clients. Raises ConfigError if the section `tls` is missing or unusable."""
    if settings.tls is None:
        raise ConfigError("tls is missing, but this node serves TLS; restart it to end that")
    return server_context(settings.tls)


def wanted_cluster(settings: Settings) -> Wanted:
    """Return the initial nodes and replication parameters that the settings request for the cluster record."""
    return Wanted(
        namespace=settings.registry.namespace,
        sites=tuple(
            Site(node.node_id, node.rack, node.weight or sum(disk.weight for disk in node.disks))
            for node in settings.nodes
            if not node.is_added
        ),
        factor=settings.replication.factor,
        min_write_replicas=settings.replication.min_write_replicas,
        total_slots=settings.replication.total_slots,
    )


def _entry(member: Member) -> dict[str, object]:
    for_nodes = {"peer_bind_addr": member.peer_address} if member.peer_address else {}
    disks = [{"path": f"amberio-data-{member.node}"}]
    return {"node_id": member.node, "added": True, "bind_addr": member.address, "disks": disks, **for_nodes}


def share(cluster: Cluster, tree: Tree) -> SharedConfig:
    """Return the configuration to send to joining nodes, without secrets, routes or the registry's address."""
    own = {"registry": {"namespace": cluster.wanted.namespace}, "auth": {"cluster_secret": f"${{{SECRET_VARIABLE}}}"}}
    configuration = without_secrets({name: part for name, part in tree.items() if name not in ("routes", *own)})
    assert isinstance(configuration, dict)
    return SharedConfig(recorded(cluster), configuration | own)


def with_data(configuration: Mapping[str, object], me: NodeSettings, directories: Sequence[str]) -> dict[str, object]:
    """Return a copy of a configuration in which one node's disks are the directories given with `--data`.

    Raises:
        ConfigError: An initial node, at its first start, is given fewer directories than it has disks.
    """
    if (
        len(directories) < len(me.disks)
        and not me.is_added
        and not any(Path(at, DISK_TABLE).exists() for at in directories)
    ):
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
                node.setdefault("weight", sum(disk.weight for disk in me.disks))
            for disk, directory in zip(node["disks"], directories, strict=True):
                disk["path"] = directory
    return changed
