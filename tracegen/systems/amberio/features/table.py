"""The rules of buckets in a simulation: the drills that test them, the nodes' settings, and unreliable targets."""

import asyncio
import contextvars
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, TypeVar

from impl.config.apis import RuleSettings, TargetSettings
from impl.errors import TargetUnavailable
from impl.services.jobs.delivery import Body, Reply
from tracegen.systems.amberio.features.archive import ArchiveWorkload
from tracegen.systems.amberio.features.archive_operator import ArchiveOperatorWorkload
from tracegen.systems.amberio.features.deliveries import STORE, WEBHOOK, DeliveriesWorkload
from tracegen.systems.amberio.features.lifecycle import LifecycleWorkload
from tracegen.systems.amberio.features.log_tier import LogTierWorkload
from tracegen.systems.amberio.features.object_lock import ObjectLockWorkload
from tracegen.systems.amberio.features.repairs import RepairsWorkload
from tracegen.systems.amberio.features.roles import RolesWorkload
from tracegen.systems.amberio.features.workload import DAY_S, FeatureWorkload

DRILLS: Final[Mapping[str, type[FeatureWorkload]]] = {
    "object_lock": ObjectLockWorkload,
    "lifecycle": LifecycleWorkload,
    "deliveries": DeliveriesWorkload,
    "roles": RolesWorkload,
    "archive": ArchiveWorkload,
    "archive_operator": ArchiveOperatorWorkload,
    "logged_buckets": LogTierWorkload,
    "repairs": RepairsWorkload,
}
_TARGETS: Final = (TargetSettings(WEBHOOK, "webhook", ("*",)), TargetSettings(STORE, "s3", ("*",)))
SETTINGS: Final = {
    "object_lock": RuleSettings(lifecycle_every_s=0.3, lifecycle_day_s=DAY_S),
    "lifecycle": RuleSettings(lifecycle_every_s=0.1, lifecycle_day_s=DAY_S),
    "archive": RuleSettings(lifecycle_every_s=0.5, lifecycle_day_s=DAY_S),
    "deliveries": RuleSettings(deliver_every_s=0.2, targets=_TARGETS),
}
LOST_SHARE: Final = 0.08
LATE_SHARE: Final = 0.15
LATE_S_MAX: Final = 4.0

T = TypeVar("T")


class SimDeliveryClient:
    """See `DeliveryClient`. Some deliveries are lost, and some arrive long after their sender has given up."""

    def __init__(self, drill: FeatureWorkload, seed: str) -> None:
        self._drill = drill
        self._rng = random.Random(f"{seed}/courier")
        self._under_way: list[asyncio.Task[object]] = []

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Hand the message to the drill."""

        async def arrive() -> None:
            assert isinstance(self._drill, DeliveriesWorkload)
            self._drill.notified(message)

        await self._carry(arrive)

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """Send the request to a node of the same cluster."""
        text = b"".join([piece async for piece in body.pieces()]).decode()
        response = await self._carry(lambda: self._drill.ask(method, url, text, headers))
        named = {name.decode(): value.decode("latin-1") for name, value in response.headers.items()}
        return Reply(response.status, named, response.body)

    async def _carry(self, arrive: Callable[[], Awaitable[T]]) -> T:
        """What is under way belongs to no node, so it outlives its sender."""
        if self._rng.random() < LOST_SHARE or self._drill.wrong:  # a loop of replicas would never come to rest
            raise TargetUnavailable("lost")
        late_s = self._rng.uniform(0, LATE_S_MAX) if self._rng.random() < LATE_SHARE else 0.0

        async def travel() -> T:
            await asyncio.sleep(late_s)
            return await arrive()

        task = contextvars.Context().run(asyncio.ensure_future, travel())
        self._under_way.append(task)
        if late_s:
            raise TargetUnavailable("no answer")
        return await asyncio.shield(task)
