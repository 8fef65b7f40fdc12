"""Runs one incident, and checks its traces.

In the end, every path must hold what the script expects, and the cluster must be quiescent.
"""

from collections.abc import Mapping
from typing import Final

from checker.run.provenance.copies import write_run_file
from impl.config.limits import ADVANCED_DEFAULTS
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.scripting import BrokenPromise, expect
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.cluster.sim.small_limits import draw_advanced
from tracegen.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.amberio.targets.incidents import (
    checkpoints,
    clocks,
    disks,
    evictions,
    fences,
    flushes,
    leaks,
    losses,
    moves,
    order,
    origin,
    requests,
    restores,
    services,
    staging,
    stale,
    transfers,
    uploads,
    versions,
)
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite
from tracegen.core.run_paths import RunPaths

INCIDENTS: Final[Mapping[str, Incident]] = {
    name: incident
    for subject in (
        losses,
        staging,
        stale,
        moves,
        disks,
        restores,
        clocks,
        origin,
        order,
        evictions,
        flushes,
        fences,
        transfers,
        checkpoints,
        requests,
        leaks,
        services,
        uploads,
        versions,
    )
    for name, incident in subject.INCIDENTS.items()
}
SCENARIOS: Final = {name: TargetScenario(each.script.__doc__ or "", each.seeds) for name, each in INCIDENTS.items()}
SIMULATED_S_MAX: Final = 600.0


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run the incident that the case's scenario names, write the run directory, and return the checked result.

    The seed determines the timings, and the nodes that get the requests. An even seed also makes the server's internal
    limits small.
    """
    incident, seed = INCIDENTS[str(case.scenario)], case.seed
    advanced = ADVANCED_DEFAULTS if seed % 2 else draw_advanced(seed, is_small=True, has_few_keys=True)
    run_paths.make()
    with simulation(seed, SIMULATED_S_MAX) as sim:
        deployment = SimDeployment(sim, run_paths, incident.shape, incident.origin, advanced=advanced)
        problems = sim.errors_of(_follow(incident, IncidentSite(deployment, str(case.scenario), seed)))
        deployment.traces.end()
        deployment.cluster.sim_bucket.responses.write(run_paths.root)
    about = {"id": case.name, "scenario": case.scenario, "seed": seed, "backend": "sim", "problems": problems}
    write_run_file(run_paths.root, about | deployment.traces.finish("the incident's script"))
    verdict, reached = check_run(run_paths)
    return RunResult(verdict=verdict, counts={"events": verdict.events}, reached=reached)


async def _follow(incident: Incident, site: IncidentSite) -> None:
    if site.directory is not None:
        await site.directory.hold(incident.existing)
    if incident.begins_in_outage:
        site.origin.faults.outage = "refuses"
    await site.cluster.start(incident.existing)
    await incident.script(site)
    members = await site.membership.present()
    await site.operator.stop(
        *(node for node in site.cluster.nodes if node not in members and site.cluster.state(node) != "gone")
    )
    if incident.origin.is_there:
        await site.until_shipped()
    await site.read(*site.bodies)
    expect(
        "the list", await site.client.listed(), sorted(path for path, body in site.bodies.items() if body is not None)
    )
    expect("the slots without a quorum", site.deployment.metric("slots_without_quorum"), 0)
    if problems := [*site.membership.problems, *await site.cluster.stop()]:
        raise BrokenPromise("\n".join(problems))
