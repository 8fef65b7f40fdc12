"""Selects the backend for a run, and refuses scenarios that need a fault which that backend cannot inject."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.core.fault_spec import CONTAINER_NEMESES, MACHINE_NEMESES
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.runner.report import RunReport
from tracegen.runner.run import execute
from tracegen.systems.amberio.process_cluster import ProcessCluster

BACKENDS: Final = ("process", "docker", "sim")

CANNOT: Final[Mapping[str, frozenset[str]]] = {
    "process": frozenset((*MACHINE_NEMESES, *CONTAINER_NEMESES)) - {"power_cut", "bad_sectors"},
    "docker": frozenset(MACHINE_NEMESES) - {"power_cut", "bad_sectors", "disk_full", "clock_jump", "clock_skew"},
    "sim": frozenset(CONTAINER_NEMESES),
}
"""The nemeses that each backend lacks."""
_LOOKING_STEPS: Final = ("emptied", "only", "weigh slots", "note parts", "audit", "find copies")
WHAT: Final = {"process": "real processes", "docker": "containers", "sim": "simulated nodes"}


def check_backend(name: str, scenario: Scenario | None = None) -> None:
    """Raises HarnessError if there is no such backend, or if it cannot inject the scenario's faults."""
    if name not in BACKENDS:
        raise HarnessError(f"--backend is {name!r}; use one of {', '.join(BACKENDS)}")
    if scenario is None or can_do(name, scenario):
        return
    beyond = _lacking(name, scenario)
    able = [other for other in BACKENDS if can_do(other, scenario)]
    remedy = f"use --backend {' or '.join(able)}" if able else "no backend can do all of this"
    faults = ", ".join(beyond)
    raise HarnessError(f"{scenario.path.name} uses {faults}, which {WHAT[name]} do not support; {remedy}")


def can_do(backend: str, scenario: Scenario) -> bool:
    """Does the backend support all that the scenario needs?"""
    return not _lacking(backend, scenario)


def _lacking(backend: str, scenario: Scenario) -> list[str]:
    faults = sorted({fault.nemesis for fault in scenario.faults} & CANNOT[backend])
    if scenario.cluster.apis == "mixed" and backend == "sim":
        faults.append("gRPC")
    if scenario.cluster.apis == "iam" and backend == "docker":
        faults.append("access keys")
    if scenario.cluster.drill == "catalog" and backend == "docker":
        faults.append("the Iceberg catalog")  # the image has no extras
    simulated = {
        "small limits": scenario.cluster.limits == "small",
        "a corrupt log": any(fault.table == "log" for fault in scenario.faults),
        "mid_step": any(fault.when == "mid_step" for fault in scenario.faults),
        "a later code": scenario.cluster.later_code != "same",
        "a drill": scenario.cluster.drill not in ("none", "catalog"),
        "a look into the nodes": any(step in scenario.cluster.changes for step in _LOOKING_STEPS),
    }
    return [*faults, *(what for what, is_used in simulated.items() if is_used and backend != "sim")]


async def execute_on(
    backend: str,
    scenario: Scenario,
    seed: int,
    run_paths: RunPaths,
    *,
    mutants: Sequence[str] = (),
    keep: bool = False,
    notify: Callable[[str], None] = lambda _: None,
) -> RunReport:
    """Carry out the run and write its directory. Raises HarnessError if that fails. `keep` keeps the nodes' disks."""
    check_backend(backend, scenario)
    if backend == "sim":
        from tracegen.systems.amberio.sim.session import simulate  # loads the server's code, which only this needs

        simulation = asyncio.create_task(
            asyncio.to_thread(simulate, scenario, seed, run_paths, mutants=mutants, notify=notify)
        )
        try:
            return await asyncio.shield(simulation)
        except asyncio.CancelledError:
            await asyncio.wait([simulation])  # threads cannot be interrupted, and this one writes to `run_paths`
            raise
    cluster = _cluster(backend, scenario, run_paths, mutants, keep, notify)
    return await execute(scenario, seed, cluster, run_paths, backend=backend, mutants=mutants, notify=notify)


def _cluster(
    backend: str,
    scenario: Scenario,
    run_paths: RunPaths,
    mutants: Sequence[str],
    keep: bool,
    notify: Callable[[str], None],
) -> Cluster:
    nemeses = {fault.nemesis for fault in scenario.faults}
    if backend == "process":
        return ProcessCluster(
            run_paths, scenario.cluster, archive=scenario.archive, nemeses=nemeses, mutants=mutants, keep=keep
        )
    from tracegen.systems.amberio.docker_cluster import (
        DockerCluster,  # needs Docker's SDK, which the other backends do not
    )

    return DockerCluster(
        run_paths,
        scenario.cluster,
        archive=scenario.archive,
        nemeses=nemeses,
        mutants=mutants,
        keep=keep,
        notify=notify,
    )
