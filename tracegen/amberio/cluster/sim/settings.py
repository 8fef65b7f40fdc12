"""The settings that a simulated cluster gets, from its scenario and, where they vary from run to run, at random."""

import dataclasses
import functools
import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeVar, cast

import msgspec

from impl.access.credentials import Credential, Credentials, Identity
from impl.base.errors import ConfigError
from impl.bodies.codec import check_codes
from impl.cluster.registry.embedded import Cluster as ClusterTable
from impl.cluster.registry.embedded import Wanted
from impl.config.apis import NativeSettings, S3Settings
from impl.config.cluster import AuthSettings, DiskSettings, HealingSettings, NodeSettings, Replication
from impl.config.limits import AdvancedSettings, Limits
from impl.config.monitoring import LoggingSettings, TraceSettings
from impl.config.recovery import RecoverySettings
from impl.config.schema import Address, read
from impl.config.settings import JobSettings, Settings
from impl.config.source import Errors, Source
from impl.config.storage import BodySettings, EngineName, StorageSettings
from impl.config.tiers import ArchiveSettings, CacheSettings, ScanSettings
from impl.origin.remote.bucket.retries import OriginLimits
from impl.protocol.placement import Site, place
from impl.protocol.upgrade import NEWEST
from impl.server.components import ServerSettings
from tracegen.amberio.cluster.node_config import ACCESS_KEYS, Sections
from tracegen.amberio.cluster.sim.environment import CLUSTER_ID
from tracegen.amberio.cluster.sim.small_limits import PIECE_BYTES, SMALL_SHARE
from tracegen.amberio.cluster.sim.transport import DEFAULT_ENDPOINT
from tracegen.amberio.scenarios import codes
from tracegen.amberio.scenarios.scenario import IMPORT_PAGE, ClusterShape, OriginShape
from tracegen.core.errors import HarnessError

SLOTS: Final = 64
ORIGIN_PLACES: Final = {"s3": {"bucket": "simulated", "endpoint": DEFAULT_ENDPOINT}, "directory": {"path": "simulated"}}
"""The settings `archive.s3` and `archive.directory` of simulated nodes."""
DRAIN_S: Final = 4.0
"""How long a node may take to finish its requests when asked to stop, as with the process backend."""
SECRET: Final = "simulated-secret"
KEYS: Final = Credentials(
    Credential(Identity(key["access_key_id"], key["access_key_id"], key["root"]), key["secret"], key["token"])
    for key in ACCESS_KEYS
)
REPAIR_BYTES_PER_S: Final = 256 * 1024
"""The rate limit of repairs, which is low enough that faults occur while a repair is running."""
SCRUB_BYTES_PER_S: Final = 16 * 1024**2
SCRUB_ROW_BYTES_PER_S: Final = 64 * 1024
"""The rate at which rows are scrubbed: fast enough for several passes in a run, and slow enough to cost little."""

Section = TypeVar("Section", bound=msgspec.Struct)


def settings_of(
    shape: ClusterShape,
    traces: Path | None,
    disks: Path,
    limits: Limits,
    origin: OriginShape,
    *,
    advanced: AdvancedSettings,
) -> Settings:
    """Return the server settings that all nodes of a simulated cluster share.

    Args:
        traces: The directory for the nodes' traces, or None to disable tracing.
        disks: The directory under which each node has its data directories.

    Raises:
        HarnessError: The server would refuse the erasure code or the origin.
    """
    nodes = tuple(
        NodeSettings(
            name,
            Address(name, 1),
            Address(name, 1),
            shape.rack_of(name),
            _disks_of(disks / name, shape.disks_per_node),
            is_added=name not in shape.founders,
        )
        for name in shape.node_ids
    )
    return ServerSettings(
        nodes=nodes,
        replication=Replication(shape.factor, shape.min_write_replicas, shape.slots or SLOTS),
        auth=AuthSettings(SECRET),
        initial_cluster_version=shape.version or NEWEST,
        limits=msgspec.structs.replace(limits, lame_duck_s=0.0, drain_s=DRAIN_S),
        storage=StorageSettings(cast(EngineName, shape.engine)),
        healing=_healing(shape),
        bodies=body_settings(shape.code, shape),
        trace=TraceSettings(traces is not None, traces),
        logging=LoggingSettings(),
        jobs=JobSettings(key_rotation=False, upload_metrics=False),
        s3=S3Settings(anonymous=True, simple_keys=True, part_bytes_min=1),
        native=NativeSettings(anonymous=True),
        cache=CacheSettings(origin.evict_above_bytes or CacheSettings().size_bytes),
        archive=_archive_settings(origin),
        init_scan=ScanSettings(origin.holds > 0 and not origin.is_attached, IMPORT_PAGE),
        recovery=RecoverySettings(enabled=False),
        advanced=advanced,
    )


