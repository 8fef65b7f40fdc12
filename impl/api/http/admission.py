"""Limits on clients: how many connections and requests they may have, and how slowly they may transfer bytes.

Connections are limited for each address and in total; the longest idle ones are closed to admit new ones. If none is
idle, a few more are admitted for vital requests only (health checks, links between nodes), so that no flood of clients
can cut this node off from its cluster.
"""

import heapq
import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Generic, Protocol, TypeVar

from impl.base.errors import Overloaded
from impl.base.requester import Client
from impl.base.shares import Holder, Shares

RESERVED_MAX: Final = 256
"""The number of connections allowed beyond the limit, for health checks and links between nodes."""
CLOSED_ONE_IN: Final = 64
"""The divisor of a connection limit that gives the number of idle connections to close in one batch.

Connections are closed in batches because finding the oldest takes a scan of all of them.
"""


class Admitted(Protocol):
    """A client connection of any protocol, as the connection limits see it.

    `idle_since_s` is the monotonic time at which the connection became idle, or None while a request is in progress.
    `abort` must close the connection at once. It is called on idle connections to admit new ones.
    """

    @property
    def source_ip(self) -> str: ...
    @property
    def idle_since_s(self) -> float | None: ...
    def abort(self) -> None: ...


Connected = TypeVar("Connected", bound=Admitted)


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
        """Register a new connection, and return whether it is within the limits.

        The longest idle connections are closed if that is necessary. If the result is False, the connection is still
        registered, but may send only vital requests (health checks, and links between nodes).
        """
        address = network_of(client.source_ip)
        has_capacity = self._has_capacity(address)
        if not has_capacity:
            if len(self._reserved) >= RESERVED_MAX:
                self._end_oldest(self._reserved, 1)
            self._reserved[client] = None
        self._open[client] = address
        self._of_address[address] = self._of_address.get(address, 0) + 1
        return has_capacity

    def leave(self, client: Connected) -> None:
        """Remove a connection that was closed, or that no longer belongs to a client."""
        address = self._open.pop(client, None)
        if address is None:
            return
        self._reserved.pop(client, None)
        self._of_address[address] -= 1
        if not self._of_address[address]:
            del self._of_address[address]

    def _has_capacity(self, address: str) -> bool:
        """Close idle connections if a limit is reached, and return whether the address may open another one."""
        if self._of_address.get(address, 0) >= self._per_address_max:
            of_address = (
                client for client, its in self._open.items() if its == address and client not in self._reserved
            )
            if not self._end_oldest(of_address, 1 + self._per_address_max // CLOSED_ONE_IN):
                return False
        if len(self._open) - len(self._reserved) < self._connections_max:
            return True
        return self._end_oldest(self._ordinary(), 1 + self._connections_max // CLOSED_ONE_IN)

    def _ordinary(self) -> Iterable[Connected]:
        return (client for client in self._open if client not in self._reserved)

    def _end_oldest(self, clients: Iterable[Connected], count: int) -> bool:
        """Close up to `count` connections, the longest idle first. Return False if none is idle."""
        idle = [(since_s, id(client), client) for client in clients if (since_s := client.idle_since_s) is not None]
        for _, _, client in heapq.nsmallest(count, idle):
            self.leave(client)
            client.abort()
        return bool(idle)


def network_of(source_ip: str) -> str:
    """Return the address or network under which a client's connections are counted.

    An IPv4 address stands for itself. An IPv6 address is reduced to its /64, because one host may own all of that.
    """
    if ":" not in source_ip:
        return source_ip
    address = ipaddress.IPv6Address(source_ip.partition("%")[0])
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(ipaddress.IPv6Network((int(address) >> 64 << 64, 64)))


class ActiveRequest(Protocol):
    """A request in progress, as the limits on concurrent requests see it.

    `waiting_since_s` is the monotonic time since which the request has waited for its client to read or send more, or
    None if it waits for this node. `give_way` must end the request. It is called only while the request waits for its
    client.
    """

    @property
    def client(self) -> Client: ...
    @property
    def waiting_since_s(self) -> float | None: ...
    def give_way(self) -> None: ...


class InProgress:
    """The set of requests in progress, and the limits on their number.

    At the limit, a slow request from the address with the most requests is ended to admit a new one. Otherwise a few
    clients that read or send slowly could exclude all others. Requests also take long when they wait for an origin, so
    each account and each origin gets only a fair share of the limit.
    """

    def __init__(self, requests_max: int) -> None:
        self.requests_max = requests_max
        self._of_address: dict[str, set[ActiveRequest]] = {}
        self._count = 0
        self._holders: dict[ActiveRequest, Holder] = {}
        self._shares = Shares()

    def __len__(self) -> int:
        return self._count

    def begin(self, request: ActiveRequest) -> None:
        """Count a request as in progress until `end` is called. The limit is not checked here."""
        self._of_address.setdefault(request.client.address, set()).add(request)
        self._count += 1

    def end(self, request: ActiveRequest) -> None:
        """Stop counting a request, if it is still counted."""
        self._release_share(request)
        address = request.client.address
        of_address = self._of_address.get(address, set())
        if request in of_address:
            self._count -= 1
            of_address.remove(request)
            if not of_address:
                del self._of_address[address]

    def has_space_for(self, request: ActiveRequest) -> bool:
        """Return whether a request that was passed to `begin` may be served, ending another one if necessary.

        Beyond the limit, the request is served only if it can displace a request that is waiting for its client, and
        whose address has more requests in progress.
        """
        return self._count <= self.requests_max or self._displace_for(request, self._of_address)

    def claim(self, request: ActiveRequest, holder: Holder) -> None:
        """Count a request against the fair share of an account and origin until `end` is called.

        This replaces any earlier claim of the request. If the share is used up, a slow request of the same account or
        origin is displaced, as in `has_space_for`.

        Raises:
            Overloaded: The share is used up, and no request can be displaced.
        """
        self._release_share(request)
        if not self._shares.may_take(holder, self.requests_max):
            rivals = {request.client.address: {request}}
            for other, its in self._holders.items():
                if its.account == holder.account or (holder.origin and its.origin == holder.origin):
                    rivals.setdefault(other.client.address, set()).add(other)
            if not self._displace_for(request, rivals):
                whose = "this account or this bucket's origin" if holder.origin else "this account"
                raise Overloaded(f"{whose} has too many concurrent requests on this node; slow down")
        self._holders[request] = holder
        self._shares.add(holder, 1)

    def _release_share(self, request: ActiveRequest) -> None:
        if (holder := self._holders.pop(request, None)) is not None:
            self._shares.add(holder, -1)

    def _displace_for(self, request: ActiveRequest, by_address: Mapping[str, set[ActiveRequest]]) -> bool:
        own = len(by_address[request.client.address])
        for of_address in sorted(by_address.values(), key=len, reverse=True):
            if len(of_address) <= own:
                return False
            waiting = [
                (since_s, id(other), other) for other in of_address if (since_s := other.waiting_since_s) is not None
            ]
            if waiting:
                slowest = min(waiting)[-1]
                self.end(slowest)
                slowest.give_way()
                return True
        return False


class Pace:
    """A detector of slow transfers.

    Progress is measured since the last time that it was sufficient, so that earlier speed does not excuse a stall.
    """

    def __init__(self, now_s: float, moved_bytes: int) -> None:
        self._since_s = now_s
        self._from_bytes = moved_bytes

    def is_slow(self, now_s: float, moved_bytes: int, bytes_min: int, within_s: float) -> bool:
        """Return whether the transfer has taken more than `within_s` seconds without advancing by `bytes_min`.

        `moved_bytes` is the total transferred so far. Sufficient progress restarts the measurement.
        """
        if moved_bytes - self._from_bytes >= bytes_min:
            self._since_s, self._from_bytes = now_s, moved_bytes
        return now_s - self._since_s > within_s
