"""A benchmark of the CPU time that the audit log, rate limits and the sandbox add to each request.

No rate limit is set. Run the benchmark with `python -m ci.bench.middleware`.
"""

import asyncio
import time
from unittest.mock import AsyncMock, MagicMock

from impl.access.credentials import Identity
from impl.api.admin.limits import LimitsAdmin
from impl.api.admin.middleware import Middleware
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.base.environment import RealClock
from impl.components.console.sandbox import sandboxed

REQUESTS = 20_000
ROUNDS = 5
KEY = Identity("AKIAALICE", "alice")
RESPONSE = Response(200, (*[("x-amz-other", "")] * 4, ("Content-Type", "binary/octet-stream")))


async def _handle(request: Request) -> Response:
    request.signed_by(KEY)
    return RESPONSE


async def _cost_us(route: Route, method: str) -> float:
    request, handle = Request(method, "/photos/cat.jpg", "", {}, "1"), route.operations[method].handle
    began_s = time.process_time()
    for _ in range(REQUESTS):
        await handle(request)
    return (time.process_time() - began_s) / REQUESTS * 1e6


async def main() -> None:
    """Print the CPU time that the middleware adds to a GET and to a PUT, from the best rounds with and without it."""
    limits = LimitsAdmin(MagicMock(head=AsyncMock(return_value=None)), MagicMock(), MagicMock(), RealClock())
    bare = Route("/.*", {"GET": Operation("s3_get_object", _handle), "PUT": Operation("s3_put_object", _handle)})
    [wrapped] = Middleware(MagicMock(), limits, audits_objects=False, filters=[sandboxed]).around([bare])
    for method in bare.operations:
        before, after = [min([await _cost_us(route, method) for _ in range(ROUNDS)]) for route in (bare, wrapped)]
        print(f"{method}: {after - before:.1f} µs more")


if __name__ == "__main__":
    asyncio.run(main())
