"""Limits the number of open connections. When there are too many, the longest idle ones are closed to admit new ones.

There is a limit for each address and one for all. If no connection is idle, a few more are admitted for vital requests
only (health checks, links between nodes), so that no crowd of clients can cut this node off from its cluster.
"""

import heapq
import ipaddress
from collections.abc import Iterable, Iterator
from typing import Final, Generic, Protocol, TypeVar

RESERVED_MAX: Final = 256
"""Connections beyond the limit, for vital requests."""
ENDED_AT_ONCE: Final = 64
"""Close one in this many connections at a time, as finding the oldest takes a scan of all of them."""


class Client(Protocol):
    """An open connection. `idle_since_s` is None while a request is being answered or its body is arriving."""

    @property
    def source_ip(self) -> str: ...
    @property
    def idle_since_s(self) -> float | None: ...
    def abort(self) -> None: ...


Connected = TypeVar("Connected", bound=Client)


class Admission(Generic[Connected]):
    """The open connections, and the limits on them."""

    def __init__(self, connections_max: int, per_address_max: int) -> None:
        self._connections_max = connections_max
        self._per_address_max = per_address_max
        self._open: dict[Connected, str] = {}
        self._of_address: dict[str, int] = {}
        self._reserved: dict[Connected, None] = {}

    def set_bounds(self, connections_max: int, per_address_max: int) -> None:
        """Apply these limits to new connections from now on."""
        self._connections_max, self._per_address_max = connections_max, per_address_max

    def __len__(self) -> int:
        return len(self._open)

    def __iter__(self) -> Iterator[Connected]:
        return iter(self._open)

    def admit(self, client: Connected) -> bool:
        """Register a new connection. False if there is no room: it may then send vital requests only."""
        address = network_of(client.source_ip)
        has_free_space = self._has_free_space(address)
        if not has_free_space:
            if len(self._reserved) >= RESERVED_MAX:
                self._end_oldest(self._reserved, 1)
            self._reserved[client] = None
        self._open[client] = address
        self._of_address[address] = self._of_address.get(address, 0) + 1
        return has_free_space

    def leave(self, client: Connected) -> None:
        """Remove a connection that was closed, or that no longer belongs to a client."""
        address = self._open.pop(client, None)
        if address is None:
            return
        self._reserved.pop(client, None)
        self._of_address[address] -= 1
        if not self._of_address[address]:
            del self._of_address[address]

    def _has_free_space(self, address: str) -> bool:
        """Is there room for one more, after closing idle connections if necessary?"""
        if self._of_address.get(address, 0) >= self._per_address_max:
            of_address = (
                client for client, its in self._open.items() if its == address and client not in self._reserved
            )
            if not self._end_oldest(of_address, 1 + self._per_address_max // ENDED_AT_ONCE):
                return False
        if len(self._open) - len(self._reserved) < self._connections_max:
            return True
        return self._end_oldest(self._ordinary(), 1 + self._connections_max // ENDED_AT_ONCE)

    def _ordinary(self) -> Iterable[Connected]:
        return (client for client in self._open if client not in self._reserved)

    def _end_oldest(self, clients: Iterable[Connected], count: int) -> bool:
        """Close the `count` longest idle connections. False if none is idle."""
        idle = [(since_s, id(client), client) for client in clients if (since_s := client.idle_since_s) is not None]
        for _, _, client in heapq.nsmallest(count, idle):
            self.leave(client)
            client.abort()
        return bool(idle)


def network_of(source_ip: str) -> str:
    """The unit that connections are counted by: an IPv4 address, or an IPv6 /64, which one host may have to itself."""
    if ":" not in source_ip:
        return source_ip
    address = ipaddress.IPv6Address(source_ip.partition("%")[0])
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(ipaddress.IPv6Network((int(address) >> 64 << 64, 64)))
