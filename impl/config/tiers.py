"""The sections for the tiers behind the cluster: the default origin, and the import from it."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from msgspec.structs import replace

from impl.base.model import (
    PATH_BYTES_MAX,
)
from impl.config.schema import (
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
"""The longest key of any origin, as in S3."""
UPLOAD_ID_END: Final = "L"
"""The ids of uploads to logged buckets end in this, since the paths of their parts name no bucket."""

Mode = Literal["none", "write_through", "write_back"]

OriginEncryption = Literal["none", "AES256", "aws:kms", "aws:kms:dsse"]
KMS: Final = "aws:kms"
"""The beginning of the names of those encryptions that use a key of KMS."""
KMS_KEY_ID: Final = "[!-~]{0,2048}"
"""The pattern of such a key's id, alias or ARN."""


class S3ArchiveSettings(Section, frozen=True):
    """The location and credentials of an S3 bucket."""

    bucket: Annotated[str, Agreed()] = ""
    """The bucket of the default origin. Required with `archive_type: s3`."""
    region: str = "us-east-1"
    """Its region."""
    endpoint_url: Annotated[str | None, Key("endpoint"), Match("https?://.*", "use a URL, such as https://host")] = None
    """The URL of a store other than AWS. By default it is `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`, if set."""
    access_key_id: Annotated[str | None, Key("credentials.access_key_id")] = None
    """Without a key, that of the environment is used, as by any AWS client."""
    secret_access_key: Annotated[str | None, Key("credentials.secret_access_key")] = None
    """Its secret, ideally as `${NAME}`."""
    session_token: Annotated[str | None, Key("credentials.session_token")] = None
    """Its session token, if the key is temporary."""
    addressing: Literal["auto", "path", "virtual"] = "auto"
    """Whether the bucket is in the path or in the host name. With an `endpoint`, `auto` means the path."""
    sse: OriginEncryption = "none"
    """The encryption that each write asks the origin for. With `none`, the origin applies its default."""
    sse_kms_key_id: Annotated[str, Match(KMS_KEY_ID, "use the id, alias or ARN of a key")] = ""
    """The origin's KMS key, if `sse` is `aws:kms` or `aws:kms:dsse`."""
    requester_pays: bool = False
    """Accept the charges of a Requester Pays bucket."""
    connect_s: Seconds = 5.0
    """The timeout for connecting."""
    read_s: Seconds = 30.0
    """How long the origin may take to begin its response to a read. Any other silence may last twice as long."""
    allow_http: bool = False
    """Allow an endpoint without TLS."""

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
    """The mode of the paths with a prefix."""

    prefix: str
    """Paths with this prefix, bucket included, have their own mode. The longest prefix wins."""
    mode: Mode = "none"
    """Their mode."""


def mode_by_rules(rules: Sequence[ModeRule], key: str, default: Mode) -> Mode:
    """Return the mode of the rule with the longest prefix of `key`, or `default` if no rule matches."""
    matching = [rule for rule in rules if key.startswith(rule.prefix)]
    return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else default


class ShippingSettings(Section, frozen=True):
    """A node's limits for shipping to exclusive origins, and for evicting what they have."""

    lag_bytes_max: Positive = 4 * GIB
    """How much may wait on a node to be shipped. Beyond it, write-back writes get 503 SlowDown."""
    lag_s_max: Seconds = 3600.0
    """How long a write may wait to be shipped. Beyond it, write-back writes get 503 SlowDown."""
    evict: Annotated[bool, Agreed()] = False
    """Whether nodes keep only `cache.size_bytes` of what the default origin has, as for an attached origin."""
    request_lifetime_s: Annotated[Seconds, Agreed(float)] = 900.0
    """After this time a request to the origin can no longer take effect. S3 rejects signatures after 15 minutes."""
    ship_concurrency: Annotated[int, Range(1, 256)] = 8
    """How many objects a node ships concurrently."""
    quarantine_retry_s: Seconds = 600.0
    """The interval between retries of a quarantined object: one that the origin refuses while it accepts others."""

    @property
    def lookup_lifetime_s(self) -> float:
        """By how long a register outlasts the last change at its origin (spec: Lifetime of Lookup.tla)."""
        return min(self.request_lifetime_s, LOOKUP_LIFETIME_S_MAX)

    def is_cache(self, origin: str) -> bool:
        """May the objects of the origin with this id be evicted?"""
        return bool(origin) and (self.evict or not origin.startswith(DEFAULT_START))


class ArchiveSettings(ShippingSettings, frozen=True):
    """The limits for each exclusive origin, followed by the default origin (docs/operate/origins.md).

    Nodes must agree on the origin, since each evicts bodies and collects tombstones that another one has shipped.
    They must agree on whether to evict, since a node that expects no evicted bodies would overwrite them there.
    """

    kind: Annotated[Literal["none", "s3", "directory"], Key("archive_type"), Agreed()] = "none"
    """The kind of default origin."""
    mode: Annotated[Mode, Derived("`write_through` with an origin"), Agreed()] = "none"
    """Whether a write is acknowledged after the origin has it, or before. With `none`, it is shipped on demand."""
    rules: Annotated[tuple[ModeRule, ...], Agreed(lambda rules: [f"{rule.prefix}: {rule.mode}" for rule in rules])] = ()
    s3: S3ArchiveSettings | None = None
    directory: Annotated[Path | None, Key("directory.path"), Agreed(os.path.abspath)] = None
    """An existing directory. Required with `archive_type: directory`."""
    key_prefix: Annotated[str, Key(alias="s3.key_prefix"), Agreed()] = ""
    """The prefix of keys in the default origin, before the bucket's name."""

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
    """What a node keeps of the objects at origins (docs/operate/cache.md)."""

    size_bytes: Annotated[int, Range(1, 2**60)] = 10 * GIB
    """The limit for all buckets together, on each node, with metadata."""
    directory: Annotated[Path | None, Derived("the node's first disk")] = None
    """An existing directory for the cache's files, `cache-NODE.db` and `cache-NODE/`."""
    trace_file: Path | None = None
    """For tests on one machine: all nodes append the events of `Cache.tla` to this file."""


class ScanSettings(Section, frozen=True):
    """The use of objects that the default origin already holds."""

    enabled: Annotated[bool, Agreed()] = False
    """The default origin's folders become buckets, and keys that the cluster does not have are looked up there."""
    page_size: Annotated[int, Range(1, 1000)] = 1000
    """How many objects are listed at a time in the search for those folders."""
