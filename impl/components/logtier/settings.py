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
    """Whether and how a node syncs each batch to its hot tier's write-ahead log.

    The ordered log has the batch anyway.
    """
    segment_bytes: Annotated[int, Range(KIB, GIB)] = 16 * MIB
    """The size of each file of the hot tier's write-ahead log."""
    compression: bool = True
    """Compress the records of the hot tier's write-ahead log with zstd."""


def _without_credentials(url: str) -> str:
    return re.sub("//.*@", "//", url).partition("?")[0]


class LogEtcdSettings(EtcdSettings, frozen=True):
    """The connection to the etcd cluster (version 3.4 or later) that stores the log."""

    maintain: bool = False
    """Let nodes compact the history of all keys in etcd, and defragment etcd when it reaches its quota.

    Do not enable this if other applications use the same etcd.
    """


class LogSettings(ComponentSection, frozen=True):
    """The log-authoritative tier (docs/use/log-tier.md).

    Nodes must agree on which log or register decides a path, and on how long the log's data is kept.
    """

    KEY: ClassVar[str] = "log"

    backend: Annotated[Literal["none", "file", "etcd", "redis"], Key(alias="/log_backend"), Agreed()] = "none"
    """The kind of ordered log. `file` is stored in the node itself, for a cluster of one; `etcd` is replicated."""
    buckets: Annotated[tuple[str, ...], Key(alias="/log_buckets"), Agreed(lambda names: sorted(set(names)))] = ()
    """The buckets that use the log, or `*` for all. List a bucket here before you create it.

    A node refuses to start if the list names an ordinary bucket that exists, or lacks a bucket that is in the log.
    """
    directory: Annotated[Path | None, Key(alias="/log_directory")] = None
    """The directory in which the `file` backend stores the log."""
    url: Annotated[str, Key(alias="/log_url"), Confidential(), Agreed(_without_credentials)] = ""
    """The URL of the `redis` backend: `redis://` or `rediss://`, with host and port."""
    password: str = ""
    """The password of the `redis` backend, ideally given as `${NAME}`."""
    name: Annotated[str, Match("-*[A-Za-z0-9][A-Za-z0-9-]*", "use letters, digits and '-'"), Agreed()] = "amberio-log"
    """The log's name. Its keys begin with `/NAME/log/` in etcd, `{NAME}:` in Redis, and `_NAME/` at the origin."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to the log."""
    bytes_max: _Size = GIB
    """The maximum size of the log. If the log fills up because the origin lags, writes get 503 SlowDown."""
    followers: tuple[str, ...] = ()
    """The ids of the nodes that never ship the log to the origin, and that serve S3 reads without consulting it."""
    follower_lag_s: Seconds = 5.0
    """The maximum staleness of a read that a node in `log.followers` serves."""
    low_water_mark: Annotated[Literal["automatic", "manual"], Agreed()] = "automatic"
    """Whether entries are shipped to the origin automatically, or (`manual`) only after `amberio log release`."""
    lease_s: Seconds = 10.0
    """The duration of the shipping node's lease. If that node fails, another takes over after this time."""
    ship_every_s: Seconds = 5.0
    """The interval at which entries are shipped to the origin even if they do not fill a segment."""
    segment_bytes: Annotated[int, Range(KIB, 256 * MIB)] = 6 * MIB  # with its last entry and its index, one PUT
    """The size of the segments in which the log is shipped to the origin."""
    ship_concurrency: Annotated[int, Range(1, 16)] = 4
    """The maximum number of segments that are uploaded concurrently."""
    trim_after_s: Seconds = 60.0
    """The time for which shipped entries stay in the log. A node that is down for longer loses its hot tier."""
    fanout: Annotated[int, Range(2, 64)] = 8
    """The number of sorted runs of one level that compaction merges into one run of the next level."""
    retention_s: Annotated[Seconds, Agreed(float)] = 7 * 86400.0
    """The minimum time for which history can be read and restored. A request whose body takes longer is refused."""
    drill_every_s: Seconds = 3600.0
    """The interval between restore drills, which check that the origin and the log together have every entry."""
    hot_bytes: _Size = 256 * MIB
    """The amount of already shipped data that a node also keeps on its disk, in its hot tier."""
    pool_bytes: _Size = 64 * MIB
    """The amount of a node's hot tier that is cached in memory."""
    etcd: LogEtcdSettings = LogEtcdSettings()
    wal: Annotated[WalSettings, Key("/storage.wal")] = WalSettings()
    trace_file: Path | None = None
    """A file to which all nodes append the events of `LogTiering.tla`. This is meant for tests on one machine."""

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
        """The log's local directory under the key "log.directory", or an empty mapping unless the backend is `file`."""
        return {"log.directory": self.directory} if self.backend == "file" and self.directory else {}

    @property
    def releases(self) -> bool:
        """Whether the shipping node raises the low-water mark itself, without waiting for `amberio log release`."""
        return self.low_water_mark == "automatic"

    @property
    def prefix(self) -> str:
        """The prefix of the log's objects at the origin, after `archive.key_prefix`. No bucket can have this name."""
        return f"_{self.name}/"

    def why_not_shared(self, members: int) -> str | None:
        """Return the reason why a cluster of `members` nodes cannot use this log, or None if it can."""
        if self.backend != "file" or members <= 1:
            return None
        return f"log.backend is file, which {members} nodes cannot share; use etcd (docs/use/log-tier.md)"

    def decides(self, path: str) -> bool:
        """Return whether a path is stored in the log, and not in a replicated register.

        The log stores the objects, versions, multipart uploads and bucket record of each bucket in `log.buckets`.
        """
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
    """Return whether all paths with this prefix belong to a single bucket or upload, or all to none.

    If so, they are either all in the log or all in registers, and a listing needs only one of the two stores.
    """
    if not prefix.startswith(SYSTEM_START):
        return "/" in prefix
    starts = (BUCKETS_START, UPLOADS_START, UPLOAD_PARTS_START, VERSIONS_START)
    return prefix.count("/") > 2 or not any(prefix.startswith(each) or each.startswith(prefix) for each in starts)
