"""The log of a `RealDeployment`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path

from impl.environment import RealClock
from impl.logtier.log.remote import LogServer
from impl.logtier.opening import open_files


class ServedLog:
    """Does in this process what `amberio log serve` does. It keeps its port when it is started again."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._host = ""
        self._port = 0
        self._secret = ""
        self._cleanup = AsyncExitStack()

    @property
    def address(self) -> str:
        return f"{self._host}:{self._port}"

    @asynccontextmanager
    async def running(self, host: str, secret: str) -> AsyncIterator[None]:
        """Serve the nodes that have this secret."""
        self._host, self._secret = host, secret
        async with self._cleanup:
            await self.start()
            yield

    async def start(self) -> None:
        log = open_files(self.directory, self._cleanup.enter_context(ExitStack()), RealClock())
        self._cleanup.push_async_callback(log.close)
        server = await asyncio.start_server(LogServer(log, self._secret).serve, self._host, self._port)
        self._cleanup.callback(server.close)
        self._port = server.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        await self._cleanup.aclose()
