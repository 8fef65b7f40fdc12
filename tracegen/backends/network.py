"""The TCP proxies that route traffic between the nodes of any system over the breakable wires of `proxy.py`.

Most systems advertise one address to all peers, so each port of a node has one proxy, which finds out which node has
opened a connection. Faults do not affect other connections, such as those of clients that were redirected there.

Each link also has its own proxy. If the system has a `probe_path`, this proxy leads to the target node, and both the
source node and the probes use it. Otherwise it leads to an echo server, because the harness does not know the system's
protocol.
"""

import asyncio
import itertools
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, cast

from tracegen.backends import agent
from tracegen.backends.proxy import HOST, LoopbackWire, Proxy, Routed
from tracegen.core.cluster import Link, ProbeResult
from tracegen.core.system import Address

OUTSIDE: Final = ""
ECHO_TIMEOUT_S: Final = 10.0
"""The timeout of an echo probe on a link that is not stalled.

The timeout is long so that a busy machine does not look like a broken link.
"""


class ProxyNetwork:
    """The TCP proxies between a cluster's nodes, through which the harness injects network faults.

    Args:
        names: The names of the nodes.
        identify: Given a connection's source address and the proxy's address, returns the name of the node that opened
            the connection, or None if it was not a node.
        probe_path: An HTTP path that nodes answer, for probing links. If it is None, probes go to an echo server.
    """

    def __init__(
        self, names: Sequence[str], identify: Callable[[Address, Address], str | None], probe_path: str | None
    ) -> None:
        self.wires = {pair: LoopbackWire(*pair) for pair in itertools.permutations((*names, OUTSIDE), 2)}
        self.advertised: dict[str, dict[str, Address]] = {name: {} for name in names}
        self._identify = identify
        self._probe_path = probe_path
        self._used: set[Link] = set()
        self._servers: list[asyncio.Server] = []
        self._proxies: dict[Link, Proxy] = {}

    async def open(
        self, addresses: Mapping[str, Mapping[str, Address]], host: str, *, same_ports: bool = False
    ) -> None:
        """Start all proxies on the IP address `host`, and record their addresses in `advertised`.

        `addresses` says where the nodes listen, by node name and then port name. If `same_ports` is true, the proxy of
        each port uses the same port number as the node.
        """
        for node, ports in addresses.items():
            for port, address in ports.items():
                routed = partial(Routed, partial(self._route, node), address)
                self.advertised[node][port] = await self._serve(routed, host, address.port if same_ports else 0)
        echo = await self._serve(_Echo, HOST)
        for source, target in itertools.permutations(addresses, 2):
            end = next(iter(addresses[target].values())) if self._probe_path else echo
            proxy = self._proxies[source, target] = Proxy(self.wires[source, target], self.wires[target, source], end)
            await proxy.open(host)

    def close(self) -> None:
        """Stop listening, and reset all connections."""
        for server in self._servers:
            server.close()
        for proxy in self._proxies.values():
            proxy.close()
        for wire in self.wires.values():
            wire.drop_connections()

    def routes(self, node: str) -> dict[str, Address]:
        """Return the proxy address through which a node reaches each peer, by the peer's name.

        The result is empty if the system has no `probe_path`.
        """
        return {b: Address(*proxy.address) for (a, b), proxy in self._proxies.items() if a == node and self._probe_path}

    def is_bypassed(self, links: Collection[Link]) -> bool:
        """Return whether no node has connected through the proxies on any of these links, so faults would miss.

        The result is always false if the system has a `probe_path`.
        """
        return not self._probe_path and self._used.isdisjoint(links)

    async def probe(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        """Send a test request over a link, and return its outcome (answered, broken or stalled) and its duration."""
        is_stalled = self.wires[source, target].is_stalled or self.wires[target, source].is_stalled
        timeout_s = timeout_s if self._probe_path or is_stalled else ECHO_TIMEOUT_S
        return ProbeResult(
            *await agent.probe(*self._proxies[source, target].address, self._probe_path or "/", timeout_s)
        )

    async def is_reset(self, source: str, target: str, timeout_s: float) -> bool:
        """Open an idle connection over a link, and return whether it is reset or closed within the timeout."""
        reader, writer = await asyncio.open_connection(*self._proxies[source, target].address)
        try:
            async with asyncio.timeout(timeout_s):
                return await reader.read(1) == b""
        except ConnectionResetError:
            return True
        except TimeoutError:
            return False
        finally:
            writer.transport.abort()

    async def _serve(self, protocol: Callable[[], asyncio.Protocol], host: str, port: int = 0) -> Address:
        server = await asyncio.get_running_loop().create_server(protocol, host, port)
        self._servers.append(server)
        return Address(*server.sockets[0].getsockname())

    def _route(self, target: str, transport: asyncio.BaseTransport) -> tuple[LoopbackWire, LoopbackWire]:
        peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        source = self._identify(Address(*peer), Address(*own)) if peer and own else None
        if source is None or source == target:
            source = OUTSIDE
        self._used |= {(source, target), (target, source)}
        return self.wires[source, target], self.wires[target, source]


class _Echo(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._transport.write(data)
