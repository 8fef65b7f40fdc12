"""The client behind a reverse proxy. Policies may depend on its address, so only trusted proxies can name it."""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_network

from impl.access.policy.conditions import address_of
from impl.api.http.exchange import Request
from impl.errors import MalformedRequest


class TrustedProxies:
    """The proxies in these networks."""

    def __init__(self, networks: Iterable[str]) -> None:
        self._networks = tuple(map(ip_network, networks))

    def resolve(self, request: Request) -> None:
        """If a request comes from one of them, set its `source_ip` and `is_tls` to those of the client.

        Each proxy appends its peer to X-Forwarded-For. So the client is the last entry that is not trusted, and it may
        have made up all before that.
        """
        if not self._trusts(address_of(request.source_ip)):
            return
        if (schemes := request.header(b"x-forwarded-proto")) is not None:
            request.is_tls = all(scheme.strip().lower() == "https" for scheme in schemes.split(","))
            request.tls_version = None  # that of the proxy's connection says nothing about the client's
        for hop in reversed((request.header(b"x-forwarded-for") or request.source_ip).split(",")):
            if (address := address_of(hop.strip())) is None:
                request.refusal = MalformedRequest(f"X-Forwarded-For has {hop[:64]!r}; use addresses without ports")
                return
            request.source_ip = str(address)
            if not self._trusts(address):
                return

    def _trusts(self, address: IPv4Address | IPv6Address | None) -> bool:
        return address is not None and any(address in network for network in self._networks)
