"""A check for stale bucket settings: one client changes a bucket's tag, and others read it at every node."""

import asyncio
import itertools
import random
import re
from typing import Final

from tracegen.amberio.cluster.client.sender import send_once
from tracegen.amberio.cluster.scripting import tagging
from tracegen.amberio.load.workload.client import Shared
from tracegen.core.cluster import Response
from tracegen.core.workload import LoadPhase, Workload

ACKNOWLEDGED: Final = (200, 204)
READS_A_CHANGE: Final = 8
_VALUE: Final = re.compile(rb"<Value>(\d+)</Value>")


class SettingsRace(Workload):
    """A workload that detects stale bucket settings, by counting up in a bucket tag and reading it at every node.

    The tag changes about every `settings_every_s`. Nodes serve bucket settings from a cache under read leases, and log
    no trace event for each read. Only clients can therefore tell whether a read was stale.
    """

    def __init__(self, shared: Shared, duration_s: float) -> None:
        self._duration_s = duration_s
        self._shared = shared
        self._target = f"/{shared.prefix.partition('/')[0]}?tagging"
        self._rng = random.Random(f"{shared.seed}/settings")
        self._acknowledged: set[int] = set()
        self._newest = 0
        self._stale: dict[str, str] = {}

    async def run(self, phase: LoadPhase) -> None:
        self._phase = phase
        end_s = asyncio.get_running_loop().time() + self._duration_s
        await asyncio.gather(self._write(end_s), *(self._read(node, end_s) for node in self._shared.cluster.nodes))

    async def stop(self) -> list[str]:
        """Return a message for each node that served an older tag than one already acknowledged or read."""
        return list(self._stale.values())

    async def _write(self, end_s: float) -> None:
        numbers = itertools.count(1)
        while await self._goes_on(self._shared.workload.settings_every_s, end_s):
            number, node = next(numbers), self._rng.choice(self._shared.cluster.nodes)
            response = await self._ask(node, "PUT", tagging("by", str(number)).encode())
            if response is not None and response.status in ACKNOWLEDGED:
                self._acknowledged.add(number)
                self._newest = number

    async def _read(self, node: str, end_s: float) -> None:
        while await self._goes_on(self._shared.workload.settings_every_s / READS_A_CHANGE, end_s):
            newest = self._newest
            response = await self._ask(node, "GET", None)
            if response is None or (found := _VALUE.search(response.body)) is None:
                continue
            number = int(found[1])
            if number < newest and number in self._acknowledged:  # any other change may take effect late
                self._stale.setdefault(node, f"{node} served the bucket's tag {number} after {newest} had replaced it")
            self._newest = max(self._newest, number)

    async def _goes_on(self, mean_pause_s: float, end_s: float) -> bool:
        await asyncio.sleep(self._rng.uniform(0, 2 * mean_pause_s))
        return asyncio.get_running_loop().time() < end_s or self._phase.is_load_extended()

    async def _ask(self, node: str, method: str, body: bytes | None) -> Response | None:
        deadline_s = self._shared.workload.deadline_s
        return await send_once(self._shared.cluster, node, method, self._target, body, {}, deadline_s)
