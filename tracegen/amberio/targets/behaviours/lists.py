"""Drives `Lister`, `DeletionAgreement` and the stores' scans through spec/register/models/ListsWalk.tla."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, NoReturn

from impl.base.errors import NotReady
from impl.base.model import Ballot, Rows
from impl.cluster import wire
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.context import Fence
from impl.node.coordinator.lister import Lister, summarised
from impl.node.limits import Timing
from impl.node.replica.deletions import DeletionAgreement
from impl.node.replica.replica import respond_to_scan
from impl.tracing.tracer import NoTrace
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Action, Process, cut_off, require_equal, topology_of
from tracegen.amberio.targets.behaviours.register import PATH, RegisterAdapter

SCAN_S: Final = 1.0
"""The time that is allowed for a scan of a simulated disk to finish."""


class ListsAdapter(RegisterAdapter):
    """The adapter that replays ListsWalk.tla on the code that lists objects across replicas.

    A list gets a replica's response at the spec's step `Show`, and gets no response to follow-up requests. It therefore
    ends with NoQuorum unless the first responses decide its result. The behaviours alternate between listing at a
    replica and at a node without slots, and between `Lister.page` and `Lister.objects`.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._may_scan = defaultdict[str, asyncio.Event](asyncio.Event)

    def take_action(self, action: Action) -> None:
        match action:
            case "Learn" | "LearnTooEarly", replica:
                peers = SimpleNamespace(lacking=self._lacking, report_chosen=lambda node, deletions: None)
                context = self._context(f"n{replica}", self.stores[f"n{replica}"].queries, peers)
                self.sim.run(DeletionAgreement(context).run_pass())
            case ("BeginList",):
                self._may_scan.clear()
                self._listing = Process(self.sim, self._list("n1" if self.sim.seed % 2 else "n4"))
            case "Show", replica:
                self._may_scan[f"n{replica}"].set()
                self._listing.wait(SCAN_S)
            case "Omit" | "List", *etags:
                self._listing.require("done")
                require_equal("the list", self._listing.task.result(), [f"e{etag}" for etag in etags])
            case ("MustRead",):
                self._listing.require("NoQuorum")
            case _:
                super().take_action(action)

    def state(self) -> dict[str, object]:
        """Return for each replica whether it has a deletion that it does not know to be chosen."""
        return {
            "state": tuple(bool(self.sim.run(store.queries.fresh_deletions("", 1))) for store in self.stores.values())
        }

    async def _list(self, node: str) -> list[str | None]:
        silent = {"lacking": _no_response, "at": _no_response}
        scans = {name: partial(self._scan_own, node, name) for name in ("scan", "scan_objects")}
        queries, peers = SimpleNamespace(behind=(), **scans, **silent), SimpleNamespace(scan=self._scan, **silent)
        reader: Any = SimpleNamespace(head=cut_off)
        lister = Lister(self._context(node, queries, peers), reader)
        if self.sim.seed // 2 % 2:
            page = await lister.objects(PATH, 10, None)
        else:
            page = summarised(await lister.page(PATH, 10, None, include_deleted=False))
        return [each.etag for each in page.items]

    async def _scan_own(self, node: str, method: str, *arguments: object, **options: object) -> object:
        await self._may_scan[node].wait()
        return await getattr(self.stores[node].queries, method)(*arguments, **options)

    async def _scan(self, node: str, scan: wire.Scan, timeout_s: float) -> Rows:
        await self._may_scan[node].wait()
        return await respond_to_scan(self.stores[node].queries, NoTrace(), scan)

    async def _lacking(self, node: str, deletions: Sequence[tuple[str, Ballot]], timeout_s: float) -> list[str]:
        return await self.stores[node].queries.lacking(deletions)

    def _context(self, node: str, queries: object, peers: object) -> Any:
        """Return the parts of a `NodeContext` that lists use."""
        return SimpleNamespace(
            settings=SimpleNamespace(advanced=ADVANCED_DEFAULTS),
            topology=topology_of(node),
            store=SimpleNamespace(queries=queries),
            peers=peers,
            clock=self.clock,
            tracer=NoTrace(),
            timing=Timing(),
            fence=Fence(),
        )


async def _no_response(*arguments: object) -> NoReturn:
    raise NotReady("the node does not respond")
