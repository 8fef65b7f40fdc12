"""The etcd server that a `RealDeployment` uses for its log tier."""

import asyncio
import shutil
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http.client import HTTPException
from typing import Final

from tracegen.amberio.cluster import etcd
from tracegen.backends.process import ProcessTree
from tracegen.backends.spawning import free_ports
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, last_lines
from tracegen.core.system import Address

NAME: Final = "etcd"
TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.05


class SingleEtcd:
    """A local etcd cluster with a single member, into which no faults are injected."""

    def __init__(self, run_paths: RunPaths) -> None:
        self._directory = run_paths.root / NAME
        self._log = run_paths.log(NAME)
        self._process = ProcessTree(self._log)

    @property
    def url(self) -> str:
        return f"http://{self._client}"

    @asynccontextmanager
    async def running(self, host: str) -> AsyncIterator[None]:
        """Run etcd on free ports of `host` for the duration of the `async with` block, and then delete its data.

        Raises:
            HarnessError: etcd is not installed, or does not start.
        """
        self._client, self._peer = (Address(host, port) for port in free_ports(2))
        try:
            await self._start()
            yield
        finally:
            await self._erase()

    async def lose_data(self) -> None:
        """Kill etcd, delete its data, and start it again at the same address."""
        await self._erase()
        await self._start()

    async def _start(self) -> None:
        await self._process.start(
            etcd.member_command(NAME, self._directory, self.url, self._peer, {NAME: self._peer}), {}
        )
        for _ in range(int(TIMEOUT_S / POLL_S)):
            with suppress(OSError, HTTPException):
                if "leader" in await asyncio.to_thread(etcd.status, self._client):
                    return
            if self._process.state() == "gone":
                break
            await asyncio.sleep(POLL_S)
        raise HarnessError(f"etcd does not start{last_lines(self._log)}")

    async def _erase(self) -> None:
        if self._process.state() != "gone":
            await self._process.end(signal.SIGKILL, TIMEOUT_S)
        await asyncio.to_thread(shutil.rmtree, self._directory, ignore_errors=True)
