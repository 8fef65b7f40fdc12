"""The sections `archive` and `init_scan` of the configuration: which archive is behind the cluster, and how it is used.

All nodes of a cluster must have the same. Nothing is opened here (see `opening.py`).
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

import msgspec

from impl.archive.interface import KEY_BYTES_MAX, PAGE_MAX
from impl.config.section import Section
from impl.model import PATH_BYTES_MAX, SYSTEM_START, stays_in_bucket

Kind = Literal["none", "s3", "directory"]
Mode = Literal["none", "write_through", "write_back"]
KINDS: Final = ("none", "s3", "directory")
MODES: Final = ("none", "write_through", "write_back")
GIB: Final = 1024**3


@dataclass(frozen=True)
class S3Settings:
    """The bucket's location and credentials. Without keys, boto3 looks for them in its usual places.

    `endpoint_url` is for stores other than AWS; their buckets are then addressed by path. `connect_s` and `read_s`
    limit single socket operations; `Limits.attempt_s` limits a whole request.
    """

    bucket: str
    region: str = "us-east-1"
    endpoint_url: str | None = None
    access_key_id: str | None = None
    secret_access_key: str | None = field(default=None, repr=False)
    session_token: str | None = field(default=None, repr=False)
    addressing: Literal["auto", "path", "virtual"] = "auto"
    connect_s: float = 5.0
    read_s: float = 20.0


class ModeRule(msgspec.Struct, frozen=True):
    """The mode of all paths that begin with `prefix` (a bucket and a slash, or more)."""

    prefix: str
    mode: Mode


class ArchiveSettings(msgspec.Struct, frozen=True):
    """Which archive to use, and what to ship there and when.

    `mode` applies to paths that match none of `rules`; among matching rules the longest prefix wins. A path's key in
    the archive is `key_prefix` followed by the path.

    - `lag_bytes_max`, `lag_s_max`: how much may wait to be shipped on a node, in bytes and seconds; beyond that, writes
      in write-back mode are throttled.
    - `evict_above_bytes`: when a node's parts exceed this, it evicts the least recently used ones that the archive is
      certain to have; 0 disables eviction.
    - `request_lifetime_s`: the time after which a request to the archive can no longer take effect. S3 refuses
      one that was signed more than 15 minutes ago.
    - `ship_concurrency`: how many objects one node ships concurrently.
    - `refused_again_s`: the interval at which objects are retried that the archive refuses while it accepts others.
    """

    kind: Kind = "none"
    mode: Mode = "none"
    rules: tuple[ModeRule, ...] = ()
    s3: S3Settings | None = None
    directory: Path | None = None
    key_prefix: str = ""
    lag_bytes_max: int = 4 * GIB
    lag_s_max: float = 3600.0
    evict_above_bytes: int = 0
    request_lifetime_s: float = 900.0
    ship_concurrency: int = 8
    refused_again_s: float = 600.0

    def mode_of(self, path: str) -> Mode:
        """The mode of a path. Paths that are not objects, such as buckets, are never archived."""
        if self.kind == "none" or path.startswith(SYSTEM_START):
            return "none"
        matching = [rule for rule in self.rules if path.startswith(rule.prefix)]
        return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else self.mode

    def key_of(self, path: str) -> str:
        """The key of a path in the archive."""
        return self.key_prefix + path

    def escapes(self, path: str) -> bool:
        """Could an S3 store that normalises URLs take this path's key for one outside the path's bucket?"""
        key = path.partition("/")[2]
        return self.kind == "s3" and ".." in key and not stays_in_bucket(key)

    def can_hold(self, path: str) -> bool:
        """Does the path have a key in the archive? If not, no request is sent for it, and `no_key` says why."""
        return self.excess_bytes(path) <= 0 and not self.escapes(path)

    def excess_bytes(self, path: str) -> int:
        """By how many bytes a path's key exceeds the limit of every archive; 0 or less if it fits."""
        return len(self.key_of(path).encode()) - KEY_BYTES_MAX


class ScanSettings(msgspec.Struct, frozen=True):
    """Whether a new cluster imports what its archive already holds, and how many objects it lists at a time."""

    enabled: bool = False
    page_size: int = PAGE_MAX


NO_ARCHIVE: Final = ArchiveSettings()


