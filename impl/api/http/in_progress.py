"""Limits the number of requests in progress. At the limit, the client that has most of them loses, not the next one.

A client is an address, as for connections. Requests take long when their clients read or send slowly, so a few slow
clients would otherwise hold all places.
"""

from typing import Generic, Protocol, TypeVar

from impl.client import Client


class Connection(Protocol):
    """A connection with one request in progress.

    `waiting_since_s` is how long it has waited for its client to read or send more; None if it waits for this node.
    """

    @property
    def client(self) -> Client: ...
    @property
    def waiting_since_s(self) -> float | None: ...
    def give_way(self) -> None: ...


Serving = TypeVar("Serving", bound=Connection)


class InProgress(Generic[Serving]):
    """The connections that have a request in progress."""

    def __init__(self, requests_max: int) -> None:
        self.requests_max = requests_max
        self._of_address: dict[str, set[Serving]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def begin(self, connection: Serving) -> None:
        """Count a request from now on."""
        self._of_address.setdefault(connection.client.address, set()).add(connection)
        self._count += 1

    def end(self, connection: Serving) -> None:
        """Count the connection's request no longer, if it still does."""
        address = connection.client.address
        of_address = self._of_address.get(address, set())
        if connection in of_address:
            self._count -= 1
            of_address.remove(connection)
            if not of_address:
                del self._of_address[address]

    def has_space_for(self, connection: Serving) -> bool:
        """May this request, which has begun, be served?

        Beyond the limit, one of a client that has more of them gives way, if any of these waits for its client.
        """
        if self._count <= self.requests_max:
            return True
        own = len(self._of_address[connection.client.address])
        for of_address in sorted(self._of_address.values(), key=len, reverse=True):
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
