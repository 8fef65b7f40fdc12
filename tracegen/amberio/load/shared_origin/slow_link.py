"""The rule of recovery for shared buckets behind a link that stays slow: cold reads, pins and uploads must finish."""

import asyncio
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.load.origin_audit import DRAIN_POLL_S, allowed_s, needed_s
from tracegen.amberio.load.shared_origin.requests import DIRECT, Client, Requests
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.bandwidth import SharedLink
from tracegen.core.calling import together

RETRY_S: Final = 1.0


@dataclass
class SlowLinkAudit:
    """Transfers that share a slow link, and must all end within the time that `origin_audit.allowed_s` gives them.

    Use it after all other faults are healed and the clients have stopped. It adds its findings to `requests.problems`.
    """

    scenario: AmberioScenario
    link: SharedLink
    requests: Requests
    operator: Operator

    async def check_downloads(self, sites: Sequence[str], pinned: str | None) -> None:
        """Replace each object at the origin, and then fetch them all at once at each site.

        The site `pinned`, if any, fetches them with a new pin, and must have space for them. At the others, clients do.
        """
        keys = self.requests.keys
        for key in keys:
            await self.requests.perform(Client("final", DIRECT, RETRY_S), "put", key)
        size_bytes = len(sites) * sum(map(self.requests.size_bytes, keys))
        needs_s = needed_s(self.link, self.link.down, size_bytes, len(sites) * len(keys))
        read = itertools.product((site for site in sites if site != pinned), keys)
        reads = [self._transfer("revalidate", site, key, needs_s) for site, key in read]
        await together([*reads, self._fill_pin(pinned, needs_s)] if pinned else reads)

    async def check_uploads(self, site: str) -> None:
        """Write all objects through a site at once."""
        keys, largest_bytes = self.requests.keys, max(each.max_bytes for each in self.scenario.workload.sizes)
        needs_s = needed_s(self.link, self.link.up, len(keys) * largest_bytes, len(keys))
        await together(self._transfer("put", site, key, needs_s) for key in keys)

    async def _transfer(self, kind: str, site: str, key: str, needs_s: float) -> None:
        """Repeat a request until it succeeds. The client waits for each response as long as the rule allows."""
        clock = asyncio.get_running_loop().time
        end_s, statuses = clock() + allowed_s(needs_s), list[int]()
        while clock() < end_s:
            statuses.append(await self.requests.perform(Client("final", site, end_s - clock()), kind, key))
            if statuses[-1] == 200:
                return
            await asyncio.sleep(RETRY_S)
        what = "an upload" if kind == "put" else "a cold read"
        self._report(what, needs_s, f"{len(statuses)} requests for {site}/{key} got {sorted({*statuses})}")

    async def _fill_pin(self, site: str, needs_s: float) -> None:
        clock = asyncio.get_running_loop().time
        end_s = clock() + allowed_s(needs_s)
        await self.requests.operate(Client("operator", site, allowed_s(0)), "PinCache", "")
        while True:
            pins = (await self.operator.call("admin:GetCacheStatus", bucket=site)).get("pins", ())
            if pins and all(pin["is_ready"] for pin in pins):
                return
            if clock() > end_s:
                self._report("a pin", needs_s, f"{[pin['reasons'] for pin in pins]}")
                return
            await asyncio.sleep(DRAIN_POLL_S)

    def _report(self, what: str, needs_s: float, evidence: str) -> None:
        self.requests.problems.append(
            f"{what} does not finish on a slow link: it has had {allowed_s(needs_s):.0f} s, and the link needs "
            f"{needs_s:.0f} s for all transfers; {evidence}; {self.link}"
        )
