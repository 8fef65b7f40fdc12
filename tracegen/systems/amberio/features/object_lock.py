"""Tries every way to get rid of a locked version. Checks the promises of Retention.tla by the true time."""

import asyncio
from datetime import UTC, datetime
from typing import Final

from tracegen.core.cluster import Response
from tracegen.systems.amberio.features.workload import PAUSE_S, FeatureWorkload
from tracegen.systems.amberio.scripting import xml
from tracegen.systems.amberio.workload.exchange import header
from tracegen.systems.amberio.workload.native import BLOBS

LOCKED, BY_DEFAULT = "/locked", "/locked-by-default"
RETENTION_MS: Final = 1200
LATENCY_MS: Final = 1000
"""By how much a delayed ping may make a default retention start early."""
RELEASED_MS: Final = 3500
"""Longer than a scenario leaves the nodes without a majority of right clocks."""
DAY_MS: Final = 86_400_000
ATTACKS: Final = 6
_MODES: Final = ("COMPLIANCE", "GOVERNANCE")
_UNTIL: Final = "x-amz-object-lock-retain-until-date"
_BYPASS: Final = {"x-amz-bypass-governance-retention": "true"}


class ObjectLockWorkload(FeatureWorkload):
    """Each iteration locks one version and attacks it. A lifecycle rule attacks all that are noncurrent."""

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._retained: list[str] = []
        for bucket in (LOCKED, BY_DEFAULT):
            await self.configure(bucket, headers={"x-amz-bucket-object-lock-enabled": "true"})
        rule = xml(Rule=xml(Status="Enabled", NoncurrentVersionExpiration=xml(NoncurrentDays=1)))
        await self.configure(f"{LOCKED}?lifecycle", xml(LifecycleConfiguration=rule))
        default = xml(ObjectLockEnabled="Enabled", Rule=xml(DefaultRetention=xml(Mode="COMPLIANCE", Days=1)))
        await self.configure(f"{BY_DEFAULT}?object-lock", xml(ObjectLockConfiguration=default))

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        iterations = (self._retain, self._retain, self._hold, self._rely_on_default, self._bypass, self._outlast)
        await self.rng.choice(iterations)(f"k{number}")

    async def outstanding(self) -> list[str]:
        """A retention ends."""
        self._retained = [each for each in self._retained if (await self.ask("DELETE", each)).status != 204]
        return [f"{each} cannot be deleted, though its retention is over" for each in self._retained]

    async def _retain(self, key: str) -> None:
        mode, other = self.rng.sample(_MODES, 2)
        until_ms, rights = self.now_ms() + RETENTION_MS, _BYPASS if mode == "COMPLIANCE" else {}
        lock = {"x-amz-object-lock-mode": mode, _UNTIL: _iso(until_ms)}
        if not (version := _version(await self.ask("PUT", f"{LOCKED}/{key}", key, lock))):
            return
        self._retained.append(target := f"{LOCKED}/{key}?versionId={version}")
        changes = ((mode, until_ms - 1), (other, until_ms), (other, until_ms + 1))
        weaker = ("", *(xml(Mode=wanted, RetainUntilDate=_iso(at_ms)) for wanted, at_ms in changes))
        for _ in range(ATTACKS):
            await self.ask("PUT", f"{target}&retention", xml(Retention=self.rng.choice(weaker)), rights)
            found = await self._attack(key, version, rights)
            left = {name: header(found, name.encode()) for name in lock}
            if found.status < 500 and left != lock and self.now_ms() < until_ms:
                self.findings.append(
                    f"{target} had {lock}; {until_ms - self.now_ms()} ms before, it is {found.status} {left}"
                )
                return

    async def _hold(self, key: str) -> None:
        """The hold races with a delete: if it is acknowledged, it has won."""
        if not (version := _version(await self.ask("PUT", f"{LOCKED}/{key}", key))):
            return
        target = f"{LOCKED}/{key}?versionId={version}"
        holding = self.ask("PUT", f"{target}&legal-hold", xml(LegalHold=xml(Status="ON")))
        held, _ = await asyncio.gather(holding, self._attack(key, version, _BYPASS))
        await self.ask("PUT", f"{target}&retention", xml(Retention=""), _BYPASS)  # must leave the hold alone
        if (await self.ask("GET", f"{target}&retention")).status == 200:
            self.findings.append(f"{target} has a retention, though it never got one")
        for _ in range(ATTACKS if held.status == 200 else 0):
            if (await self._attack(key, version, _BYPASS)).status == 404:
                self.findings.append(f"{target} is gone in spite of its legal hold")
                return

    async def _bypass(self, key: str) -> None:
        """Anybody may extend a retention, or set the same again. With the right, a governance retention can go."""
        until_ms = self.now_ms() + DAY_MS
        if not (target := await self._locked(key, "GOVERNANCE", until_ms)):
            return
        if (await self.ask("GET", f"{target}&legal-hold")).status == 200:
            self.findings.append(f"{target} has a legal hold, though it never got one")
        for at_ms, rights in ((until_ms, {}), (until_ms + 1, {}), (until_ms, _BYPASS)):
            retention = xml(Retention=xml(Mode="GOVERNANCE", RetainUntilDate=_iso(at_ms)))
            if (await self.ask("PUT", f"{target}&retention", retention, rights)).status == 403:
                self.findings.append(f"{target} cannot be retained until {at_ms - until_ms} ms later, with {rights}")
        if (await self.ask("DELETE", target, "", _BYPASS)).status == 403:
            self.findings.append(f"{target} cannot be deleted with the right to bypass its retention")

    async def _outlast(self, key: str) -> None:
        """Once a retention is over, it can be removed, even while a minority of the nodes is down."""
        if not (target := await self._locked(key, "COMPLIANCE", self.now_ms() + RETENTION_MS // 4)):
            return
        end_ms = self.now_ms() + RELEASED_MS
        while self.now_ms() < end_ms:
            if (await self.ask("PUT", f"{target}&retention", xml(Retention=""))).status == 200:
                return
            await asyncio.sleep(PAUSE_S)
        self.findings.append(f"the retention of {target} is long over, and cannot be removed")

    async def _locked(self, key: str, mode: str, until_ms: int) -> str:
        """The target of a new version with this retention; "" if the write fails."""
        lock = {"x-amz-object-lock-mode": mode, _UNTIL: _iso(until_ms)}
        version = _version(await self.ask("PUT", f"{LOCKED}/{key}", key, lock))
        return f"{LOCKED}/{key}?versionId={version}" if version else ""

    async def _rely_on_default(self, key: str) -> None:
        least = _iso(self.now_ms() + DAY_MS - LATENCY_MS)
        await self.ask("PUT", f"{BY_DEFAULT}/{key}", key)
        found = await self.ask("HEAD", f"{BY_DEFAULT}/{key}")
        if found.status == 200 and (until := header(found, _UNTIL.encode()) or "") < least:
            self.findings.append(f"{BY_DEFAULT}/{key} is retained until {until!r}, not for a day, until {least}")

    async def _attack(self, key: str, version: str, rights: dict[str, str]) -> Response:
        """Send one request that might harm the version, and then read it."""
        path, target = f"{LOCKED}/{key}", f"{LOCKED}/{key}?versionId={version}"
        attacks: tuple[tuple[str, str, str, dict[str, str]], ...] = (
            ("DELETE", target, "", rights),
            ("POST", f"{LOCKED}?delete", xml(Delete=xml(Object=xml(Key=key, VersionId=version))), rights),
            ("DELETE", f"{BLOBS}{path}?version={version}", "", {}),
            ("DELETE", path, "", {}),
            ("PUT", path, "", {"x-amz-copy-source": target}),
            ("DELETE", f"{target}&tagging", "", {}),
        )
        await self.ask(*self.rng.choice(attacks))
        await asyncio.sleep(self.rng.random() * RETENTION_MS / 1000 / ATTACKS)
        return await self.ask("GET", target)


def _version(response: Response) -> str | None:
    return header(response, b"x-amz-version-id") if response.status == 200 else None


def _iso(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03}Z"
