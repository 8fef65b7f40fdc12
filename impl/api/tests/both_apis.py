"""The native API and the S3 API over one node double, without sockets, for accounts with keys."""

import itertools
from collections.abc import Mapping

import msgspec

from impl.access.credentials import Credential, Credentials, Identity
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request, respond_to
from impl.api.http.routes import RouteTable
from impl.api.tests.double import NodeDouble
from impl.base.environment import RealClock
from impl.config.apis import NativeSettings
from impl.server.tests.rig import services_over

ACCOUNTS = ("alice", "bob", "carol")
ROOT = "root"
KEYS = Credentials(
    Credential(Identity(f"AKIA{name}", name, root=name == ROOT), "a-secret", f"{name}-token-0123456789")
    for name in (*ACCOUNTS, ROOT)
)
REQUESTS = itertools.count()


class Reply(msgspec.Struct, frozen=True):
    status: int
    headers: dict[str, str]
    body: bytes


class _NodeClock(RealClock):
    def __init__(self, node: NodeDouble) -> None:
        self._node = node

    def now_ms(self) -> int:
        return self._node.now_ms


class BothApis:
    """The S3 and native APIs over one node double. If `native_anonymous` is true, the native API needs no key."""

    def __init__(self, native_anonymous: bool = False) -> None:
        node = NodeDouble()
        services = services_over(node, KEYS, _NodeClock(node), native=NativeSettings(anonymous=native_anonymous))
        self._s3 = services.s3
        self._routes = RouteTable(services.routes())
        self.node = node

    async def request(
        self,
        who: str,
        method: str,
        path: str,
        query: str = "",
        body: bytes | BodyStream = b"",
        write_id: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> int:
        """Send a request as the account `who`, and return the status. An unknown name sends it anonymously."""
        return (await self.reply(who, method, path, query, body, write_id, headers)).status

    async def reply(
        self,
        who: str,
        method: str,
        path: str,
        query: str = "",
        body: bytes | BodyStream = b"",
        write_id: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        sent = {b"host": b"node", b"user-agent": b"agent 7"}
        sent |= {name.lower().encode(): value.encode() for name, value in (headers or {}).items()}
        if write_id:
            sent[b"x-amberio-write-id"] = write_id.encode()
        if who in (*ACCOUNTS, ROOT):
            sent[b"authorization"] = f"Bearer {who}-token-0123456789".encode()
        request = Request(method, path, query, sent, f"r{next(REQUESTS)}")
        request.body = body
        operation = self._routes.find(request)
        response = await respond_to(request, operation)
        whole = (
            response.body
            if isinstance(response.body, bytes)
            else b"".join([bytes(part) async for part in response.body])
        )
        return Reply(response.status, {name.lower(): value for name, value in response.headers}, whole)
