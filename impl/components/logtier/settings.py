"""The section `log` of the configuration."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, ClassVar, Final, Literal, Self

from impl.base.errors import ConfigError
from impl.base.model import (
    BUCKETS_START,
    SYSTEM_START,
    UPLOAD_PARTS_START,
    UPLOADS_START,
    VERSIONS_START,
    object_of,
)
from impl.config.cluster import EtcdSettings
from impl.config.schema import (
    GIB,
    KIB,
    MIB,
    Agreed,
    Confidential,
    Key,
    Match,
    Range,
    Seconds,
    Section,
)
from impl.config.settings import ComponentSection, Settings
from impl.config.source import Source
from impl.config.tiers import UPLOAD_ID_END

EVERY_BUCKET: Final = "*"
_OF_THE_LOST_LOG: Final = ("followers", "trace_file", "directory")

_Size = Annotated[int, Range(KIB, 2**50)]


class WalSettings(Section, frozen=True):
    """The write-ahead log of a node's hot tier."""

    sync: Literal["none", "fdatasync", "fsync"] = "none"
    """For the log tier: whether a node syncs each batch to its write-ahead log. The ordered log has it in any case."""
    segment_bytes: Annotated[int, Range(KIB, GIB)] = 16 * MIB
    """The size of the files of that write-ahead log."""
    compression: bool = True
    """Compress its records with zstd."""


def _without_credentials(url: str) -> str:
    return re.sub("//.*@", "//", url).partition("?")[0]


class LogEtcdSettings(EtcdSettings, frozen=True):
    """The log in etcd 3.4 or later."""

    maintain: bool = False
    """Let nodes compact the history of all of etcd's keys, and defragment it at its quota. Not for a shared etcd."""


