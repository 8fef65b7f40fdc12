"""The sections for the tiers behind the cluster: the archive, the import from it, and the ordered log."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from msgspec.structs import replace

from impl.base.model import (
    BUCKETS_START,
    PATH_BYTES_MAX,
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
    Derived,
    Key,
    Match,
    Positive,
    Range,
    Seconds,
    Section,
)
from impl.config.source import Source

DEFAULT_START: Final = "archive-"
"""The prefix of the ids of default origins: those that the section `archive` defines, or once defined."""
LOOKUP_LIFETIME_S_MAX: Final = 60.0
KEY_BYTES_MAX: Final = 1024
"""The longest key of any archive, as in S3."""
EVERY_BUCKET: Final = "*"
UPLOAD_ID_END: Final = "L"
"""The ids of uploads to logged buckets end in this, since the paths of their parts name no bucket."""

Mode = Literal["none", "write_through", "write_back"]
_Size = Annotated[int, Range(KIB, 2**50)]


class S3ArchiveSettings(Section, frozen=True):
    """The location and credentials of an S3 bucket."""

    bucket: Annotated[str, Agreed()] = ""
    """The bucket of the archive. Required with `archive_type: s3`."""
    region: str = "us-east-1"
    """Its region."""
    endpoint_url: Annotated[str | None, Key("endpoint"), Match("https?://.*", "use a URL, such as https://host")] = None
    """The URL of a store other than AWS."""
    access_key_id: Annotated[str | None, Key("credentials.access_key_id")] = None
    """Without a key, that of the environment is used, as by any AWS client."""
    secret_access_key: Annotated[str | None, Key("credentials.secret_access_key")] = None
    """Its secret, ideally as `${NAME}`."""
    session_token: Annotated[str | None, Key("credentials.session_token")] = None
    """Its session token, if the key is temporary."""
    addressing: Literal["auto", "path", "virtual"] = "auto"
    """Whether the bucket is in the path or in the host name. With an `endpoint`, `auto` means the path."""
    connect_s: Seconds = 5.0
    """The timeout for connecting."""
    read_s: Seconds = 20.0
    """The timeout of each read from a socket."""
    allow_http: bool = False
    """Allow an endpoint without TLS."""

    def validated(self, source: Source) -> Self:
        if (url := self.endpoint_url) and url.startswith("http://") and not self.allow_http:
            source.error("endpoint", url, "this sends data in the clear; use https://, or set allow_http: true")
        if bool(self.access_key_id) != bool(self.secret_access_key):
            missing = "secret_access_key" if self.access_key_id else "access_key_id"
            source.error(f"credentials.{missing}", "missing", "give both, or neither")
        return self


class ModeRule(Section, frozen=True):
    """The mode of the paths with a prefix."""

    prefix: str
    """Paths with this prefix, bucket included, have their own mode. The longest prefix wins."""
    mode: Mode = "none"
    """Their mode."""


class ArchiveSettings(Section, frozen=True):
    """The archive behind the cluster, and what is shipped there when (docs/operate/origins.md).

    Nodes must agree on the archive, since each evicts bodies and collects tombstones that another one has archived.
    They must agree on whether to evict, since a node that expects no evicted bodies would overwrite them there.
    """

    kind: Annotated[Literal["none", "s3", "directory"], Key("archive_type"), Agreed()] = "none"
    """The kind of archive."""
    mode: Annotated[Mode, Derived("`write_through` with an archive"), Agreed()] = "none"
    """Whether a write is acknowledged after the archive has it, or before. With `none`, it is not archived."""
    rules: Annotated[tuple[ModeRule, ...], Agreed(lambda rules: [f"{rule.prefix}: {rule.mode}" for rule in rules])] = ()
    s3: S3ArchiveSettings | None = None
    directory: Annotated[Path | None, Key("directory.path"), Agreed(os.path.abspath)] = None
    """An existing directory. Required with `archive_type: directory`."""
    key_prefix: Annotated[str, Key(alias="s3.key_prefix"), Agreed()] = ""
    """The prefix of keys in the archive, before the bucket's name."""
    lag_bytes_max: Positive = 4 * GIB
    """How much may wait on a node to be shipped. Beyond it, write-back writes get 503 SlowDown."""
    lag_s_max: Seconds = 3600.0
    """How long a write may wait to be shipped. Beyond it, write-back writes get 503 SlowDown."""
    evict: Annotated[bool, Agreed()] = False
    """Whether nodes keep only `cache.size_bytes` of what the archive has, as they do for a bucket's own origin."""
    request_lifetime_s: Annotated[Seconds, Agreed(float)] = 900.0
    """After this time a request to the archive can no longer take effect. S3 rejects signatures after 15 minutes."""
    ship_concurrency: Annotated[int, Range(1, 256)] = 8
    """How many objects a node ships concurrently."""
    quarantine_retry_s: Seconds = 600.0
    """The interval between retries of a quarantined object: one that the archive refuses while it accepts others."""

    def validated(self, source: Source) -> Self:
        if self.kind == "none" and (self.mode != "none" or any(rule.mode != "none" for rule in self.rules)):
            source.error("archive_type", "none", "a mode needs an archive; use s3 or directory, or mode none")
        if self.kind == "s3" and not (self.s3 and self.s3.bucket):
            source.error("s3.bucket", "missing", "give a text")
        if self.kind == "directory" and not self.directory:
            source.error("directory.path", "missing", "give a path")
        if len(self.key_prefix.encode()) > (longest := KEY_BYTES_MAX - PATH_BYTES_MAX // 2):
            source.error("key_prefix", self.key_prefix, f"it is too long; use {longest} bytes or less")
        return replace(
            self,
            mode=self.mode if self.kind == "none" or source.has("mode") else "write_through",
            s3=self.s3 if self.kind == "s3" else None,
            directory=self.directory if self.kind == "directory" else None,
        )

    @property
    def lookup_lifetime_s(self) -> float:
        """By how long a register outlasts the last change at its origin (spec: Lifetime of Lookup.tla)."""
        return min(self.request_lifetime_s, LOOKUP_LIFETIME_S_MAX)

    def is_cache(self, origin: str) -> bool:
        """May the objects of the origin with this id be evicted?"""
        return bool(origin) and (self.evict or not origin.startswith(DEFAULT_START))

    def mode_of(self, path: str) -> Mode:
        """The mode of a path. Paths that are not objects, such as buckets, are never archived."""
        path = object_of(path)
        if self.kind == "none" or path.startswith(SYSTEM_START):
            return "none"
        matching = [rule for rule in self.rules if path.startswith(rule.prefix)]
        return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else self.mode


class CacheSettings(Section, frozen=True):
    """What a node keeps of the objects at origins (docs/operate/cache.md)."""

    size_bytes: Annotated[int, Range(1, 2**60)] = 10 * GIB
    """The limit for all buckets together, on each node, with metadata."""
    directory: Annotated[Path | None, Derived("the node's first disk")] = None
    """An existing directory for the cache's files, `cache-NODE.db` and `cache-NODE/`."""
    trace_file: Path | None = None
    """For tests on one machine: all nodes append the events of `Cache.tla` to this file."""


class ScanSettings(Section, frozen=True):
    """The use of objects that the archive already holds."""

    enabled: Annotated[bool, Agreed()] = False
    """The archive's folders become buckets, and keys that the cluster does not have are looked up there."""
    page_size: Annotated[int, Range(1, 1000)] = 1000
    """How many objects are listed at a time in the search for those folders."""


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


class LogSettings(Section, frozen=True):
    """The log-authoritative tier (docs/operate/log-tier.md).

    Nodes must agree on which log or register decides a path, and on how long the log's data is kept.
    """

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
    """The log's keys begin with `/NAME/log/` in etcd and `{NAME}:` in Redis; its archive's, with `_NAME/`."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to the log."""
    bytes_max: _Size = GIB
    """Once the log holds this much, because the archive lags, writes get 503 SlowDown."""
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
    """How much archived data a node also keeps on its disk."""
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

    def check_cluster(self, source: Source, archive: ArchiveSettings, nodes: Sequence[str]) -> None:
        """Check that a cluster with this archive and these nodes can use the log."""
        if archive.kind == "none":
            source.error("backend", self.backend, "the log is shipped to an archive; give archive.archive_type")
        if self.why_not_shared(len(nodes)):
            source.error("backend", self.backend, f"{len(nodes)} nodes cannot share files; use etcd or redis")
        if unknown := sorted(set(self.followers) - set(nodes)):
            source.error("followers", unknown, f"use ids of nodes: {', '.join(nodes)}")

    @property
    def releases(self) -> bool:
        """Does the shipper advance the low watermark by itself?"""
        return self.low_water_mark == "automatic"

    @property
    def prefix(self) -> str:
        """Where the tier is in the archive, after `archive.key_prefix`. No bucket has such a name."""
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
            return True  # as a register, it would be archived over the log's own objects
        return EVERY_BUCKET in self.buckets or path.partition("/")[0] in self.buckets


def names_a_bucket(prefix: str) -> bool:
    """Do all paths with this prefix belong to one bucket or upload, or to none? Then they are decided in one place."""
    if not prefix.startswith(SYSTEM_START):
        return "/" in prefix
    starts = (BUCKETS_START, UPLOADS_START, UPLOAD_PARTS_START, VERSIONS_START)
    return prefix.count("/") > 2 or not any(prefix.startswith(each) or each.startswith(prefix) for each in starts)
