"""The configuration sections for origins: the default origin, limits on shipping, the cache, and imports."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from msgspec.structs import replace

from impl.base.model import (
    PATH_BYTES_MAX,
)
from impl.config.schema import (
    FITS_A_HEADER,
    GIB,
    Agreed,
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
"""The maximum length of a key at any origin, which is the limit of S3."""
UPLOAD_ID_END: Final = "L"
"""The suffix that marks the id of an upload to a bucket in the log tier. The paths of its parts name no bucket."""

Mode = Literal["none", "write_through", "write_back"]

OriginEncryption = Literal["none", "AES256", "aws:kms", "aws:kms:dsse"]
KMS: Final = "aws:kms"
"""The common prefix of the server-side encryption methods that use a KMS key."""
KMS_KEY_ID: Final = "[!-~]{0,2048}"
"""The pattern of the id, alias or ARN of a KMS key."""


class S3ArchiveSettings(Section, frozen=True):
    """The location, credentials and connection settings of a default origin that is an S3 bucket."""

    bucket: Annotated[str, Agreed()] = ""
    """The bucket of the default origin. Required with `archive_type: s3`."""
    region: str = "us-east-1"
    """The region of the default origin's bucket."""
    endpoint_url: Annotated[str | None, Key("endpoint"), Match("https?://.*", "use a URL, such as https://host")] = None
    """The endpoint URL of the default origin, if it is not at AWS.

    The default is taken from the environment variable `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`.
    """
    access_key_id: Annotated[str | None, Key("credentials.access_key_id"), FITS_A_HEADER] = None
    """The id of the access key for the default origin.

    If it is not set, nodes find credentials in their environment, as any AWS client does.
    """
    secret_access_key: Annotated[str | None, Key("credentials.secret_access_key")] = None
    """The secret access key for the default origin. Use `${NAME}` to keep it out of the file."""
    session_token: Annotated[str | None, Key("credentials.session_token"), FITS_A_HEADER] = None
    """The session token for the default origin, if the access key is temporary."""
    addressing: Literal["auto", "path", "virtual"] = "auto"
    """The position of the bucket's name in the origin's URLs: in the `path`, or in the host name (`virtual`).

    If `endpoint` is set, `auto` means `path`.
    """
    sse: OriginEncryption = "none"
    """The server-side encryption that each write requests from the origin.

    With `none`, the origin applies its own default.
    """
    sse_kms_key_id: Annotated[str, Match(KMS_KEY_ID, "use the id, alias or ARN of a key")] = ""
    """The origin's KMS key, if `sse` is `aws:kms` or `aws:kms:dsse`."""
    requester_pays: bool = False
    """Whether to accept the charges for requests to an origin that is a Requester Pays bucket."""
    connect_s: Seconds = 5.0
    """The timeout for opening a connection to the default origin."""
    read_s: Seconds = 30.0
    """The time within which the default origin must begin its response to a read.

    In all other cases, such as a write or a transfer in progress, the origin may be silent for twice as long.
    """
    allow_http: bool = False
    """Whether the origin's `endpoint` may use `http://`, which sends data unencrypted."""

    def validated(self, source: Source) -> Self:
        if (url := self.endpoint_url) and url.startswith("http://") and not self.allow_http:
            source.error("endpoint", url, "this sends data in the clear; use https://, or set allow_http: true")
        if self.sse_kms_key_id and not self.sse.startswith(KMS):
            source.error("sse", self.sse, "sse_kms_key_id needs aws:kms or aws:kms:dsse")
        if bool(self.access_key_id) != bool(self.secret_access_key):
            missing = "secret_access_key" if self.access_key_id else "access_key_id"
            source.error(f"credentials.{missing}", "missing", "give both, or neither")
        return self


class ModeRule(Section, frozen=True, forbid_unknown_fields=True):
    """A rule that selects when the objects under a path prefix are written to their origin."""

    prefix: str
    """The prefix of the objects to which the rule applies.

    For the default origin, it starts with the bucket, as in `photos/raw/`. If several rules match, the longest prefix
    wins.
    """
    mode: Mode = "none"
    """The mode that objects under the rule's prefix use instead of the origin's general `mode`."""


def mode_by_rules(rules: Sequence[ModeRule], key: str, default: Mode) -> Mode:
    """Return the mode of the rule with the longest prefix of `key`, or `default` if no rule matches."""
    matching = [rule for rule in rules if key.startswith(rule.prefix)]
    return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else default


