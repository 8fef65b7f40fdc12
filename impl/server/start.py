"""Gets the configuration of a node, from a file or from another node, and checks it. main.py runs the node."""

import os
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import msgspec

from impl.access.keys_file import read as read_keys
from impl.bodies.codec import check_codes
from impl.cluster.registry.agreement import Agreed, agree, registry_of
from impl.cluster.registry.embedded import Wanted
from impl.cluster.registry.file import EveryDisk
from impl.config.cluster import NodeSettings
from impl.config.file import Tree, examine, load, read_tree
from impl.config.settings import Settings
from impl.config.source import Errors
from impl.config.tls import PeerTlsSettings, peer_context, server_context
from impl.errors import ConfigError
from impl.protocol.placement import Site
from impl.server.sharing import Shared, share


class NodeConfig(msgspec.Struct, frozen=True):
    """A node to run: its identity, its cluster, and what it sends to joining nodes.

    `reread` reads the configuration again; None if there is no file.
    """

    settings: Settings
    me: NodeSettings
    agreed: Agreed
    shared: Shared
    reread: Callable[[], Settings] | None = None


def from_file(config: Path, node_id: str | None) -> NodeConfig:
    """A node with a configuration file."""
    file = config.absolute()
    tree = read_tree(file)
    settings, me = _checked(tree, file, node_id)
    agreed = agree(EveryDisk([disk.path for disk in me.disks]), registry_of(settings.registry), _wanted(settings))
    return NodeConfig(settings, me, agreed, share(agreed.cluster, tree), partial(load, file, os.environ))


def _checked(tree: Tree, file: Path, node_id: str | None) -> tuple[Settings, NodeSettings]:
    """The settings of the cluster and of one node; without an id, of its only node.

    Raises ConfigError with all errors, both in the configuration and in the files that it names.
    """
    settings, errors = examine(tree, os.environ, file.name, file)
    errors.gather(lambda: settings.node(node_id))
    _check_files(settings, errors)
    return settings, settings.node(node_id)


def _check_files(settings: Settings, errors: Errors) -> None:
    """Check the files and libraries that the settings name, and raise ConfigError with all errors so far."""
    errors.gather(lambda: read_keys(settings.s3.credentials_file))
    errors.gather(lambda: check_codes(settings.bodies))
    if settings.tls is not None and settings.tls.certificate_file.name and settings.tls.key_file.name:
        errors.gather(lambda: tls_context(settings))
    if (peer_tls := settings.peer_tls) is not None and all(file.name for file in msgspec.structs.astuple(peer_tls)):
        errors.gather(lambda: peer_context(peer_tls, is_server=True))
    errors.raise_any()


def from_cluster(
    url: str,
    node_id: str,
    disks: Sequence[str],
    *,
    secret_file: Path | None,
    peer_tls: PeerTlsSettings | None,
    wait_s: float,
) -> NodeConfig:
    """A node that fetches its configuration from another one."""
    from impl.server import joining  # late: a plain start needs no HTTP client

    secret = joining.secret_of(os.environ, secret_file)
    tls = peer_context(peer_tls, is_server=False) if peer_tls else None
    joined = joining.join(url, node_id, disks, secret=secret, environment=os.environ, wait_s=wait_s, tls=tls)
    settings = joined.settings
    _check_files(settings, Errors(joined.source))
    me = settings.node(node_id)
    seed = joining.SeedRegistry(url, joined.shared.record)
    agreed = agree(EveryDisk([disk.path for disk in me.disks]), seed, _wanted(settings))
    if disks:
        joining.keep(joined, me.disks[0].path)
    if joined.notice:
        agreed = msgspec.structs.replace(agreed, notice=joined.notice)
    return NodeConfig(settings, me, agreed, joined.shared)


def tls_context(settings: Settings) -> ssl.SSLContext:
    """The context for clients; raises ConfigError."""
    if settings.tls is None:
        raise ConfigError("tls is missing, but this node serves TLS; restart it to end that")
    return server_context(settings.tls)


def _wanted(settings: Settings) -> Wanted:
    return Wanted(
        namespace=settings.registry.namespace,
        sites=tuple(
            Site(node.node_id, node.rack, sum(disk.weight for disk in node.disks))
            for node in settings.nodes
            if not node.is_added
        ),
        factor=settings.replication.factor,
        min_write_replicas=settings.replication.min_write_replicas,
        total_slots=settings.replication.total_slots,
    )