def with_sections(settings: Section, sections: Sections) -> Section:
    """Return a copy of the settings with some values replaced, given as in `{"cache": {"size_bytes": 1}}`.

    The values' ranges are not checked, because simulations use values below the allowed minimums.
    """
    types, changed = {field.name: field.type for field in msgspec.structs.fields(settings)}, {}
    for name, value in sections.items():
        is_section = isinstance(value, Mapping)
        changed[name] = (
            with_sections(getattr(settings, name), value) if is_section else msgspec.convert(value, types[name])
        )
    return msgspec.structs.replace(settings, **changed)


@functools.cache
def cluster_table(shape: ClusterShape) -> ClusterTable:
    """Return a cluster's founding configuration and placement of slots, which depend only on its shape."""
    sites = tuple(Site(name, shape.rack_of(name)) for name in shape.founders)
    wanted = Wanted("sim", sites, shape.factor, shape.min_write_replicas, shape.slots or SLOTS)
    return ClusterTable(CLUSTER_ID, wanted, place(sites, shape.factor, shape.slots or SLOTS))


def draw_limits(draw: random.Random, shape: ClusterShape) -> Limits:
    """Draw the nodes' limits: the size of the register cache, and the timeout of requests.

    The timeout may be shorter or much longer than the clients'. If the shape has small limits, the memory for uploads
    and downloads may be small, too.
    """
    limits = Limits(cache_bytes=draw.choice((0, 8_192, 1024 * 1024)), request_s=draw.choice((0.4, 1.0, 5.0)))
    if shape.limits == "small" and draw.random() < SMALL_SHARE:
        return msgspec.structs.replace(limits, uploads_bytes_max=3 * PIECE_BYTES, downloads_bytes_max=5 * PIECE_BYTES)
    return limits


def draw_origin_limits(draw: random.Random, shape: ClusterShape, request_lifetime_s: float) -> OriginLimits:
    """Draw the limits of the nodes' origin client: small or large upload parts, and a short or long timeout.

    Back-offs are short, because runs are short. If `request_lifetime_s` is at least the production timeout, nodes use
    that timeout.
    """
    usual = OriginLimits()
    part_bytes, attempt_s = draw.choice((64 * 1024, 8 * 1024 * 1024)), draw.choice((0.5, 2.0))
    limits = OriginLimits(
        part_bytes=part_bytes,
        attempt_s=usual.attempt_s if request_lifetime_s >= usual.attempt_s else attempt_s,
        backoff_max_s=1.0,
    )
    if shape.limits == "small" and draw.random() < SMALL_SHARE:
        return dataclasses.replace(limits, in_flight_max=3, waiting_max=8, retry_budget=5)
    return limits


def _archive_settings(shape: OriginShape) -> ArchiveSettings:
    """Return the section `archive` for an origin, parsed as from a file. Raises HarnessError if it is invalid."""
    if not shape.is_there:
        return ArchiveSettings()

    with _parsing("archive", shape.node_config({shape.kind: ORIGIN_PLACES[shape.kind]})) as source:
        return read(ArchiveSettings, source)


def body_settings(code: str, shape: ClusterShape) -> BodySettings:
    """Return the settings section `bodies` for an erasure code such as "rs 4+2", parsed as from a file.

    Raises:
        HarnessError: The server would refuse this code in a cluster of this shape.
    """
    with _parsing("bodies", {**codes.node_config(code), "repair_bytes_per_s": REPAIR_BYTES_PER_S}) as source:
        settings = read(BodySettings, source)
        settings.check_cluster(source, shape.nodes, shape.disks_per_node)
        check_codes(settings)
        return settings


@contextmanager
def _parsing(key: str, tree: object) -> Iterator[Source]:
    errors = Errors("the scenario")
    try:
        yield Source(tree, errors, key=key)
        errors.raise_any()
    except ConfigError as error:
        raise HarnessError(str(error)) from error


def _healing(shape: ClusterShape) -> HealingSettings:
    grace_s, scan_every_s = shape.tombstones
    healing = HealingSettings(
        shape.heal_every_s > 0,
        shape.heal_every_s or 1.0,
        tombstone_grace_s=grace_s,
        tombstones_every_s=scan_every_s,
    )
    if not shape.parts_grace_s:
        return healing
    return msgspec.structs.replace(
        healing,
        parts_every_s=shape.parts_every_s,
        parts_grace_s=shape.parts_grace_s,
        scrub_bytes_per_s=SCRUB_BYTES_PER_S,
        scrub_row_bytes_per_s=SCRUB_ROW_BYTES_PER_S,
    )


def _disks_of(directory: Path, count: int) -> tuple[DiskSettings, ...]:
    if count == 1:
        return (DiskSettings(directory),)
    return tuple(DiskSettings(directory / str(number)) for number in range(1, count + 1))
