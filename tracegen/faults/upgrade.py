"""The steps of a rolling upgrade. They are planned like faults, so that they overlap with the load and other faults.

If a scenario replaces releases, all nodes begin with the previous one.
"""

import asyncio
from typing import ClassVar, Final, Protocol

from tracegen.core.cluster import Cluster, Upgrades
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability, Effect, Nemesis

AGAIN_S: Final = 0.2


class WithUpgrades(Cluster, Protocol):
    """A cluster whose upgrade can be finalized."""

    @property
    def upgrades(self) -> Upgrades: ...


class WithReleases(WithUpgrades, Protocol):
    """A cluster of real nodes, which can run the previous release."""

    async def halt(self, node: str) -> None:
        """Kill any remaining processes of a node. Unlike `kill`, this accepts a node that has already exited."""


class Upgrade(Nemesis[WithReleases]):
    """A node is stopped gracefully, and started with the current release. It must then report another release."""

    name = "upgrade"
    predicate = "is upgraded"
    needs = Capability.RELEASES
    is_one_shot = stops_nodes = True
    goes_back: ClassVar[bool] = False

    async def inject(self) -> None:
        self._before = {node: await self.cluster.upgrades.release(node) for node in self.nodes}
        for node in self.nodes:
            if code := await self.cluster.terminate(node):
                raise HarnessError(f"{node} has stopped with exit code {code}")
            self.cluster.upgrades.install(node, is_previous=self.goes_back)

    async def hold(self) -> Effect:
        await self.wait_out()
        await self.start_stopped()
        changes = [(node, before, await self.cluster.upgrades.release(node)) for node, before in self._before.items()]
        return Effect(
            all(before != after for _, before, after in changes),
            "; ".join(f"{node} ran {before}, and now {after}" for node, before, after in changes),
        )

    async def heal(self) -> None:
        await self.start_stopped()


class Downgrade(Upgrade):
    """A fault that gracefully restarts a node with the previous release, before the upgrade is finalized."""

    name = "downgrade"
    predicate = "is rolled back to the previous release"
    goes_back = True


class LateDowngrade(Downgrade):
    """A fault that restarts a node with the previous release after the upgrade has been finalized.

    The previous release must refuse the node's data. The node is then upgraded again.
    """

    name = "late_downgrade"
    predicate = "is rolled back too late"

    async def hold(self) -> Effect:
        refused = [node for node in self.nodes if await self._is_refused(node)]
        await self.wait_out()
        return Effect(len(refused) == len(self.nodes), f"the data was refused on {', '.join(refused) or 'no node'}")

    async def heal(self) -> None:
        for node in self.nodes:
            await self.cluster.halt(node)
            self.cluster.upgrades.install(node, is_previous=False)
        await self.start_stopped()

    async def _is_refused(self, node: str) -> bool:
        try:
            await self.cluster.start_node(node)
        except HarnessError as error:
            return self.cluster.upgrades.refuses_formats(str(error))
        return False


class Finalize(Nemesis[WithUpgrades]):
    """A node is asked to finalize the upgrade until it confirms that. All nodes must then use a later version."""

    name = "finalize"
    predicate = "finalizes the upgrade"
    needs = Capability.VERSIONS

    async def inject(self) -> None:
        self._before = await self.cluster.upgrades.version(self.nodes[0])

    async def hold(self) -> Effect:
        while not (effect := await self._attempt()).took_effect and self.now_s < self.end_s:  # noqa: ASYNC110 # retries
            await asyncio.sleep(AGAIN_S)
        await self.wait_out()
        return effect

    async def _attempt(self) -> Effect:
        upgrades = self.cluster.upgrades
        try:
            version = await upgrades.finalize(self.nodes[0])
            behind = [node for node in self.cluster.nodes if await upgrades.version(node) < version]
        except HarnessError as error:
            return Effect(False, str(error))
        where = f"but not on {', '.join(behind)}" if behind else "on all nodes"
        return Effect(
            version > self._before and not behind, f"the version went from {self._before} to {version} {where}"
        )


NEMESES: Final = (Upgrade, Downgrade, LateDowngrade, Finalize)
