"""Concurrent changes of one bucket's settings, compared with a model: each that was acknowledged is there afterwards.

For a time when all faults are healed and nobody else uses the bucket.
"""

import asyncio
import itertools
import random
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from tracegen.core.cluster import Response
from tracegen.core.workload import LoadPhase, Workload
from tracegen.systems.amberio.scripting import send_once, tagging, versioning
from tracegen.systems.amberio.workload.client import Shared

ROUNDS: Final = 3
ACKNOWLEDGED: Final = (200, 204)
DOCUMENTS: Final[Mapping[str, str]] = {
    "tagging": tagging("by", "{}"),
    "cors": "<CORSConfiguration><CORSRule><AllowedOrigin>http://{}</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"
    "</CORSRule></CORSConfiguration>",
    "versioning": versioning("{}"),
}
"""A document of each kind; it differs by one word."""

Ask = Callable[[str, str, bytes | None], Awaitable[Response]]
"""Sends method, target and body to one node."""
READS_A_CHANGE: Final = 8
_VALUE: Final = re.compile(rb"<Value>(\d+)</Value>")


async def lost_setting(bucket: str, ask_one: Ask, ask_other: Ask, rng: random.Random) -> str:
    """Change two settings at once, at two nodes, a few times. Returns the first that is not as it should be, or ""."""
    there: dict[str, str] = {}
    for number in range(ROUNDS):
        changes = [(kind, _word(kind, number, rng)) for kind in rng.sample(sorted(DOCUMENTS), 2)]
        responses = await asyncio.gather(
            *(
                ask("PUT", f"{bucket}?{kind}", DOCUMENTS[kind].format(word).encode())
                for ask, (kind, word) in zip((ask_one, ask_other), changes, strict=True)
            )
        )
        for (kind, word), response in zip(changes, responses, strict=True):
            if response.status not in ACKNOWLEDGED:
                return f"the {kind} of {bucket} cannot be changed: {response.status} {response.body[:200]!r}"
            there[kind] = word
        for kind, word in there.items():
            found = await ask_one("GET", f"{bucket}?{kind}", None)
            if word.encode() not in found.body:
                return f"the {kind} of {bucket} was set to {word}, during another change, and is {found.body[:300]!r}"
    return ""


def _word(kind: str, number: int, rng: random.Random) -> str:
    return rng.choice(("Enabled", "Suspended")) if kind == "versioning" else f"round-{number}"


class SettingsRace(Workload):
    """The tag counts upwards, a step about every `settings_every_s`.

    Nodes serve buckets from read leases, which leave no event for each read. So only clients can tell that none is
    stale.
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
        """One line for each node that served a tag older than one that was acknowledged or read before."""
        return list(self._stale.values())

    async def _write(self, end_s: float) -> None:
        numbers = itertools.count(1)
        while await self._goes_on(self._shared.workload.settings_every_s, end_s):
            number, node = next(numbers), self._rng.choice(self._shared.cluster.nodes)
            response = await self._ask(node, "PUT", DOCUMENTS["tagging"].format(number).encode())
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
