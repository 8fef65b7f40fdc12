"""Maps the host, path and method of a request to an operation."""

import re
from collections.abc import Callable, Sequence

import msgspec

from impl.api.http.exchange import METHODS, Operation, Request, Response
from impl.base.errors import AmberioError, MethodNotAllowed, NoSuchRoute


class Route(msgspec.Struct, frozen=True):
    """A path pattern (a regular expression over the percent-encoded path) and its operations by method.

    `owns_host` takes the Host header, and decides whether the route serves all requests to that host; it is checked
    before paths.
    """

    pattern: str
    operations: dict[str, Operation]
    owns_host: Callable[[str], bool] | None = None

    def wrapped(self, wrap: Callable[[Operation], Operation]) -> "Route":
        """Return a copy of the route with `wrap` applied to each operation."""
        operations = {method: wrap(operation) for method, operation in self.operations.items()}
        return msgspec.structs.replace(self, operations=operations)

    def owns(self, host: bytes | None) -> bool:
        """Return whether this route serves all requests with the given Host header, whatever their path."""
        return self.owns_host is not None and host is not None and self.owns_host(host.decode("latin-1"))


class RouteTable:
    """A lookup table of routes, in which the first match wins. A single regular expression tries all patterns."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self._by_host = [route for route in routes if route.owns_host is not None]
        self._by_group: dict[str | None, Route] = {f"route{number}": route for number, route in enumerate(routes)}
        self._patterns = re.compile(
            "|".join(f"(?:{each.pattern})(?P<{name}>)" for name, each in self._by_group.items())
        )

    def find(self, request: Request) -> Operation:
        """Return the operation that serves a request.

        If there is none, return an operation whose handler raises NoSuchRoute or MethodNotAllowed.
        """
        route = self._route_of(request)
        if route is None:
            advice = "the API is under /_/api/v1, and its objects under /_/api/v1/blobs"
            return _failing(NoSuchRoute(f"nothing is served at {request.path[:200]!r}; {advice}"))
        if operation := route.operations.get(request.method):
            return operation
        allowed = tuple(method for method in METHODS if method in route.operations)
        text = f"{request.method} is not served at {request.path[:200]!r}; use {' or '.join(allowed)}"
        return _failing(MethodNotAllowed(text, allowed))

    def _route_of(self, request: Request) -> Route | None:
        for route in self._by_host:
            if route.owns(request.headers.get(b"host")):
                return route
        found = self._patterns.fullmatch(request.path)
        return None if found is None else self._by_group.get(found.lastgroup)


def _failing(error: AmberioError) -> Operation:
    async def fail(request: Request) -> Response:
        raise error

    return Operation("unrouted", fail)
