"""Races with the lifecycle worker: what no rule selects must stay, and what one selects must go."""

import asyncio
from typing import Final

from tracegen.systems.amberio.features.workload import DAY_S, FeatureWorkload
from tracegen.systems.amberio.scripting import versioning, xml
from tracegen.systems.amberio.workload.exchange import header

BUCKETS: Final = tuple(f"/expiring-{number}" for number in range(4))
"""Several, so that each node has a part of the work."""
VERSIONED: Final = "/keeping-one"
RESCUES: Final = 8
_OLD: Final = {"x-amz-tagging": "state=old"}


class LifecycleWorkload(FeatureWorkload):
    """Objects with a tag are due at once, and those below `daily/` after a day. VERSIONED keeps one old version."""

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._doomed: list[str] = []
        self._kept: list[str] = []
        tagged = xml(Filter=xml(Tag=xml(Key="state", Value="old")), Expiration=xml(Date="2020-01-01T00:00:00Z"))
        daily = xml(Filter=xml(Prefix="daily/"), Expiration=xml(Days=1))
        rules = "".join(xml(Rule=rule + xml(Status="Enabled")) for rule in (tagged, daily))
        for bucket in BUCKETS:
            await self.configure(bucket)
            await self.configure(f"{bucket}?lifecycle", xml(LifecycleConfiguration=rules))
        old = xml(NoncurrentDays=1, NewerNoncurrentVersions=1)
        keeping = xml(Rule=xml(Filter="", Status="Enabled", NoncurrentVersionExpiration=old))
        await self.configure(VERSIONED)
        await self.configure(f"{VERSIONED}?versioning", versioning("Enabled"))
        await self.configure(f"{VERSIONED}?lifecycle", xml(LifecycleConfiguration=keeping))

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        bucket = self.rng.choice(BUCKETS)
        await asyncio.gather(
            self._rescue(f"{bucket}/k{number}"),
            self._outlive(f"{bucket}/daily/{number}"),
            self._supersede(f"{VERSIONED}/k{number}"),
        )

    async def outstanding(self) -> list[str]:
        """What is due is deleted, and nothing else."""
        gone = [each for each in self._kept if (await self.ask("HEAD", each)).status == 404]
        self.findings += [f"{each} is gone, though it is the newest noncurrent version" for each in gone]
        self._doomed = [each for each in self._doomed if (await self.ask("HEAD", each)).status != 404]
        return [f"{each} has not expired" for each in self._doomed]

    async def _rescue(self, target: str) -> None:
        """Again and again, replace an object that is due by the same bytes, which are not."""
        for _ in range(RESCUES):
            if (await self.ask("PUT", target, "same", _OLD)).status != 200:
                return
            await asyncio.sleep(self.rng.uniform(0, 0.02))
            if (await self.ask("PUT", target, "same")).status != 200:
                return
            await asyncio.sleep(0.02)
            if (await self.ask("HEAD", target)).status == 404:
                self.findings.append(f"{target} is gone, though no rule selected it since it was written")
        if (await self.ask("PUT", target, "same", _OLD)).status == 200:
            self._doomed.append(target)

    async def _outlive(self, target: str) -> None:
        due_ms = self.now_ms() + DAY_S * 1000
        if (await self.ask("PUT", target, "young")).status == 200:
            await asyncio.sleep(0.8 * DAY_S)
            if (await self.ask("HEAD", target)).status == 404 and self.now_ms() < due_ms:
                self.findings.append(f"{target} has expired before it was a day old")

    async def _supersede(self, target: str) -> None:
        """Of three versions, the second must stay. So may the first, if a clock that is ahead dated the second."""
        responses = [await self.ask("PUT", target, "again") for _ in range(3)]
        if all(response.status == 200 for response in responses):
            self._kept.append(f"{target}?versionId={header(responses[1], b'x-amz-version-id')}")
