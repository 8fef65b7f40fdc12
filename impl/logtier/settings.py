"""The section `log` of the configuration: which buckets an ordered log decides, and which log."""

from pathlib import Path
from typing import Final

import msgspec

from impl.archive.settings import ArchiveSettings
from impl.config.section import Section
from impl.model import BUCKETS_START, SYSTEM_START, UPLOAD_PARTS_START, UPLOADS_START

BACKENDS: Final = ("none", "file", "server", "redis")
SYNCS: Final = ("none", "fdatasync", "fsync")
EVERY_BUCKET: Final = "*"
UPLOAD_ID_END: Final = "L"
"""The ids of uploads to logged buckets end in this, since the paths of their parts name no bucket."""
MIB: Final = 1024 * 1024
_FLAT: Final = ("backend", "buckets", "directory", "address", "url")


class WalSettings(msgspec.Struct, frozen=True):
    """The write-ahead log of a node's hot tier."""

    sync: str = "none"
    segment_bytes: int = 16 * MIB
    compression: bool = True


class LogSettings(msgspec.Struct, frozen=True):
    """docs/reference/configuration.md has the meaning of each field."""

    backend: str = "none"
    buckets: tuple[str, ...] = ()
    directory: Path | None = None
    address: tuple[str, int] = ("", 0)
    url: str = ""
    password: str = ""
    name: str = "amberio-log"
    timeout_s: float = 5.0
    bytes_max: int = 1024 * MIB
    followers: tuple[str, ...] = ()
    follower_lag_s: float = 5.0
    releases: bool = True
    lease_s: float = 10.0
    ship_every_s: float = 5.0
    segment_bytes: int = 6 * MIB  # with its last entry and its index, one PUT
    ship_concurrency: int = 4
    trim_after_s: float = 60.0
    fanout: int = 8
    retention_s: float = 7 * 86400.0
    drill_every_s: float = 3600.0
    hot_bytes: int = 256 * MIB
    pool_bytes: int = 64 * MIB
    wal: WalSettings = WalSettings()
    trace_file: Path | None = None

    def __repr__(self) -> str:
        return f"LogSettings({self.backend!r}, {self.buckets!r})"

    @property
    def prefix(self) -> str:
        """Where the tier is in the archive, after `archive.key_prefix`. No bucket has such a name."""
        return f"_{self.name}/"

    def why_not_shared(self, members: int) -> str | None:
        """Why a cluster of so many nodes cannot use this log; None if it can."""
        if self.backend != "file" or members <= 1:
            return None
        return f"log.backend is file, which {members} nodes cannot share; use server (docs/operate/log-tier.md)"

    def decides(self, path: str) -> bool:
        """Does the log decide this path? It has a bucket's objects, its own register, and its uploads."""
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
    starts = (BUCKETS_START, UPLOADS_START, UPLOAD_PARTS_START)
    return prefix.count("/") > 2 or not any(prefix.startswith(each) or each.startswith(prefix) for each in starts)


def read_log(root: Section, storage: Section, archive: ArchiveSettings, nodes: tuple[str, ...]) -> LogSettings:
    """Read the section `log`, the flat keys for it, and `storage.wal`; faults are recorded in `root`."""
    usual, section, wal = LogSettings(), root.section("log"), storage.section("wal")
    for key in _FLAT:
        if root.has(f"log_{key}") and section.has(key):
            root.fault(f"log_{key}", "set", f"so is log.{key}; give only one of them", but=True)

    def size(key: str) -> int:
        return section.integer(key, getattr(usual, key), low=1024, high=2**50)

    def seconds(key: str) -> float:
        return section.number(key, getattr(usual, key), above=0.0)

    directory = section.path("directory", "")
    host, _, port = section.text("address", root.text("log_address", "")).rpartition(":")
    settings = LogSettings(
        backend=section.choice("backend", BACKENDS, root.choice("log_backend", BACKENDS, usual.backend)),
        buckets=section.texts("buckets") + root.texts("log_buckets"),
        directory=root.path("log_directory", "") or directory,
        address=(host.strip("[]"), int(port) if port.isascii() and port.isdigit() else 0),
        url=section.text("url", root.text("log_url", "")),
        password=section.text("password", ""),
        name=section.text("name", usual.name),
        timeout_s=seconds("timeout_s"),
        bytes_max=size("bytes_max"),
        followers=section.texts("followers"),
        follower_lag_s=seconds("follower_lag_s"),
        releases=section.choice("low_water_mark", ("automatic", "manual"), "automatic") == "automatic",
        lease_s=seconds("lease_s"),
        ship_every_s=seconds("ship_every_s"),
        segment_bytes=section.integer("segment_bytes", usual.segment_bytes, low=1024, high=256 * MIB),
        ship_concurrency=section.integer("ship_concurrency", usual.ship_concurrency, low=1, high=16),
        trim_after_s=seconds("trim_after_s"),
        fanout=section.integer("fanout", usual.fanout, low=2, high=64),
        retention_s=seconds("retention_s"),
        drill_every_s=seconds("drill_every_s"),
        hot_bytes=size("hot_bytes"),
        pool_bytes=size("pool_bytes"),
        wal=WalSettings(
            wal.choice("sync", SYNCS, usual.wal.sync),
            wal.integer("segment_bytes", usual.wal.segment_bytes, low=1024, high=1024 * MIB),
            wal.boolean("compression", usual.wal.compression),
        ),
        trace_file=section.path("trace_file", ""),
    )
    if settings.backend != "none":
        _check(section, settings, archive, nodes)
    elif settings.buckets:
        section.fault("backend", "none", "buckets need a log; use file, server or redis")
    return settings


def _check(section: Section, settings: LogSettings, archive: ArchiveSettings, nodes: tuple[str, ...]) -> None:
    backend = settings.backend
    if archive.kind == "none":
        section.fault("backend", backend, "the log is shipped to an archive; give archive.archive_type")
    if not settings.buckets or any("/" in name or not name for name in settings.buckets):
        section.fault("buckets", list(settings.buckets), 'name the buckets that the log decides, or use ["*"] for all')
    if backend in ("file", "server") and settings.directory is None:
        section.fault("directory", "missing", "give a directory for the log, best on a disk of its own")
    if backend == "file" and len(nodes) > 1:
        section.fault("backend", backend, f"{len(nodes)} nodes cannot share files; use server or redis")
    if backend == "server" and not (settings.address[0] and 0 < settings.address[1] < 65536):
        section.fault("address", "missing or wrong", "give host:port of `amberio log serve`, such as 127.0.0.1:7400")
    if backend == "redis" and not settings.url.startswith(("redis://", "rediss://")):
        section.fault("url", "missing or wrong", "give that of Redis, such as redis://127.0.0.1:6379")
    if not (settings.name.isascii() and settings.name.replace("-", "").isalnum()):
        section.fault("name", settings.name, "use letters, digits and '-'")
    if unknown := sorted(set(settings.followers) - set(nodes)):
        section.fault("followers", unknown, f"use ids of nodes: {', '.join(nodes)}")
