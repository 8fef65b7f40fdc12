"""The configuration sections for the client APIs, bucket rules and access control."""

import re
from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from impl.base.text_limits import split_url
from impl.config.schema import FITS_A_HEADER, MIB, Agreed, Confidential, Match, Range, Seconds, Section
from impl.config.source import Source

PART_BYTES_MIN: Final = 5 * MIB
"""The minimum size that AWS requires for every part of a multipart upload except the last."""

_LABEL: Final = "[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
_REGION: Final = Match(rf"(?=.{{1,64}}\Z){_LABEL}", "use lower-case letters, digits and '-', such as us-east-1")
_HOST_NAME: Final = Match(
    rf"(?=.{{1,253}}\Z){_LABEL}(?:\.{_LABEL})*", "use lower-case host names without a port, such as s3.example.org"
)
_TARGET_URL: Final = re.compile(r"https?://[\w.:\[\]-]+(/[!-~]*)?", re.ASCII)


class TargetSettings(Section, frozen=True):
    """A destination that bucket rules may use: a webhook or file for notifications, or an S3 store for replicas.

    Clients select a target by name. Only the operator configures addresses, so a client cannot make a node contact any
    other address.
    """

    name: Annotated[str, Match("[A-Za-z0-9_.-]{1,64}", "use up to 64 letters, digits, '.', '-' or '_'")]
    """The name by which bucket rules refer to the target (docs/use/buckets.md, docs/use/buckets.md)."""
    kind: Literal["webhook", "file", "s3"] = "webhook"
    """The type of the target. `webhook` and `file` receive event notifications; `s3` receives replicated objects."""
    accounts: tuple[str, ...] = ()
    """The accounts whose buckets may use the target, or `["*"]` for all accounts. This setting is required."""
    url: Annotated[str, Confidential()] = ""
    """The URL of a `webhook` target, or the endpoint of an `s3` target."""
    path: Path | None = None
    """The file to which each node appends the notifications for a `file` target."""
    ca_file: Path | None = None
    """A PEM file with the authority that signed the target's certificate, if the system does not already trust it."""
    token: Annotated[str, FITS_A_HEADER] = ""
    """The token that is sent to a webhook as `Authorization: Bearer`. Use `${NAME}` to keep it out of the file."""
    region: str = "us-east-1"
    """The region of an `s3` target."""
    access_key_id: Annotated[str, FITS_A_HEADER] = ""
    """The id of the access key with which nodes write to an `s3` target."""
    secret_access_key: str = ""
    """The secret access key for an `s3` target. Use `${NAME}` to keep it out of the file."""
    allow_http: bool = False
    """Whether the target's `url` may use `http://`, which sends data unencrypted."""
    allow_unordered: bool = False
    """Whether an `s3` target may be another store than Amberio, which can apply a change twice or out of order."""

    def serves(self, account: str, replicas: bool) -> bool:
        """Return whether an account may use this target for replication or, if `replicas` is false, notifications."""
        return replicas == (self.kind == "s3") and not {account, "*"}.isdisjoint(self.accounts)

    def validated(self, source: Source) -> Self:
        for key in {"file": ["path"], "s3": ["access_key_id", "secret_access_key"]}.get(self.kind, []):
            if not getattr(self, key):
                source.error(key, "missing", f"give it for a target of the kind {self.kind}")
        if not self.accounts:
            source.error("accounts", "missing", 'name the accounts whose buckets may use this target, or give ["*"]')
        if self.kind != "file" and not _TARGET_URL.fullmatch(self.url):
            source.error("url", "missing or not valid", "use a URL without a password, such as https://example.org")
        if self.url.startswith("http://") and not self.allow_http:
            source.error("url", "without TLS", "this sends data in the clear; use https://, or set allow_http: true")
        return self


class RuleSettings(Section, frozen=True):
    """The schedules and targets of bucket rules: lifecycle, access logging, notifications and replication."""

    lifecycle_every_s: Seconds = 3600.0
    """The interval between passes of the job that applies lifecycle rules (docs/use/buckets.md#lifecycle-rules)."""
    lifecycle_day_s: Annotated[float, Range(0.001, above=True), Agreed(float)] = 86_400.0
    """The length of a day in lifecycle rules.

    Shorten it only in tests, because a node that considers an object expired deletes it for the whole cluster.
    """
    access_logs_every_s: Seconds = 60.0
    """The time for which a node buffers access log records before it writes them (docs/use/buckets.md#access-logs)."""
    deliver_every_s: Seconds = 1.0
    """The interval between scans for notifications and replicated changes that have not been delivered yet."""
    backlog_max: Annotated[int, Range(1, 2**20)] = 100_000
    """The maximum number of undelivered notifications and replicated changes for one bucket.

    Above this limit, writes to the bucket fail with 503 SlowDown.
    """
    targets: tuple[TargetSettings, ...] = ()

    @property
    def lifecycle_day_ms(self) -> int:
        """The length of a day for lifecycle rules and restores. Locks always count real days."""
        return round(self.lifecycle_day_s * 1000)

    def validated(self, source: Source) -> Self:
        if len(set(names := [target.name for target in self.targets])) < len(names):
            source.error("targets", ", ".join(names), "give each a name of its own")
        return self


