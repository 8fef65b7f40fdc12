"""Drives `Quotas` through spec/quota/models/QuotaWalk.tla."""

from typing import Final

from impl.base.model import Head
from impl.node.interface import Listing
from impl.services.objects.quotas import WAIT_S, Quotas
from impl.services.rules.bucket import Bucket, Documents, Quota
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Adapter,
    Process,
    put,
)

PREFIX: Final = "bucket/"


class QuotaAdapter(Adapter):
    """The adapter that replays QuotaWalk.tla on the code that enforces a bucket's quota.

    Each object has one byte. The behaviours alternate between a limit on bytes and a limit on objects.
    """

    def __init__(self, sim: Simulation, limit: int) -> None:
        super().__init__(sim)
        quota = Quota(bytes_max=limit) if sim.seed % 2 else Quota(objects_max=limit)
        self._bucket = Bucket("bucket", 0, "", "", documents=Documents(quota=quota))
        self._quotas = Quotas(self.node, self.clock, is_alone=True)
        self._requests: dict[int, Process] = {}
        self._certain: dict[str, Head] = {}
        self._list = Process(sim, self._quotas.usage(self._bucket, fresh=True)).run_to("done")

    def Reserve(self, write: int) -> None:
        self._requests[write] = Process(self.sim, self._request(write)).run_to("respond")

    def Refuse(self, write: int) -> None:
        request = Process(self.sim, self._request(write)).run_to("waiting")
        request.wait(WAIT_S)
        request.require("QuotaExceeded")

    def Store(self, write: int) -> None:
        self.sim.run(put(self.node, f"{PREFIX}{write}"))

    def End(self, write: int) -> None:
        self._requests[write].run_to("done")

    def Delete(self, write: int) -> None:
        del self.heads[f"{PREFIX}{write}"]

    def BeginList(self) -> None:
        self._list = Process(self.sim, self._quotas.usage(self._bucket, fresh=True)).run_to(f"list {PREFIX}")
        self._certain = dict(self.heads)

    def EndList(self, count: int) -> None:
        self._list.step("list", Listing(sorted((self._certain | self.heads).items())[:count], None))
        self._list.require("done")

    def state(self) -> dict[str, object]:
        ledger = self._quotas._ledger(self._bucket)
        return {
            "measured": ledger.usage.versions,
            "admitted": ledger.admitted.versions,
            "running": {write for write, request in self._requests.items() if request.task in ledger.running},
        }

    async def _request(self, write: int) -> None:
        for _ in range(2):  # as a PUT does, before and after its body
            await self._quotas.reserve(self._bucket, f"{PREFIX}{write}", 1)
        await Process.before("respond")
