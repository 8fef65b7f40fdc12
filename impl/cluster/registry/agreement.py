"""At a node's start, its configuration, its copy of the cluster's configuration, and the registry's record must agree.

The registry decides: the first record written there wins. A node with a copy can start while the registry is down, as
the record never changes.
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
    """The cluster; whether this start made it; and a notice for the operator, which may be empty."""

    cluster: Cluster
    is_fresh: bool
    notice: str = ""


def registry_of(settings: RegistrySettings) -> ExternalRegistry | None:
    """The external registry; None for the embedded one, which is the node's own disk."""
    if settings.backend == "redis":
        from impl.cluster.registry.redis import RedisRegistry  # loaded only if it is used

        return RedisRegistry(settings)
    if settings.backend == "etcd":
        from impl.cluster.registry.etcd import EtcdRegistry

        return EtcdRegistry(settings)
    return None


def agree(file: ClusterFile, registry: Registry | None, wanted: Wanted) -> AgreedCluster:
    """This node's cluster, made from `wanted` if it is the very first. Keeps a copy in `file`.

    Raises ConfigError that names each difference between `wanted` and what was agreed on, or RegistryUnavailable if the
    registry does not answer and there is no copy.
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