class ShippingSettings(Section, frozen=True):
    """A node's limits for uploading (shipping) objects to exclusive origins, and for evicting local copies."""

    lag_bytes_max: Positive = 4 * GIB
    """The maximum amount of data that may wait on a node to be uploaded to the default origin, unless `evict` is true.

    Above this limit, writes in `write_back` mode fail with 503 SlowDown. With `evict`, and for an attached origin, the
    limit follows from `cache.size_bytes` instead.
    """
    lag_s_max: Annotated[float, Range(0)] = 0.0
    """The maximum time for which a write may wait to be uploaded to the default origin, or 0 for no limit.

    While an older write is waiting, writes in `write_back` mode fail with 503 SlowDown. An attached origin has the
    option `--max-lag` instead.
    """
    evict: Annotated[bool, Agreed()] = False
    """Whether nodes may delete their local copies of objects that are stored at the default origin.

    If true, each node keeps only up to `cache.size_bytes` of them, as it does for an attached origin.
    """
    request_lifetime_s: Annotated[Seconds, Agreed(float)] = 900.0
    """The time after which a delayed request to an origin is assumed to be unable to take effect.

    The default matches S3, which rejects signatures after 15 minutes.
    """
    ship_concurrency: Annotated[int, Range(1, 256)] = 64
    """The largest number of objects that a node ships to an origin at once. Below it, the number adapts to the link."""
    quarantine_retry_s: Seconds = 600.0
    """The interval between retries of a quarantined object: one that the origin refuses while it accepts others."""

    @property
    def lookup_lifetime_s(self) -> float:
        """The minimum time for which a register is kept after the last change at its origin.

        The register must outlast any lookup that saw the origin's earlier state (`Lifetime` in Lookup.tla).
        """
        return min(self.request_lifetime_s, LOOKUP_LIFETIME_S_MAX)

    def is_cache(self, origin: str) -> bool:
        """Return whether nodes may evict their local copies of the objects at the origin with the given id."""
        return bool(origin) and (self.evict or not origin.startswith(DEFAULT_START))


class ArchiveSettings(ShippingSettings, frozen=True):
    """The default origin, and the limits that apply to every exclusive origin (docs/operate/origins.md).

    An exclusive origin is a bucket or directory to which only this cluster writes. The default origin is used for all
    buckets that have no origin of their own.

    All nodes must use the same default origin, because each evicts bodies and collects tombstones that other nodes have
    uploaded. They must also agree on `evict`, because a node that does not expect evicted bodies would overwrite their
    only copy at the origin.
    """

    kind: Annotated[Literal["none", "s3", "directory"], Key("archive_type"), Agreed()] = "none"
    """The type of the default origin: an S3 bucket, a directory, or `none` for no default origin."""
    mode: Annotated[Mode, Derived("`write_through` with an origin"), Agreed()] = "none"
    """The policy for when writes are uploaded to the default origin.

    `write_through` acknowledges a write only after the origin has stored it. `write_back` acknowledges first, and
    uploads in the background. `none` uploads only on request.
    """
    rules: Annotated[tuple[ModeRule, ...], Agreed(lambda rules: [f"{rule.prefix}: {rule.mode}" for rule in rules])] = ()
    s3: S3ArchiveSettings | None = None
    directory: Annotated[Path | None, Key("directory.path"), Agreed(os.path.abspath)] = None
    """The existing directory that serves as the default origin. It is required with `archive_type: directory`."""
    key_prefix: Annotated[str, Key(alias="s3.key_prefix"), Agreed()] = ""
    """The prefix of all keys at the default origin.

    For example, with `site-7/`, the object `cat.jpg` in the bucket `photos` is stored as `site-7/photos/cat.jpg`.
    """
    allow_unsafe: bool = False
    """Whether to write to a default origin that ignores `If-Match` when an object is overwritten.

    At such a store, a request that is delayed in the network can replace a newer object.
    """

    def validated(self, source: Source) -> Self:
        if self.kind == "none" and (self.mode != "none" or any(rule.mode != "none" for rule in self.rules)):
            source.error("archive_type", "none", "a mode needs an origin; use s3 or directory, or mode none")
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


class CacheSettings(Section, frozen=True):
    """The size and location of each node's cache of the objects at origins (docs/operate/cache.md)."""

    size_bytes: Annotated[int, Range(1, 2**60)] = 10 * GIB
    """The maximum size of the cache on each node, for all buckets together and including metadata."""
    directory: Annotated[Path | None, Derived("the node's first disk")] = None
    """An existing directory for the cache's files, `cache-NODE.db` and `cache-NODE/`."""
    trace_file: Path | None = None
    """A file to which all nodes append the events of `Cache.tla`. Use it only for tests on one machine."""


class ScanSettings(Section, frozen=True):
    """The import of objects that already exist at the default origin."""

    enabled: Annotated[bool, Agreed()] = False
    """Whether the cluster serves objects that already exist at the default origin.

    If true, the origin's top-level folders become buckets, and keys that the cluster does not have are looked up at the
    origin.
    """
    page_size: Annotated[int, Range(1, 1000)] = 1000
    """The number of objects per listing request while the default origin is searched for folders to import."""