class S3Settings(Section, frozen=True):
    """The settings of the S3 API, including its access keys and the execution of bucket rules."""

    enabled: bool = True
    """Whether the node serves the S3 API."""
    credentials_file: Path | None = None
    """The file that lists the access keys (docs/operate/security.md#accounts-and-keys).

    Without this file, all requests are denied unless `anonymous` is true.
    """
    region: Annotated[str, _REGION] = "us-east-1"
    """The region that clients must name in their request signatures."""
    anonymous: bool = False
    """Whether anyone may read, write and delete everything through S3 without credentials.

    The node must then listen only on loopback addresses, unless `access.anonymous_from_network` is true.
    """
    domains: Annotated[tuple[str, ...], _HOST_NAME] = ()
    """The domains under which a bucket can be addressed by host name.

    For example, with `s3.example.org`, the bucket `photos` is served at `photos.s3.example.org`.
    """
    simple_keys: bool = False
    """Whether clients may send their key in the headers `x-access-key` and `x-secret-key` instead of signing."""
    signature_v2: bool = True
    """Whether to accept AWS Signature Version 2, which boto3 uses by default to presign URLs and forms."""
    part_bytes_min: Annotated[int, Range(1, PART_BYTES_MIN)] = PART_BYTES_MIN
    """The minimum size of every part of a multipart upload except the last."""
    website_domains: Annotated[tuple[str, ...], _HOST_NAME] = ()
    """The domains under which buckets are served as static websites, at `BUCKET.DOMAIN` (docs/use/buckets.md)."""
    customer_keys_without_tls: bool = False
    """Whether to accept customer-provided encryption keys (SSE-C) over plain HTTP.

    Enable this if a proxy in front of the node terminates TLS.
    """
    rules: RuleSettings = RuleSettings()

    def validated(self, source: Source) -> Self:
        for domain in self.domains:
            if any(f".{domain}".endswith(f".{above}") for above in self.website_domains):
                source.error("domains", domain, "websites are served there; give them a domain of their own")
        if self.simple_keys and not self.credentials_file:
            source.error("simple_keys", "true", "there are no keys without a credentials_file; give one, or use false")
        return self


class NativeSettings(Section, frozen=True):
    """The settings of Amberio's native HTTP API, which uses the same access keys and policies as the S3 API."""

    anonymous: bool = False
    """Whether anyone may read, write and delete everything through the native API without credentials.

    The node must then listen only on loopback addresses, unless `access.anonymous_from_network` is true.
    """


def is_secure(url: str) -> bool:
    """Return whether a URL is safe from tampering on the network: it uses HTTPS, or HTTP to a loopback address."""
    try:
        scheme, host = split_url(url).scheme, split_url(url).hostname
    except ValueError:
        return False
    return host is not None and (scheme == "https" or (scheme == "http" and is_loopback(host)))


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback IP address or "localhost"."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def anonymous_access(open_sections: Iterable[str], addresses: Iterable[tuple[str, str]]) -> tuple[bool, str]:
    """Return whether anonymous access is exposed to other machines, and the log message that describes the risk.

    Args:
        open_sections: The names of the sections that have `anonymous: true`.
        addresses: The addresses on which the node listens, each as a pair of its host and the text to display.
    """
    exposed = [written for host, written in addresses if not is_loopback(host)]
    opened = " and ".join(f"{section}.anonymous" for section in open_sections)
    if not exposed:
        return False, f"{opened}: all users of this machine may read, overwrite and delete everything"
    return True, (
        f"{opened}: ANYBODY who reaches {' or '.join(exposed)} may read, overwrite and delete everything, without "
        "credentials; give keys with s3.credentials_file and set anonymous to false, unless everybody there is trusted"
    )


def _is_network(text: str) -> bool:
    try:
        ip_network(text)
    except ValueError:
        return False
    return True


class AccessSettings(Section, frozen=True):
    """The reverse proxies, identity providers and networks that the cluster trusts.

    Nodes fetch keys from identity providers, so accounts may use only those that the operator lists here.
    """

    trusted_proxies: Annotated[tuple[str, ...], Match(_is_network, "use addresses or networks, as in 10.0.0.0/24")] = ()
    """The addresses or networks of proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted."""
    oidc_issuers: Annotated[tuple[str, ...], Match(is_secure, "use https:// URLs; http:// only on this machine")] = ()
    """The URLs that accounts may register as OpenID Connect providers (docs/operate/security.md)."""
    anonymous_from_network: bool = False
    """Whether an API with `anonymous` may listen on an address other than loopback.

    Anyone who reaches that address can then read and delete everything. Without this setting, the node does not start.
    """
