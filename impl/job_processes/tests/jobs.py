"""Jobs for the tests of the pool, in a module that a worker imports quickly."""

import os
import signal
from typing import Any


async def process_id(_: object) -> int:
    return os.getpid()


async def environment(_: object) -> dict[str, str]:
    return dict(os.environ)


async def zeros(size_bytes: int, _: object) -> bytes:
    return bytes(size_bytes)


async def call(host: Any) -> object:
    return await host.method()


async def hang(started: Any) -> None:
    await started.put(os.getpid())
    signal.pause()


async def crash(_: object) -> None:
    os.abort()


async def bug(_: object) -> None:
    raise ValueError("plaintext")
