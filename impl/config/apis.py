"""The sections of the APIs that clients use, and of who may use them."""

import re
from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Annotated, Final, Literal, Self
from urllib.parse import urlsplit

from impl.config.schema import MIB, Agreed, Confidential, Match, Range, Seconds, Section
from impl.config.source import Source

PART_BYTES_MIN: Final = 5 * MIB
"""AWS's minimum size of each part of a multipart upload but the last."""

_LABEL: Final = "[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
_REGION: Final = Match(rf"(?=.{{1,64}}\Z){_LABEL}", "use lower-case letters, digits and '-', such as us-east-1")
_HOST_NAME: Final = Match(
    rf"(?=.{{1,253}}\Z){_LABEL}(?:\.{_LABEL})*", "use lower-case host names without a port, such as s3.example.org"
)
_TARGET_URL: Final = re.compile(r"https?://[\w.:\[\]-]+(/[!-~]*)?", re.ASCII)


class TargetSettings(Section, frozen=True):
    """A webhook or a file that gets notifications, or an S3 store that gets replicas.

    Clients choose a target by name. Only the operator gives addresses, so a client cannot make a node call any other.
    """

    name: Annotated[str, Match("[A-Za-z0-9_.-]{1,64}", "use up to 64 letters, digits, '.', '-' or '_'")]
    """Its name in the rules of buckets (docs/use/notifications.md, docs/use/replication.md)."""
    kind: Literal["webhook", "file", "s3"] = "webhook"
    """`webhook` and `file` take notifications, `s3` takes replicas."""
    accounts: tuple[str, ...] = ()
    """Required: the accounts whose buckets may use it; `*` for all."""
    url: Annotated[str, Confidential()] = ""
    """The address of a webhook, or the endpoint of an S3 store."""
    path: Path | None = None
    """The file that each node appends to."""
    ca_file: Path | None = None
    """PEM: the authority that signs the target's certificate, if the system does not know it."""
    token: str = ""
    """Sent to a webhook as `Authorization: Bearer`; ideally as `${NAME}`."""
    region: str = "us-east-1"
    """The region of an S3 store."""
    access_key_id: str = ""
    """The key that writes replicas."""
    secret_access_key: str = ""
    """Its secret, ideally as `${NAME}`."""
    allow_http: bool = False
    """Allow a URL without TLS."""

    def serves(self, account: str, replicas: bool) -> bool:
        """May a bucket of this account send it replicas, or else notifications?"""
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
    """How often the rules of buckets are executed, and the targets that they may name."""

    lifecycle_every_s: Seconds = 3600.0
    """The interval between passes of the lifecycle job (docs/use/lifecycle.md)."""
    lifecycle_day_s: Annotated[float, Range(0.001, above=True), Agreed(float)] = 86_400.0
    """The length of a day for lifecycle rules, by which one node deletes for all. Shorten it only in tests."""
    access_logs_every_s: Seconds = 60.0
    """How long a node buffers access logs (docs/use/access-logs.md)."""
    deliver_every_s: Seconds = 1.0
    """The interval between scans for pending deliveries."""
    backlog_max: Annotated[int, Range(1, 2**20)] = 100_000
    """Pending deliveries of one bucket. Beyond it, the bucket's writes get 503 SlowDown."""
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
    """The S3 API."""

    enabled: bool = True
    """Serve the S3 API."""
    credentials_file: Path | None = None
    """The access keys (docs/operate/access.md). Without them all requests are denied, unless `anonymous` is set."""
    region: Annotated[str, _REGION] = "us-east-1"
    """The region that clients sign for."""
    anonymous: bool = False
    """Anyone may do anything through S3. For tests and trusted networks."""
    domains: Annotated[tuple[str, ...], _HOST_NAME] = ()
    """Domains for virtual-hosted buckets: `BUCKET.DOMAIN`."""
    simple_keys: bool = False
    """Allow key and secret in the headers `x-access-key` and `x-secret-key`."""
    signature_v2: bool = True
    """Allow AWS Signature Version 2, which boto3 uses by default to presign URLs and forms."""
    part_bytes_min: Annotated[int, Range(1, PART_BYTES_MIN)] = PART_BYTES_MIN
    """The minimum size of each part of a multipart upload but the last."""
    website_domains: Annotated[tuple[str, ...], _HOST_NAME] = ()
    """Domains for websites: `BUCKET.DOMAIN` (docs/use/website.md)."""
    customer_keys_without_tls: bool = False
    """Accept SSE-C keys over plain HTTP, as behind a proxy that terminates TLS."""
    rules: RuleSettings = RuleSettings()

    def validated(self, source: Source) -> Self:
        for domain in self.domains:
            if any(f".{domain}".endswith(f".{above}") for above in self.website_domains):
                source.error("domains", domain, "websites are served there; give them a domain of their own")
        if self.simple_keys and not self.credentials_file:
            source.error("simple_keys", "true", "there are no keys without a credentials_file; give one, or use false")
        return self


class NativeSettings(Section, frozen=True):
    """The native API. It requires the same keys, and obeys the same policies, as S3."""

    anonymous: bool = False
    """Anyone may do anything through the native API. For tests and trusted networks."""


def is_secure(url: str) -> bool:
    """Whether nobody on the network can alter what is fetched from a URL."""
    try:
        scheme, host = urlsplit(url).scheme, urlsplit(url).hostname
    except ValueError:
        return False
    return host is not None and (scheme == "https" or (scheme == "http" and is_loopback(host)))


def is_loopback(host: str) -> bool:
    """Whether an address can only be reached from this machine."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def anonymous_access(open_sections: Iterable[str], addresses: Iterable[tuple[str, str]]) -> tuple[bool, str]:
    """The log message about sections with `anonymous: true`, and whether other machines may reach the node.

    `addresses` are those that the node listens on, each as its host and as written in the configuration.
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
    """Trusted proxies and identity providers. Nodes fetch keys from the latter, so the operator must list them."""

    trusted_proxies: Annotated[tuple[str, ...], Match(_is_network, "use addresses or networks, as in 10.0.0.0/24")] = ()
    """Addresses or networks whose `X-Forwarded-For` and `X-Forwarded-Proto` are trusted."""
    oidc_issuers: Annotated[tuple[str, ...], Match(is_secure, "use https:// URLs; http:// only on this machine")] = ()
    """The URLs that accounts may register as OpenID Connect providers (docs/operate/iam.md#sessions)."""
