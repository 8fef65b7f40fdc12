"""Runs a test's script on a simulated cluster."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import pytest

from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import NO_ORIGIN, ClusterShape, OriginShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.run_paths import RunPaths

T = TypeVar("T")


def simulated(
    script: Callable[[IncidentSite], Awaitable[T]], home: Path, shape: ClusterShape, origin: OriginShape = NO_ORIGIN
) -> T:
    """Return the result of a script on a traced cluster. An error of the script is never an expected failure."""
    results: list[T] = []

    async def main(site: IncidentSite) -> None:
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        results.append(await script(site))

    (paths := RunPaths(home)).make()
    with simulation(1, 600) as sim:
        if errors := sim.errors_of(main(IncidentSite(SimDeployment(sim, paths, shape, origin), "known", 1))):
            pytest.fail("\n".join(errors))
    return results[0]
