"""A workload of what the archive does besides shipping: transitions, restores, refusals, and left-over objects.

It looks at the nodes' disks and into the archive, so only the simulator can run it.
"""

import asyncio
import hashlib
from typing import Final

import msgspec

from impl.model import INLINE_BODY_BYTES_MAX
from tracegen.core.cluster import ExistingObject
from tracegen.systems.amberio.archive import metadata
from tracegen.systems.amberio.features.workload import DAY_S, FeatureWorkload
from tracegen.systems.amberio.scenario import KEY_PREFIX
from tracegen.systems.amberio.scripting import versioning, xml
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.environment import CLUSTER_ID
from tracegen.systems.amberio.workload.native import BLOBS
from tracegen.systems.amberio.workload.prefill import STATE

BUCKET: Final = "/cooling"
ITERATIONS: Final = 3
LEFT_OVER: Final = (1, 5)
"""The generations of objects that an earlier cluster of the same name has left in the archive."""
EVICTED_S: Final = 4.0
"""Time enough to ship a head, finalize it, and evict its parts."""
SHIPPED_S: Final = 1.5
_NEXT_CENTURY: Final = xml(Retention=xml(Mode="GOVERNANCE", RetainUntilDate="2100-01-01T00:00:00Z"))


class ArchiveWorkload(FeatureWorkload):
    """A rule transitions what is below `cold/`. The archive's limit must be high, and its faults absent."""

    _cluster: SimCluster

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._cold: list[str] = []
        self._restored_briefly: list[str] = []
        self._overwritten: list[str] = []
        assert self._cluster.archive is not None, "the workload needs an archive"
        for generation in LEFT_OVER:
            label = {metadata.CLUSTER: CLUSTER_ID, metadata.GENERATION: str(generation), metadata.ETAG: "other"}
            self._cluster.archive.hold(
                [ExistingObject(_key(f"{BUCKET}/left/{generation}"), b"old", "text/plain")], label
            )
        wanted = xml(And=xml(Prefix="cold/", ObjectSizeGreaterThan=1))
        rule = xml(Filter=wanted, Status="Enabled", Transition=xml(Days=1, StorageClass="GLACIER"))
        await self.configure(BUCKET)
        await self.configure(f"{BUCKET}?lifecycle", xml(LifecycleConfiguration=xml(Rule=rule)))

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        if number >= ITERATIONS:
            await asyncio.sleep(1)
            return
        if await self._put(target := f"{BUCKET}/cold/{number}"):
            self._cold.append(target)
        if number < len(LEFT_OVER) and await self._put(target := f"{BUCKET}/left/{LEFT_OVER[number]}"):
            self._overwritten.append(target)
        await (self._have_refused, self._label, self._index)[number](f"{BUCKET}/object-{number}")
        await self._lock_the_null_version(f"/locked-later-{number}")

    async def outstanding(self) -> list[str]:
        """What is transitioned is evicted, and comes back for as long as it is restored. Left-overs are replaced."""
        evicted = [target for target in self._cold if not self._holders(target)]
        self._cold = [target for target in self._cold if target not in evicted]
        await asyncio.gather(*map(self._restore, evicted))
        assert self._cluster.archive is not None
        held = {key: content for key, (_, content) in self._cluster.archive.objects().items()}
        return [
            *(f"{each} is transitioned, and not evicted" for each in self._cold),
            *(f"{each} is not evicted after its restore" for each in self._restored_briefly if self._holders(each)),
            *(f"{node} still has {path} quarantined" for node in self._cluster.nodes for path in self._refusals(node)),
            *(f"the archive has not taken {each}" for each in self._overwritten if held.get(_key(each)) != _body(each)),
        ]

    async def _restore(self, target: str) -> None:
        await self.expect_response(200, "GET", target, content=_body(target))
        await self.expect_response(202, "POST", f"{target}?restore", xml(RestoreRequest=xml(Days=int(3600 / DAY_S))))
        await asyncio.sleep(EVICTED_S)
        if len(holders := self._holders(target)) < 2:
            self.findings.append(f"{target} is restored, and on {', '.join(holders) or 'no disk'}")
        await self.expect_response(200, "POST", f"{target}?restore", xml(RestoreRequest=xml(Days=1)))
        self._restored_briefly.append(target)

    async def _have_refused(self, target: str) -> None:
        """What the archive refuses, while it takes the rest, is quarantined on all replicas until it takes that."""
        assert self._cluster.archive is not None
        self._cluster.archive.refused_keys.add(_key(target))
        if await self._put(target):
            await asyncio.sleep(SHIPPED_S)
            self.findings += (
                f"{node} has not quarantined {target}" for node in self._cluster.nodes if not self._refusals(node)
            )
            self._overwritten.append(target)
        self._cluster.archive.refused_keys.clear()

    async def _label(self, target: str) -> None:
        """A client that reads the archive directly finds an object's type, headers and metadata there.

        Values that S3 would reject are encoded.
        """
        headers = {"cache-control": "no-cache", "expires": "Thu, 01 Jan 2099 00:00:00 GMT"}
        plain = {**headers, "x-amz-meta-colour": "amber", "x-amz-tagging": "a=b"}
        await self._check_label(target, plain, headers, {"colour": "amber", metadata.TAGS: "a=b"})
        odd = {"expires": "0", "x-amz-meta-colour": "ambr\xc3\xa9"}
        await self._check_label(f"{target}-odd", odd, {}, {"amberio-expires": "0", "colour": "=?UTF-8?B?YW1icsOp?="})

    async def _check_label(
        self, target: str, sent: dict[str, str], headers: dict[str, str], kept: dict[str, str]
    ) -> None:
        assert self._cluster.archive is not None
        if (await self.ask("PUT", target, "labelled", {**sent, "content-type": "text/html"})).status == 200:
            await asyncio.sleep(SHIPPED_S)
            about, _ = self._cluster.archive.objects()[_key(target)]
            if (about.content_type, about.headers) != ("text/html", headers) or kept.items() - about.metadata.items():
                self.findings.append(f"{target} was written with {sent}, and is archived as {about}")

    async def _index(self, target: str) -> None:
        """A node's index says what is archived, and which parts are on its disks."""
        if await self._put(target):
            await asyncio.sleep(SHIPPED_S)
            response = await self.ask("GET", f"{STATE}/index?prefix={target.removeprefix('/')}")
            items = msgspec.json.decode(response.body)["items"]
            found = [
                (item["target"], item["is_archived"], [part["is_here"] for part in item["ranges"]]) for item in items
            ]
            if found != [(_key(target), True, [True])]:
                self.findings.append(f"{target} is archived, and on all disks, but the index has {items}")

    def _refusals(self, node: str) -> list[str]:
        inside = self._cluster.sim_node(node).inside()
        return [row.path for row in (inside.rows if inside else ()) if row.register and row.register.quarantined]

    async def _lock_the_null_version(self, bucket: str) -> None:
        """A version from before versioning may have been evicted, so a newer one has it written again, lock and all."""
        await self.configure(bucket)
        if not await self._put(target := f"{bucket}/object"):
            return
        await self.expect_response(403, "POST", f"{target}?restore", xml(RestoreRequest=xml(Days=1)))
        await self.configure(f"{bucket}?versioning", versioning("Enabled"))
        await self.configure(f"{bucket}?object-lock", xml(ObjectLockConfiguration=xml(ObjectLockEnabled="Enabled")))
        await self.configure(f"{target}?versionId=null&retention", _NEXT_CENTURY)
        await self.ask("PUT", BLOBS + target, "without a version")
        await self.configure(target, "newer")
        await self.expect_response(200, "GET", f"{target}?versionId=null", content=_body(target))

    async def _put(self, target: str) -> bool:
        return (await self.ask("PUT", target, _body(target))).status == 200

    def _holders(self, target: str) -> list[str]:
        digest = hashlib.sha256(_body(target)).hexdigest()
        return [node for node in self._cluster.nodes if self._cluster.disk(node).has_part(digest)]


def _body(target: str) -> bytes:
    return target.encode().ljust(INLINE_BODY_BYTES_MAX + 1)


def _key(target: str) -> str:
    return KEY_PREFIX + target.removeprefix("/")
