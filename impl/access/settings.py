"""The sections `access`, `native` and `monitoring` of the configuration: which proxies and issuers are trusted, and
what clients may do without credentials outside the S3 API. For S3, see the section `s3`.
"""

from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import urlsplit

import msgspec

from impl.config.section import Section

HEALTH: Final = "healthz"
METRICS: Final = "metrics"


class NativeSettings(msgspec.Struct, frozen=True):
    """`anonymous`: anybody who can reach the node may do everything through the native API, without credentials.

    This is for tests and trusted networks. Otherwise the native API requires the same keys, and obeys the same
    policies, as S3.
    """

    anonymous: bool = False


class MonitoringSettings(msgspec.Struct, frozen=True):
    """`anonymous` lists what needs no credentials: `healthz` and `metrics`. Anything not listed needs a root key."""

    anonymous: tuple[str, ...] = (HEALTH,)


class AccessSettings(msgspec.Struct, frozen=True):
    """`trusted_proxies` are the networks whose `X-Forwarded-For` and `X-Forwarded-Proto` are believed.

    `oidc_issuers` are the URLs that accounts may register as OpenID Connect providers. Nodes fetch keys from there, so
    the choice is the operator's and not a tenant's.
    """

    trusted_proxies: tuple[str, ...] = ()
    oidc_issuers: tuple[str, ...] = ()


def read_access(section: Section) -> AccessSettings:
    """Read the section `access`."""
    settings = AccessSettings(section.texts("trusted_proxies"), section.texts("oidc_issuers"))
    for network in settings.trusted_proxies:
        try:
            ip_network(network)
        except ValueError:
            section.fault("trusted_proxies", network, "use addresses or networks, such as 10.0.0.0/24")
    for url in settings.oidc_issuers:
        if not is_secure(url):
            section.fault("oidc_issuers", url, "use https:// URLs; http:// only on this machine")
    return settings


def is_secure(url: str) -> bool:
    """Whether nobody on the network can alter what is fetched from a URL."""
    try:
        scheme, host = urlsplit(url).scheme, urlsplit(url).hostname
    except ValueError:
        return False
    return host is not None and (scheme == "https" or (scheme == "http" and is_loopback(host)))


def read_native(section: Section) -> NativeSettings:
    """Read the section `native`."""
    return NativeSettings(anonymous=section.boolean("anonymous", False))


def read_monitoring(section: Section) -> MonitoringSettings:
    """Read the section `monitoring`. An empty list closes both."""
    named = section.choices("anonymous", (HEALTH, METRICS))
    return MonitoringSettings(named) if section.has("anonymous") else MonitoringSettings()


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
