"""A test rig that runs the Iceberg catalog on a fake node, without sockets.

The account `acme` owns the warehouse `lake`.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from impl.access.credentials import Identity
from impl.api.http.exchange import Request
from impl.api.iam.tests.rig import OWNER, Iam
from impl.base.request_scope import DocumentBudget
from impl.components.lakehouse.catalog.warehouse import Catalog
from impl.components.lakehouse.iceberg.api import IcebergApi
from impl.protocol.operations import NO_CONDITION
from impl.server.tests.rig import WORKERS
from impl.services.buckets.service import write_bucket
from impl.services.rules.bucket import Bucket
from integration.lakehouse import appends

BOB = Identity("AKIABOB", "bob")
TABLES = "namespaces/db/tables"
T = f"{TABLES}/t"
KEEPING_TWO = {"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "2"}
DOCUMENTS = DocumentBudget(128 * 2**20, wait_s=60)


class Reply(NamedTuple):
    status: int
    json: Any
    headers: dict[str, str]


class Lake(Iam):
    """An in-memory node that serves the Iceberg REST catalog.

    If `peer` is given, the new node shares that peer's storage, as two nodes of one cluster do.
    """

    def __init__(self, peer: "Lake | None" = None) -> None:
        super().__init__(BOB, node=peer.node if peer else None)
        vars(self.node)["_pass"] = self._round_trip
        self.catalog = Catalog(self.services.buckets, WORKERS, is_open=False)
        self.iceberg = IcebergApi(self.catalog, self.services.verifier)

    async def _round_trip(self) -> None:
        await asyncio.sleep(0)
        if self.node.failure is not None:
            raise self.node.failure

    async def bucket(self, name: str, creation_id: str = "1") -> None:
        """Create a bucket, replacing any existing bucket record of that name."""
        self.node.heads.pop(f"/b/{name}", None)
        await write_bucket(self.node, Bucket(name, 0, OWNER.name, "", creation_id=creation_id), creation_id)

    async def configure(self, **documents: object) -> None:
        """Replace some fields of the warehouse bucket's `Documents`."""
        buckets = self.services.buckets
        await buckets.change(
            await buckets.require("lake"), lambda found: found.with_documents(**documents), buckets.random.token()
        )

    async def ask(self, line: str, body: object = None, who: Identity = OWNER, /, **headers: str) -> Reply:
        """Send a request to the catalog as the identity `who`, and return the reply, whatever its status.

        Args:
            line: A method and a path, such as "GET namespaces". The path is relative to the warehouse, or to
                `/iceberg/v1` if it starts with a slash.
            body: Raw bytes, or a value to send as JSON.
            headers: The request's headers, with underscores for hyphens.
        """
        method, target = line.split(" ")
        path, _, query = (target if target.startswith("/") else f"/lake/{target}").partition("?")
        if not who.anonymous:
            secret = (await self.directory.credential(who.access_key_id)).secret
            headers |= {"x-access-key": who.access_key_id, "x-secret-key": secret}
        sent = {name.lower().replace("_", "-").encode(): value.encode() for name, value in headers.items()}
        request = Request(method, f"/iceberg/v1{path}", query, sent, "r")
        request.body = body if isinstance(body, bytes) else json.dumps(body or {}).encode()
        response = await self.iceberg.handle(request)
        assert isinstance(response.body, bytes)
        return Reply(response.status, json.loads(response.body or b"{}"), dict(response.headers))

    async def ok(self, line: str, body: object = None, who: Identity = OWNER, /, **headers: str) -> Any:
        """Send a request as `ask` does, assert that it succeeds, and return the decoded JSON body."""
        reply = await self.ask(line, body, who, **headers)
        assert reply.status < 300, (line, reply)
        return reply.json

    async def status(self, line: str, body: object = None, who: Identity = OWNER, /, **headers: str) -> int:
        return (await self.ask(line, body, who, **headers)).status

    async def put(self, path: str, content: bytes) -> None:
        await self.node.put(path, content, condition=NO_CONDITION, write_id=None, content_type="")

    def content(self, location: str) -> bytes:
        return self.node.heads[location.removeprefix("s3://")].body or b""

    async def metadata(self, table: str = T) -> Any:
        return (await self.ok(f"GET {table}"))["metadata"]

    async def append(self, snapshot_id: int, inherits: bool = True) -> Any:
        """Store the files of an append to the table `db.t`, and return the commit's body without sending it.

        If `inherits` is false, the new snapshot omits the manifests of the current snapshot.
        """
        chain = appends.chain(metadata := await self.metadata())
        inherited = appends.manifests(self.content(chain[-1]["manifest-list"])) if chain and inherits else []
        files, commit = appends.append(metadata, inherited, snapshot_id, self.clock.now_ms())
        for path, content in files.items():
            await self.put(path[1:], content)
        return commit


def new(name: str, **more: object) -> dict[str, object]:
    return {"name": name, "schema": appends.SCHEMA, **more}


def named(name: str, namespace: str = "db") -> dict[str, object]:
    return {"namespace": [namespace], "name": name}


def setting(**properties: str) -> dict[str, object]:
    return {"updates": [{"action": "set-properties", "updates": properties}]}


def with_lake(test: Callable[[Lake], Awaitable[None]]) -> Callable[[], None]:
    """Wrap an async test so that it runs synchronously, with a new `Lake` that has the empty table `db.t`."""

    async def run() -> None:
        await (lake := Lake()).bucket("lake")
        await lake.ok("POST namespaces", {"namespace": ["db"]})
        await lake.ok(f"POST {TABLES}", new("t"))
        await test(lake)

    return lambda: asyncio.run(run())
