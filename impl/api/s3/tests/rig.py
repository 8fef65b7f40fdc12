"""Runs the S3 API over a node double, without sockets."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from xml.etree import ElementTree

import msgspec

from impl.api.http.exchange import Request
from impl.api.tests.double import NodeDouble
from impl.config.apis import RuleSettings, S3Settings
from impl.server.tests.rig import services_over

BUCKET = "/the-bucket"


class Reply(msgspec.Struct):
    status: int
    headers: dict[str, str]
    body: bytes

    def text(self, name: str) -> str | None:
        """Return the text of the first XML element with this name, or None if there is none."""
        found = ElementTree.fromstring(self.body).find(f".//{{*}}{name}")
        return None if found is None else found.text or ""

    @property
    def error(self) -> str | None:
        return self.text("Code") if self.status >= 400 and self.body else None


class S3Rig:
    """The S3 API without access control. `node` is the double below it, with its heads."""

    def __init__(self, node: NodeDouble | None = None, rules: RuleSettings | None = None) -> None:
        self.node = node or NodeDouble()
        self.services = services_over(self.node, s3=S3Settings(anonymous=True, rules=rules or RuleSettings()))
        self.api = self.services.s3
        self._count = 0

    async def request(
        self, method: str, path: str, query: str = "", body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> Reply:
        self._count += 1
        named = {name.lower().encode(): value.encode("latin-1") for name, value in (headers or {}).items()}
        request = Request(method, path, query, named, f"r{self._count}")
        request.body = body
        response = await self.api.handle(request)
        body = (
            response.body
            if isinstance(response.body, bytes)
            else b"".join([bytes(piece) async for piece in response.body])
        )
        return Reply(response.status, {name.lower(): value for name, value in response.headers}, body)


def run(
    steps: Callable[[S3Rig], Awaitable[None]], node: NodeDouble | None = None, rules: RuleSettings | None = None
) -> None:
    """Run a test scenario on a fresh node with one bucket."""

    async def main() -> None:
        rig = S3Rig(node, rules)
        assert (await rig.request("PUT", BUCKET)).status == 200
        await steps(rig)

    asyncio.run(main())
