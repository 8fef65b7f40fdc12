"""Checks the promises of spec/outbox/Outbox.tla: a webhook and a second bucket get every version of a bucket, in order.

The versions that the source lists in the end are the truth, so writes that were never answered count, too.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Final
from xml.etree import ElementTree

import msgspec

from impl.config.apis import TargetSettings
from tracegen.core.cluster import Response
from tracegen.systems.amberio.features.workload import FeatureWorkload
from tracegen.systems.amberio.scripting import versioning, xml
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.deliveries import SimDeliveryClient

WEBHOOK, STORE = "webhook", "store"
"""The names of the targets. The store is this very cluster, so it suffers the same faults."""
SOURCE, COPY = "source", "copy"
KEYS: Final = ("a", "b", "c", "d")
TARGETS: Final = (TargetSettings(WEBHOOK, "webhook", ("*",)), TargetSettings(STORE, "s3", ("*",)))
THINK_S: Final = 0.1


class DeliveriesWorkload(FeatureWorkload):
    """Clients write and delete a few keys of one bucket. The two buckets replicate to each other."""

    def __init__(self, cluster: SimCluster, seed: str, now_ms: Callable[[], int]) -> None:
        super().__init__(cluster, seed, now_ms)
        for node in map(cluster.sim_node, cluster.nodes):
            node.delivery_client = SimDeliveryClient(self, f"{seed}/{node.name}")

    async def prepare(self) -> None:
        """See `FeatureWorkload`."""
        self._reported: defaultdict[str, list[int]] = defaultdict(list)
        self._version_of: dict[str, int] = {}
        for bucket, other in ((SOURCE, COPY), (COPY, SOURCE)):
            await self.configure(f"/{bucket}")
            await self.configure(f"/{bucket}?versioning", versioning("Enabled"))
            rules = xml(Role=STORE, Rule=xml(Status="Enabled", Destination=xml(Bucket=f"arn:aws:s3:::{other}")))
            await self.configure(f"/{bucket}?replication", xml(ReplicationConfiguration=rules))
        queue = xml(Queue=WEBHOOK, Event="s3:ObjectCreated:*") + xml(Event="s3:ObjectRemoved:*")
        await self.configure(f"/{SOURCE}?notification", xml(NotificationConfiguration=xml(QueueConfiguration=queue)))

    async def iteration(self, number: int) -> None:
        """A write, a delete, or a write that is mostly refused; sometimes sent again, as an SDK would."""
        target, method = f"/{SOURCE}/{self.rng.choice(KEYS)}", self.rng.choice(("PUT", "PUT", "PUT", "DELETE"))
        headers = {"amz-sdk-invocation-id": str(number)}
        if method == "PUT" and self.rng.random() < 0.2:
            headers["if-none-match"] = "*"
        for _ in range(self.rng.choice((1, 1, 1, 2))):
            await self.ask(method, target, str(number) if method == "PUT" else "", headers)
        await asyncio.sleep(self.rng.uniform(0, THINK_S))

    @property
    def is_down(self) -> bool:
        """After a finding, since a loop of replicas would never become quiescent."""
        return bool(self.findings)

    async def replicated(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request for the store to a node of the same cluster."""
        return await self.ask(method, url, body.decode(), headers)

    def notified(self, message: bytes) -> None:
        """The webhook has received this message."""
        about = msgspec.json.decode(message)["Records"][0]["s3"]["object"]
        seen, version = self._reported[about["key"]], int(about["versionId"])
        if "eTag" in about and self._version_of.setdefault(about["eTag"], version) != version:
            self.findings.append(
                f"version {version} of {about['key']} repeats another: it has come back from its replica"
            )
        if version not in seen:
            seen.append(version)
            if version < max(seen):
                self.findings.append(f"the versions of {about['key']} were first reported in the order {seen}")

    async def outstanding(self) -> list[str]:
        """Both targets have just what the source has."""
        lines = []
        for key in KEYS:
            copy, source = await self._versions(COPY, key), await self._versions(SOURCE, key)
            if source is None or copy is None:
                return ["versions cannot be listed"]
            if self._reported[key] != list(source):
                lines.append(f"{key} has the versions {list(source)}; reported are {self._reported[key]}")
            etags, copied = list(source.values()), list(copy.values())
            if copied != etags:
                is_behind = copied == etags[: len(copied)]
                (lines if is_behind else self.findings).append(f"{key} has the ETags {etags}, and its replica {copied}")
        return lines

    async def _versions(self, bucket: str, key: str) -> dict[int, str] | None:
        """The start of each version's ETag by its id, oldest first; "" for a delete marker."""
        if (response := await self.ask("GET", f"/{bucket}?versions&prefix={key}")).status != 200:
            return None
        listed = reversed(ElementTree.fromstring(response.body).findall("*[{*}VersionId]"))
        return {int(each.findtext("{*}VersionId", "")): each.findtext("{*}ETag", "")[1:9] for each in listed}
