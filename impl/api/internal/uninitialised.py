"""The errors of an uninitialised node, which does not know its life yet (impl/node/startup/bootstrap.py)."""

from collections.abc import Callable, Sequence

from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.errors import NotReady


def nothing_but(routes: Sequence[Route], why: Callable[[], str]) -> Callable[[Request], Operation]:
    """Serves `routes`, whose patterns are plain paths; all other requests get NotReady with the reason `why()`."""
    served = {(route.pattern, method): kept for route in routes for method, kept in route.operations.items()}

    async def refuse(request: Request) -> Response:
        raise NotReady(why())

    refusal = Operation("uninitialised", refuse)
    return lambda request: served.get((request.path, request.method), refusal)
