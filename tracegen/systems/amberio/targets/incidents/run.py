"""Runs one incident. In the end, every path must hold what its script expects, and the cluster must come to rest."""

import tempfile
import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tracegen.backends.sim.loop import SimLoop, Stuck, no_collection
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.small_limits import changed_limits, short_scans, small_limits
from tracegen.systems.amberio.targets.incidents import (
    archive,
    clocks,
    evictions,
    leaks,
    losses,
    mixed,
    moves,
    requests,
    restores,
    stale,
)
from tracegen.systems.amberio.targets.incidents.directory import Directory
from tracegen.systems.amberio.targets.incidents.site import Broken, Incident, Site, expect

INCIDENTS: Final[Mapping[str, Incident]] = {
    name: incident
    for subject in (losses, stale, moves, restores, clocks, archive, evictions, requests, leaks, mixed)
    for name, incident in subject.INCIDENTS.items()
}
SIMULATED_S_MAX: Final = 600.0


def simulate(name: str, seed: int) -> list[str]:
    """One line for each finding. The seed draws timings, the nodes that are asked, and small limits if it is even."""
    incident, loop = INCIDENTS[name], SimLoop(SIMULATED_S_MAX)
    limits = [] if seed % 2 else small_limits(seed) + short_scans(seed)
    with (
        tempfile.TemporaryDirectory(prefix="amberio-incident-", dir=IN_MEMORY) as room,
        no_collection(),
        changed_limits(limits),
    ):
        run_paths = RunPaths(Path(room))
        cluster = SimCluster(incident.shape, run_paths, loop, str(seed), archive=incident.archive, trace=False)
        directory = Directory(run_paths.archive, loop, seed) if incident.archive.kind == "directory" else None
        for node in map(cluster.sim_node, cluster.nodes):
            node.is_guarded, node.directory = True, directory.access if directory else None
        try:
            return loop.run_until_complete(_follow(incident, Site(cluster, directory, f"{name}/{seed}")))
        except (Broken, HarnessError, Stuck) as error:
            return [str(error), *loop.errors]
        except Exception:  # scripts call into the server, and parse what it answers
            return [traceback.format_exc()]
        finally:
            if directory is not None:
                directory.close()
            cluster.close()
            loop.let_go()


async def _follow(incident: Incident, site: Site) -> list[str]:
    if site.directory is not None:
        await site.directory.hold(incident.existing)
    await site.cluster.start(incident.existing)
    await incident.script(site)
    members = await site.cluster.operators.present()
    await site.stop(
        *(node for node in site.cluster.nodes if node not in members and site.cluster.state(node) != "gone")
    )
    if incident.archive.is_there:
        await site.until_shipped()
    await site.read(*site.bodies)
    expect("the list", await site.listed(), sorted(path for path, body in site.bodies.items() if body is not None))
    expect("the slots without a quorum", site.metric("slots_without_quorum"), 0)
    return [*site.cluster.operators.problems, *await site.cluster.stop()]