def no_key(settings: ArchiveSettings, path: str) -> str:
    """The error message for a path that the archive cannot hold."""
    if settings.escapes(path):
        return "this path goes to an S3 archive, where its '..' segments could lead out of its bucket: use another key"
    size_bytes = len(path.encode())
    prefix = f" after archive.key_prefix, {settings.key_prefix!r}" if settings.key_prefix else ""
    return (
        f"this path goes to the archive, whose keys have at most {KEY_BYTES_MAX} bytes; bucket and key have "
        f"{size_bytes}{prefix}: shorten the key by {settings.excess_bytes(path)} bytes"
    )


def read_archive(section: Section) -> ArchiveSettings:
    """Read the section `archive`; faults are recorded in `section`."""
    usual = ArchiveSettings()
    kind = section.choice("archive_type", KINDS, "none")
    mode = section.choice("mode", MODES, "none" if kind == "none" else "write_through")
    rules = tuple(
        ModeRule(rule.text("prefix"), rule.choice("mode", MODES, "none"))  # type: ignore[arg-type]  # one of MODES
        for rule in section.sections("rules")
    )
    if kind == "none" and (mode != "none" or any(rule.mode != "none" for rule in rules)):
        section.fault("archive_type", "none", "a mode needs an archive; use s3 or directory, or mode none")
    s3, key_prefix = _read_s3(section.section("s3"), kind == "s3")
    directory = section.section("directory")
    path = directory.path("path") if kind == "directory" else directory.path("path", "")
    prefix = section.text("key_prefix", key_prefix)
    if len(prefix.encode()) > KEY_BYTES_MAX - PATH_BYTES_MAX // 2:
        section.fault("key_prefix", prefix, f"it is too long; use {KEY_BYTES_MAX - PATH_BYTES_MAX // 2} bytes or less")
    return ArchiveSettings(
        kind=kind,  # type: ignore[arg-type]  # one of KINDS
        mode=mode,  # type: ignore[arg-type]
        rules=rules,
        s3=s3 if kind == "s3" else None,
        directory=path if kind == "directory" else None,
        key_prefix=prefix,
        lag_bytes_max=section.integer("lag_bytes_max", usual.lag_bytes_max, low=1, high=2**50),
        lag_s_max=section.number("lag_s_max", usual.lag_s_max, above=0.0),
        evict_above_bytes=section.integer("evict_above_bytes", usual.evict_above_bytes, low=0, high=2**60),
        request_lifetime_s=section.number("request_lifetime_s", usual.request_lifetime_s, above=0.0),
        ship_concurrency=section.integer("ship_concurrency", usual.ship_concurrency, low=1, high=256),
        refused_again_s=section.number("refused_again_s", usual.refused_again_s, above=0.0),
    )


def read_scan(section: Section, archive: ArchiveSettings) -> ScanSettings:
    """Read the section `init_scan`; faults are recorded in `section`."""
    enabled = section.boolean("enabled", False)
    if enabled and archive.kind == "none":
        section.fault("enabled", "true", "there is nothing to import without an archive; give archive.archive_type")
    return ScanSettings(enabled, section.integer("page_size", PAGE_MAX, low=1, high=PAGE_MAX))


def _read_s3(section: Section, is_used: bool) -> tuple[S3Settings, str]:
    usual = S3Settings("")
    keys = section.section("credentials")
    endpoint = section.text("endpoint", "")
    is_plain = section.boolean("allow_http", False)
    if endpoint and not endpoint.startswith(("https://", "http://")):
        section.fault("endpoint", endpoint, "use a URL, such as https://s3.example.org")
    if endpoint.startswith("http://") and not is_plain:
        section.fault("endpoint", endpoint, "this sends data in the clear; use https://, or set allow_http: true")
    key_id, secret = keys.text("access_key_id", ""), keys.text("secret_access_key", "")
    if bool(key_id) != bool(secret):
        keys.fault("secret_access_key" if key_id else "access_key_id", "missing", "give both, or neither")
    settings = S3Settings(
        bucket=section.text("bucket") if is_used else section.text("bucket", ""),
        region=section.text("region", usual.region),
        endpoint_url=endpoint or None,
        access_key_id=key_id or None,
        secret_access_key=secret or None,
    )
    return settings, section.text("key_prefix", "")
