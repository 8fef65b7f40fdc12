"""Races of conditional writes: several clients try the same condition at once, and only one may succeed.

Each race has two rounds: to create a key with If-None-Match, and to replace the winner's object with If-Match.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from msgspec.structs import replace

from checker.systems.s3.calls import Request
from tracegen.clients import http
from tracegen.core.calling import together
from tracegen.systems.s3 import multipart
from tracegen.systems.s3.session import S3Session

SLOW_BYTES: Final = 64 * 1024
UPLOADS_MAX: Final = 8


async def race_puts(session: S3Session) -> None:
    """Have all clients put one key at once with the same precondition: first If-None-Match, and then If-Match."""

    async def heat(put: Request) -> None:
        await together(session.send(client, replace(put, body=session.body())) for client in range(session.clients))

    await _race(session, "race", heat)


async def race_slow_bodies(session: S3Session) -> None:
    """Race two conditional puts of one key, of which the second begins while the first one's body is paused.

    A store that checks the precondition only when a request arrives would let both succeed.
    """

    async def send(client: int, put: Request) -> None:
        await asyncio.sleep(client * http.PAUSE_S / 2)
        await session.send(client, replace(put, body=session.body(SLOW_BYTES), delivery="slow"))

    await _race(session, "slow", lambda put: together(send(client, put) for client in (0, 1)))


async def race_completions(session: S3Session) -> None:
    """Have several clients complete their own multipart uploads of one key at once, with the same precondition."""

    async def heat(put: Request) -> None:
        clients = range(min(session.clients, UPLOADS_MAX))
        prepared = await together(multipart.prepare(session, client, put.key) for client in clients)
        await together(
            session.send(client, replace(completion, if_match=put.if_match, if_none_match=put.if_none_match))
            for client, completion in enumerate(prepared)
            if completion is not None
        )

    await _race(session, "completions", heat)


async def _race(session: S3Session, purpose: str, heat: Callable[[Request], Awaitable[object]]) -> None:
    key = f"{session.folder(purpose)}key"
    await heat(Request("PutObject", key, if_none_match=True))
    if etag := (await session.get(0, key)).reply.etag:
        await heat(Request("PutObject", key, if_match=etag))
        await session.get(1, key)