class LogSettings(ComponentSection, frozen=True):
    """The log-authoritative tier (docs/operate/log-tier.md).

    Nodes must agree on which log or register decides a path, and on how long the log's data is kept.
    """

    KEY: ClassVar[str] = "log"

    backend: Annotated[Literal["none", "file", "etcd", "redis"], Key(alias="/log_backend"), Agreed()] = "none"
    """The ordered log. `file` is in the node itself, for a cluster of one; `etcd` is replicated."""
    buckets: Annotated[tuple[str, ...], Key(alias="/log_buckets"), Agreed(lambda names: sorted(set(names)))] = ()
    """The buckets that use the log, or `*` for all. Name a bucket before you create it."""
    directory: Annotated[Path | None, Key(alias="/log_directory")] = None
    """For `file`: where the log is stored."""
    url: Annotated[str, Key(alias="/log_url"), Confidential(), Agreed(_without_credentials)] = ""
    """For `redis`: `redis://` or `rediss://`, with host and port."""
    password: str = ""
    """For `redis`: the password, ideally as `${NAME}`."""
    name: Annotated[str, Match("-*[A-Za-z0-9][A-Za-z0-9-]*", "use letters, digits and '-'"), Agreed()] = "amberio-log"
    """The log's keys begin with `/NAME/log/` in etcd and `{NAME}:` in Redis; its origin's, with `_NAME/`."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to the log."""
    bytes_max: _Size = GIB
    """Once the log holds this much, because the origin lags, writes get 503 SlowDown."""
    followers: tuple[str, ...] = ()
    """Nodes that never ship, and that serve S3 reads without consulting the log."""
    follower_lag_s: Seconds = 5.0
    """How stale such a read may be."""
    low_water_mark: Annotated[Literal["automatic", "manual"], Agreed()] = "automatic"
    """With `manual`, entries are shipped only after `amberio log release`."""
    lease_s: Seconds = 10.0
    """How soon another node takes over from a failed shipper."""
    ship_every_s: Seconds = 5.0
    """How long entries wait for their segment to fill."""
    segment_bytes: Annotated[int, Range(KIB, 256 * MIB)] = 6 * MIB  # with its last entry and its index, one PUT
    """The size at which a segment is sealed."""
    ship_concurrency: Annotated[int, Range(1, 16)] = 4
    """How many segments are uploaded concurrently."""
    trim_after_s: Seconds = 60.0
    """How long shipped entries stay in the log. A node that is down for longer loses its hot tier."""
    fanout: Annotated[int, Range(2, 64)] = 8
    """How many runs of one level are merged into one of the next."""
    retention_s: Annotated[Seconds, Agreed(float)] = 7 * 86400.0
    """How far back reads and restores can go, at least. A request whose body takes longer is refused."""
    drill_every_s: Seconds = 3600.0
    """The interval between restore drills."""
    hot_bytes: _Size = 256 * MIB
    """How much shipped data a node also keeps on its disk."""
    pool_bytes: _Size = 64 * MIB
    """How much of that it keeps in memory."""
    etcd: LogEtcdSettings = LogEtcdSettings()
    wal: Annotated[WalSettings, Key("/storage.wal")] = WalSettings()
    trace_file: Path | None = None
    """For tests on one machine: all nodes append the events of `LogTiering.tla` to this file."""

    def validated(self, source: Source) -> Self:
        if self.backend == "none":
            if self.buckets:
                source.error("backend", "none", "buckets need a log; use file, etcd or redis")
        elif not self.buckets or any("/" in name for name in self.buckets):
            source.error("buckets", list(self.buckets), 'name the buckets that use the log, or use ["*"] for all')
        if self.backend == "file" and self.directory is None:
            source.error("directory", "missing", "give a directory for the log, ideally on a dedicated disk")
        if self.backend == "etcd" and not source.at("etcd").has("endpoints"):
            source.error("etcd", "without endpoints", "give those of etcd's members, such as [http://10.0.0.1:2379]")
        if self.backend == "redis" and not self.url.startswith(("redis://", "rediss://")):
            source.error("url", "missing or wrong", "give the Redis URL, such as redis://127.0.0.1:6379")
        return self

    def check_cluster(self, source: Source, settings: Settings) -> None:
        if self.backend == "none":
            return
        nodes = [node.node_id for node in settings.nodes]
        if settings.archive.kind == "none":
            source.error("backend", self.backend, "the log is shipped to an origin; give archive.archive_type")
        if self.why_not_shared(len(nodes)):
            source.error("backend", self.backend, f"{len(nodes)} nodes cannot share files; use etcd or redis")
        if unknown := sorted(set(self.followers) - set(nodes)):
            source.error("followers", unknown, f"use ids of nodes: {', '.join(nodes)}")

    def external_log(self) -> Self | None:
        return None if self.backend == "none" else self

    def inherited(self, saved: Mapping[str, Any], successor: Settings) -> dict[str, Any]:
        if self.backend == "none":
            return {}
        if (own := successor.of(LogSettings)).backend != "none":
            if (own.name, set(own.buckets)) != (self.name, set(self.buckets)):
                raise ConfigError(f"the lost site had log.name {self.name}, log.buckets {[*self.buckets]}; use these")
            return {}
        flat = {name.removeprefix("log_"): value for name, value in saved.items() if name.startswith("log_")}
        log = {name: value for name, value in (flat | (saved.get("log") or {})).items() if name not in _OF_THE_LOST_LOG}
        local = {"backend": "file", "url": "", "password": ""} if len(successor.nodes) == 1 else {}
        return log | local | {"directory": "log"}

    @property
    def directories(self) -> Mapping[str, Path]:
        """The directory of a log in files, by the key of its setting."""
        return {"log.directory": self.directory} if self.backend == "file" and self.directory else {}

    @property
    def releases(self) -> bool:
        """Does the shipper advance the low watermark by itself?"""
        return self.low_water_mark == "automatic"

    @property
    def prefix(self) -> str:
        """Where the tier is in the origin, after `archive.key_prefix`. No bucket has such a name."""
        return f"_{self.name}/"

    def why_not_shared(self, members: int) -> str | None:
        """Why a cluster of this many nodes cannot use this log; None if it can."""
        if self.backend != "file" or members <= 1:
            return None
        return f"log.backend is file, which {members} nodes cannot share; use etcd (docs/operate/log-tier.md)"

    def decides(self, path: str) -> bool:
        """Does the log decide this path? It has a bucket's objects and versions, its own register, and uploads."""
        path = object_of(path)
        if path.startswith(UPLOAD_PARTS_START):
            return path.removeprefix(UPLOAD_PARTS_START).partition("/")[0].endswith(UPLOAD_ID_END)
        if path.startswith((BUCKETS_START, UPLOADS_START)):
            path = path.split("/", 2)[2]
        elif path.startswith(SYSTEM_START):
            return False
        elif path.startswith(self.prefix):
            return True  # as a register, it would be shipped over the log's own objects
        return EVERY_BUCKET in self.buckets or path.partition("/")[0] in self.buckets


def names_a_bucket(prefix: str) -> bool:
    """Do all paths with this prefix belong to one bucket or upload, or to none? Then they are decided in one place."""
    if not prefix.startswith(SYSTEM_START):
        return "/" in prefix
    starts = (BUCKETS_START, UPLOADS_START, UPLOAD_PARTS_START, VERSIONS_START)
    return prefix.count("/") > 2 or not any(prefix.startswith(each) or each.startswith(prefix) for each in starts)
