"""The random workload: small teams of clients read, write, delete and list the same two keys as fast as they can.

A team moves to a new folder every so often. Short histories with few concurrent writes keep checking cheap.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from checker.systems.s3.calls import WRITES, Request
from checker.systems.s3.replay import UNKNOWN_WRITES_MAX
from tracegen.core.calling import together
from tracegen.systems.s3 import multipart
from tracegen.systems.s3.session import SMALL_BYTES, S3Session

TEAM_CLIENTS: Final = 4
FOLDER_OPERATIONS: Final = 100
SIZES_BYTES: Final = (*(SMALL_BYTES, 1_000, 5_000) * 6, 150_000)
WEIGHTS: Final = {
    "get": 36,
    "head": 8,
    "range": 8,
    "list": 8,
    "put": 18,
    "conditional put": 14,
    "delete": 6,
    "upload": 1,
    "copy": 1,
}


async def mix(session: S3Session, draw: random.Random, is_over: Callable[[], bool]) -> None:
    """Have all clients send random S3 requests, in small teams that share two keys, until `is_over` returns true."""
    folders: dict[int, _Folder] = {}

    async def work(client: int, own: random.Random) -> None:
        team = client // TEAM_CLIENTS
        while not is_over():
            if team not in folders or folders[team].is_used_up:
                folders[team] = _Folder(session, session.folder("mix"))
            await folders[team].operate(client, own)

    await together(work(client, random.Random(draw.random())) for client in range(session.clients))


@dataclass
class _Folder:
    session: S3Session
    prefix: str
    operations: int = 0
    unknown_writes: int = 0
    etags: dict[str, str] = field(default_factory=dict)
    """The last ETag that the team has seen of each key; empty if it saw no object."""

    @property
    def is_used_up(self) -> bool:
        return self.operations >= FOLDER_OPERATIONS or self.unknown_writes >= UNKNOWN_WRITES_MAX

    async def operate(self, client: int, draw: random.Random) -> None:
        self.operations += 1
        (kind,) = draw.choices(list(WEIGHTS), list(WEIGHTS.values()))
        if kind == "list":
            first = Request(draw.choice(("ListObjects", "ListObjectsV2")), self.prefix, limit=draw.choice((0, 0, 0, 1)))
            await self.session.pages(client, first)
        elif request := await self._request(kind, client, self.prefix + draw.choice("ab"), draw):
            call = await self.session.send(client, request)
            self.unknown_writes += request.action in WRITES and call.outcome == "unknown"
            if call.is_ok or call.is_missing:
                self.etags[request.key] = "" if kind == "delete" else call.reply.etag

    async def _request(self, kind: str, client: int, key: str, draw: random.Random) -> Request | None:
        match kind:
            case "get":
                return Request("GetObject", key)
            case "head":
                return Request("HeadObject", key)
            case "range":
                first = draw.randrange(1, SMALL_BYTES // 2)
                return Request("GetObject", key, range=f"{first}-{first + draw.randrange(30, 200)}")
            case "put":
                return Request("PutObject", key, self.session.body(draw.choice(SIZES_BYTES)))
            case "conditional put":
                etag = self.etags.get(key, "")
                return Request("PutObject", key, self.session.body(), if_match=etag, if_none_match=not etag)
            case "delete":
                return Request("DeleteObject", key)
            case "upload":
                return await multipart.prepare(self.session, client, key)
            case _:
                put = await self.session.put(client, f"{self.prefix}source-{self.operations}")
                return Request("CopyObject", key, put.request.body, source=put.request.key) if put.is_ok else None
