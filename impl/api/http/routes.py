"""Maps a URL and a method to an operation. Tornado and the direct path use the same routes."""

from collections.abc import Callable

import msgspec

from impl.api.http.exchange import Operation, Request


class Route(msgspec.Struct, frozen=True):
    """A path pattern (a regular expression over the percent-encoded path) and its operations by method.

    Operations with `hot_prefix`, `hot_path` or `hot_elsewhere` may take the direct path. `hot_prefix` is the start of
    the URL's path, `hot_path` the whole of it. `hot_elsewhere` serves every path that starts with none of its strings.
    `owns_host` takes the Host header, and decides whether the route serves all requests to that host; it is checked
    before paths.
    """

    pattern: str
    operations: dict[str, Operation]
    hot_prefix: str = ""
    hot_path: str = ""
    hot_elsewhere: tuple[str, ...] = ()
    owns_host: Callable[[str], bool] | None = None

    def wrapped(self, wrap: Callable[[Operation], Operation]) -> "Route":
        """The same route, with `wrap` applied to each operation."""
        operations = {method: wrap(operation) for method, operation in self.operations.items()}
        return msgspec.structs.replace(self, operations=operations)

    def owns(self, host: bytes | None) -> bool:
        """Does this route serve all requests to this host, whatever the path?"""
        return self.owns_host is not None and host is not None and self.owns_host(host.decode("latin-1"))


class HotRoutes:
    """Finds the few hot operations without regular expressions; returns None for all others."""

    def __init__(self, routes: tuple[Route, ...]) -> None:
        self._hosts = tuple(route for route in routes if route.owns_host is not None)
        self._prefixes = tuple((route.hot_prefix, route.operations) for route in routes if route.hot_prefix)
        self._paths = {route.hot_path: route.operations for route in routes if route.hot_path}
        self._elsewhere = next((route for route in routes if route.hot_elsewhere), None)

    def __call__(self, request: Request) -> Operation | None:
        for route in self._hosts:
            if route.owns(request.headers.get(b"host")):
                return route.operations.get(request.method)
        for prefix, operations in self._prefixes:
            if request.path.startswith(prefix):
                return operations.get(request.method)
        named = self._paths.get(request.path)
        if named is not None:
            return named.get(request.method)
        if self._elsewhere is None or request.path.startswith(self._elsewhere.hot_elsewhere):
            return None
        return self._elsewhere.operations.get(request.method)


def none_hot(request: Request) -> Operation | None:
    """Sends every request through Tornado, for the tests that both paths must pass."""
    return None
