"""The network between the nodes of any system.

Most systems advertise one address to all peers, so there is one proxy for each port of a node. It finds out which node
has opened a connection, and sends its bytes over the two wires of that pair (`backend/proxy.py`). Other connections,
such as those of clients that were redirected to an advertised address, pass unharmed.

The harness does not speak the nodes' protocol. It probes a link with an echo server of its own, over the same wires.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import closing
from functools import partial
from typing import Final, cast

from tracegen.backends.proxy import HOST, LoopbackWire, Proxy, Routed
from tracegen.core.cluster import Crossing
from tracegen.core.schedule import Link
from tracegen.core.system import Address

OUTSIDE: Final = ""
ECHO_S: Final = 10.0
"""The time-out of a probe that nothing holds back: a busy machine must not look like a broken link."""

Identify = Callable[[Address, Address], str | None]
"""The node that has connected from the first address to the second; None if it was no node."""


class Network:
    """The wires between all pairs of nodes, and the proxies that feed them."""

    def __init__(self, names: Sequence[str], identify: Identify) -> None:
        self.wires = {pair: LoopbackWire(*pair) for pair in itertools.permutations((*names, OUTSIDE), 2)}
        self._identify = identify
        self._connections: Counter[Link] = Counter()
        self._servers: list[asyncio.Server] = []
        self._probes: dict[Link, Proxy] = {}

    async def open(self) -> None:
        """Start the echo server, and a proxy to it for each link."""
        echo = await self._serve(_Echo, HOST)
        for source, target in self.wires:
            probe = self._probes[source, target] = Proxy(self.wires[source, target], self.wires[target, source], echo)
            await probe.open()

    async def advertise(self, node: str, listening: Address, host: str) -> Address:
        """Start a proxy on `host` for a port of this node. Returns its address."""
        return await self._serve(lambda: Routed(partial(self._route, node), listening), host)

    def connections(self, links: Collection[Link]) -> int:
        """The number of connections that nodes have opened over these links so far, in either direction."""
        return sum(count for (a, b), count in self._connections.items() if (a, b) in links or (b, a) in links)

    def probe_address(self, source: str, target: str) -> tuple[str, int]:
        return self._probes[source, target].address

    async def probe(self, source: str, target: str, timeout_s: float) -> Crossing:
        """Send a byte over a link and back."""
        clock = asyncio.get_running_loop().time
        start_s = clock()
        is_stalled = self.wires[source, target].is_stalled or self.wires[target, source].is_stalled
        try:
            async with asyncio.timeout(timeout_s if is_stalled else ECHO_S):
                reader, writer = await asyncio.open_connection(*self.probe_address(source, target))
                with closing(writer):
                    writer.write(b"?")
                    await reader.readexactly(1)
        except (OSError, EOFError) as error:
            return Crossing("stalled" if isinstance(error, TimeoutError) else "broken", (clock() - start_s) * 1000)
        return Crossing("answered", (clock() - start_s) * 1000)

    def heal(self) -> None:
        for wire in self.wires.values():
            wire.open()

    def close(self) -> None:
        """Stop listening, and reset all connections."""
        for server in self._servers:
            server.close()
        for probe in self._probes.values():
            probe.close()

    async def _serve(self, protocol: Callable[[], asyncio.Protocol], host: str) -> Address:
        server = await asyncio.get_running_loop().create_server(protocol, host, 0)
        self._servers.append(server)
        return Address(*server.sockets[0].getsockname())

    def _route(self, target: str, transport: asyncio.BaseTransport) -> tuple[LoopbackWire, LoopbackWire]:
        peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        source = self._identify(Address(*peer), Address(*own)) if peer and own else None
        if source is None or source == target:
            source = OUTSIDE
        self._connections[source, target] += 1
        return self.wires[source, target], self.wires[target, source]


class _Echo(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._transport.write(data)
