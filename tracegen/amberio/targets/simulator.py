"""Runs a scenario on a simulated cluster: the plug-in's backend `sim`.

The same scenario, seed and mutants give the same traces and history, byte for byte.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from checker.support.progress import Notify
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.procedures.audited_script import AuditedScript
from tracegen.amberio.cluster.sim.environment import EPOCH_MS
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.cluster.sim.small_limits import FEW_KEYS, draw_advanced
from tracegen.amberio.load.suite import workloads_of
from tracegen.amberio.mutants.process import call_with, mutants_here
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.system import Amberio
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.runner.report import RunReport
from tracegen.runner.run import execute

NAME: Final = "sim"
TIMEOUT_S: Final = 300.0
"""The virtual seconds that a run may take beyond its load; a task that still waits then will wait forever."""
SLOW_LINK_S: Final = 24 * 3600.0
"""The additional time for the transfers on a link that stays slow, which `origin_audit.allowed_s` bounds."""


def simulate(
    scenario: AmberioScenario,
    seed: int,
    run_paths: RunPaths,
    *,
    mutants: Sequence[str] = (),
    notify: Callable[[str], None] = lambda _: None,
    must_live: bool = True,
) -> RunReport:
    """Run a scenario on a simulated cluster, write the run's directory, and return its report without checking it.

    Uncaught exceptions in a node's code are listed among the report's problems.

    Args:
        scenario: The scenario to run.
        seed: The seed, which replaces the scenario's own.
        run_paths: The directory to write.
        mutants: The deliberate bugs to apply. If they differ from this process's, the run uses a worker process.
        notify: Receives progress messages.
        must_live: Whether to require that, after all faults are healed, pending requests are answered and new writes
            succeed in time.

    Raises:
        HarnessError: The run could not be executed.
    """
    if tuple(mutants) != mutants_here():
        report: RunReport = call_with(
            mutants, partial(simulate, mutants=mutants, must_live=must_live), scenario, seed, run_paths
        )
        return report
    is_small, has_few_keys = scenario.cluster.limits == "small", len(scenario.keys) <= FEW_KEYS
    advanced = draw_advanced(seed, is_small=is_small, has_few_keys=has_few_keys)
    link_s = SLOW_LINK_S if any(fault.until == "recovered" for fault in scenario.faults) else 0.0
    with simulation(seed, scenario.duration_s + link_s + TIMEOUT_S) as sim:
        deployment = SimDeployment(
            sim,
            run_paths,
            scenario.cluster,
            scenario.origin,
            shared_origin=scenario.shared_origin,
            advanced=advanced,
            is_guarded=False,
        )
        cluster, script = deployment.cluster, AuditedScript(deployment, seed)
        system, scenario = Amberio.with_mutants(mutants), replace(scenario, seed=seed)
        workloads = partial(
            workloads_of, scenario, mutants, deployment, script=script, inspected=cluster if must_live else None
        )
        clock = RunClock(sim.loop.time, EPOCH_MS)
        return sim.run(
            execute(system, scenario, cluster, workloads, run_paths, backend=NAME, notify=notify, clock=clock)
        )


def simulate_system(system: Amberio, scenario: Scenario, run_paths: RunPaths, notify: Notify) -> RunReport:
    """Simulate a scenario with its own seed and the plug-in's mutants, and return the run's report.

    This function is the plug-in's `System.simulator`.

    Raises:
        HarnessError: The scenario uses the generic black-box clients, which need real nodes, or cannot be executed.
    """
    if not isinstance(scenario, AmberioScenario):
        raise HarnessError("the black-box clients need real nodes; name a scenario, or use another --backend")
    return simulate(scenario, scenario.seed, run_paths, mutants=system.mutants, notify=notify)
