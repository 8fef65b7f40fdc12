"""What all workloads share: a few clients that repeat one iteration, each request at a node chosen at random."""

import asyncio
import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from itertools import count
from typing import Final

from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import HarnessError
from tracegen.core.workload import Workload
from tracegen.systems.amberio.scripting import send_once

CLIENTS: Final = 3
DEADLINE_S: Final = 0.4
PAUSE_S: Final = 0.05
TIMEOUT_S: Final = 30
"""How long the cluster has for what is left to do once all faults are healed."""
FINDINGS_MAX: Final = 10
DAY_S: Final = 0.4
"""The length of a day for lifecycle rules."""
NO_RESPONSE: Final = Response(503, {}, b"")


class FeatureWorkload(Workload, ABC):
    """`now_ms` is the true time. Iterations add to `findings` what must never happen."""

    def __init__(self, cluster: Cluster, seed: str, now_ms: Callable[[], int]) -> None:
        self.rng = random.Random(f"{seed}/feature")
        self.now_ms = now_ms
        self.findings: list[str] = []
        self._cluster = cluster
        self._numbers = count()
        self._clients: list[asyncio.Task[None]] = []
        self._is_over = False

    @abstractmethod
    async def prepare(self) -> None:
        """Create the buckets."""

    @abstractmethod
    async def iteration(self, number: int) -> None:
        """Send some requests, and check the responses."""

    @abstractmethod
    async def outstanding(self) -> list[str]:
        """The work that must finish by the end of the run, and is still pending."""

    async def set_up(self) -> None:
        """Start the clients, before any fault."""
        await self.prepare()
        self._clients = [asyncio.create_task(self._client()) for _ in range(CLIENTS)]

    async def stop(self) -> list[str]:
        """Stop them, once all faults are healed. Returns one line for each finding."""
        self._is_over = True
        await asyncio.gather(*self._clients)
        for _ in range(TIMEOUT_S):
            if self.findings or not await self.outstanding():
                return self.findings[:FINDINGS_MAX]
            await asyncio.sleep(1)
        return [f"after {TIMEOUT_S} s without load or faults, {line}" for line in await self.outstanding()][
            :FINDINGS_MAX
        ]

    async def ask(
        self, method: str, target: str, body: str | bytes = "", headers: Mapping[str, str] | None = None
    ) -> Response:
        """The response, or NO_RESPONSE."""
        content = body.encode() if isinstance(body, str) else body
        node = self.rng.choice(self._cluster.nodes)
        return await send_once(self._cluster, node, method, target, content, headers or {}, DEADLINE_S) or NO_RESPONSE

    async def expect_response(
        self,
        status: int,
        method: str,
        target: str,
        body: str = "",
        headers: Mapping[str, str] | None = None,
        content: bytes | None = None,
    ) -> None:
        """A node may fail to respond, but must not respond with another status or content."""
        response = await self.ask(method, target, body, headers)
        if response.status < 500 and (response.status != status or content not in (None, response.body)):
            self.findings.append(
                f"{method} {target} returns {response.status} {response.body[:200]!r}; expected {status}"
            )

    async def configure(self, target: str, body: str = "", headers: Mapping[str, str] | None = None) -> None:
        """Create or configure a bucket. Raises HarnessError."""
        for _ in range(TIMEOUT_S):
            if (response := await self.ask("PUT", target, body, headers)).status == 200:
                return
        raise HarnessError(f"PUT {target} is answered with {response.status}: {response.body[:300]!r}")

    async def _client(self) -> None:
        while not self._is_over and not self.findings:
            await self.iteration(next(self._numbers))
            await asyncio.sleep(PAUSE_S)
