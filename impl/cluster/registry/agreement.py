"""Checks at startup that a node's configuration, its copy of the cluster record, and the registry all agree.

The first record that is written to the registry wins. The record never changes, so a node that has a copy can start
while the registry is down.
"""

import msgspec

from impl.base.errors import ConfigError, RegistryUnavailable
from impl.cluster.registry.embedded import (
    Cluster,
    ClusterFile,
    ExternalRegistry,
    Registry,
    Wanted,
    open_cluster,
    record_of,
    reweighted,
    understood,
)
from impl.config.cluster import RegistrySettings


class AgreedCluster(msgspec.Struct, frozen=True):
    """The cluster record with which a node starts.

    `is_fresh` is true if this start created the record. `notice` is a warning for the operator, or "".
    """

    cluster: Cluster
    is_fresh: bool
    notice: str = ""


def registry_of(settings: RegistrySettings) -> ExternalRegistry | None:
    """Return a client for the configured Redis or etcd registry, or None if the registry is embedded."""
    if settings.backend == "redis":
        from impl.cluster.registry.redis import RedisRegistry  # loaded only if it is used

        return RedisRegistry(settings)
    if settings.backend == "etcd":
        from impl.cluster.registry.etcd import EtcdRegistry

        return EtcdRegistry(settings)
    return None


def agree(file: ClusterFile, registry: Registry | None, wanted: Wanted) -> AgreedCluster:
    """Return the cluster record that this node must use, creating it from `wanted` if none exists yet.

    Args:
        file: The node's own copy of the record, which is written if it is missing.
        registry: The external registry, or None to use only `file`.

    Raises:
        ConfigError: The configuration or the copy contradicts the record. The message names each difference.
        RegistryUnavailable: The registry does not respond, and the node has no copy.
    """
    if registry is None:
        cluster, is_fresh = open_cluster(file, wanted)
        return AgreedCluster(cluster, is_fresh, reweighted(cluster.wanted, wanted))
    copy = file.read()
    mine = None if copy is None else understood(copy, wanted)
    try:
        record, is_fresh = registry.create(copy or record_of(wanted))
    except RegistryUnavailable as error:
        if mine is None:
            raise
        return AgreedCluster(mine, False, f"{error}. This node continues with its own copy, {file.name}")
    cluster = _from(registry, record, wanted)
    if mine is None:
        file.create(record)
        return AgreedCluster(cluster, is_fresh)
    if cluster != mine:
        raise ConfigError(
            f"registry: {registry.name} has cluster {cluster.cluster_id}, but the copy {file.name} is of cluster "
            f"{mine.cluster_id}; check that this is the right registry and namespace"
        )
    return AgreedCluster(
        mine, False, f"registry: {registry.name} had lost the record; it was restored" if is_fresh else ""
    )


def _from(registry: Registry, record: bytes, wanted: Wanted) -> Cluster:
    try:
        return understood(record, wanted)
    except ConfigError as error:
        raise ConfigError("\n".join(f"registry: {registry.name}: {line}" for line in str(error).split("\n"))) from None
