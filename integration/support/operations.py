"""A request for every operation of every API, for tests that must cover all of them."""

import re
from collections.abc import Iterator
from unittest.mock import MagicMock, patch

import msgspec

from impl.api.http.routes import Route
from impl.api.s3.api import PATTERN
from impl.api.s3.operations import OPERATIONS
from impl.components.console.settings import ConsoleSettings
from impl.node.tests.rig import SETTINGS
from impl.server.components import COMPONENTS
from impl.server.main import node_environment
from impl.server.server import Server

BUCKET = "photos"
KEY = "private/cat.jpg"
CONTROL = f"/v20180820/tags/arn%3Aaws%3As3%3A%3A%3A{BUCKET}"


def routes() -> tuple[Route, ...]:
    """Return the routes of a server, without those of the console."""
    settings = msgspec.structs.replace(SETTINGS, console=ConsoleSettings(enabled=False))  # its pages are public
    context = MagicMock(settings=settings, **{"store.registers.backlog.registers": 0})
    path, origins = MagicMock(context=context), MagicMock(context=context)
    environment = MagicMock(node=node_environment(), components=COMPONENTS)
    with patch("impl.server.server.NodeRuntime", return_value=MagicMock(context=context)):
        server = Server(MagicMock(settings=settings), environment, path, MagicMock(), origins, None)
    return server.routes


def served() -> Iterator[tuple[str, str]]:
    """Yield an HTTP method and a request target for each operation of the server's APIs.

    The console's pages and the lakehouse APIs are left out.
    """
    for route in routes():
        if route.pattern != PATTERN and not route.pattern.startswith("(?:/_)?/"):  # see integration/lakehouse
            below = re.sub(r"(?<=/)\.[*+]$", f"{BUCKET}/{KEY}", route.pattern)
            yield from ((method, re.sub(r"\[\^/\]\+", "1", below)) for method in route.operations)
    yield from s3_served()


def s3_served() -> Iterator[tuple[str, str]]:
    """Yield an HTTP method and a request target for each S3 operation."""
    paths = {"service": "/", "bucket": f"/{BUCKET}", "object": f"/{BUCKET}/{KEY}", "control": CONTROL}
    for method, about, sub_resource in dict.fromkeys(row.place for row in OPERATIONS):
        yield method, paths[about] + (f"?{sub_resource}" if sub_resource else "")


def routing_headers(target: str) -> dict[str, str]:
    return {"x-amz-account-id": "alice"} if target == CONTROL else {}
