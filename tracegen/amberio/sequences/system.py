"""Amberio with a generated sequence as its load: `tracegen run --system amberio_model`."""

import random
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Self

import msgspec

from checker.support.progress import Notify
from checker.verdict import Verdict
from impl.config.yaml_reader import BadYaml, read_yaml
from tracegen.amberio.cluster.checking import check_site_claims
from tracegen.amberio.cluster.deployment import simulated_cloud
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.node_config import merged
from tracegen.amberio.cluster.origin.s3 import ProxiedOrigin
from tracegen.amberio.cluster.sim.environment import EPOCH_MS
from tracegen.amberio.cluster.sim.simulation import Simulation, simulation
from tracegen.amberio.model.steps import Step
from tracegen.amberio.mutants.process import call_with, mutants_here
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import STEPS, Generator
from tracegen.amberio.sequences.workload import SequenceWorkload
from tracegen.amberio.system import Amberio
from tracegen.core.cluster import ExistingObject, PluginCluster
from tracegen.core.errors import HarnessError
from tracegen.core.history import RunClock
from tracegen.core.nemesis import Capability
from tracegen.core.reading import TableReader
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import DURATION_S_MAX, Scenario
from tracegen.core.system import Node
from tracegen.core.workload import RunContext, Suite
from tracegen.runner.checking import verify
from tracegen.runner.report import RunReport, read_report
from tracegen.runner.run import execute

NAME: Final = "amberio_model"
DRAWN: Final = "drawn"
_SIMULATED: Final = (
    "web_identity",
    "directory_archive",
    "log_follower",
    "origins",
    "exclusive_origins",
    "origin_outages",
    "origin_cycles",
    "resizing",
    "returning_site",
    "disk_changes",
    "triggers",
    "rivals",
    "sudden_loss",
)
"""The features that only the simulator supports.

There is no real OpenID Connect issuer, and a real directory has the nodes' time instead of its own. Only the simulator
tells clients where the log ends, has an origin that the model predicts, swaps disks or sites, and acts at trace events.
"""
_LACKING: Final = {"process": _SIMULATED, "docker": (*_SIMULATED, "tables", "sharing", "select")}
"""The features that each backend with real nodes runs without. The container image lacks the large extras."""


@dataclass(frozen=True)
class SequenceScenario(Scenario):
    """The scenario of a generated sequence. It lists no faults, because faults are steps of the sequence."""

    setup_of: Callable[[int], Setup] = Setup

    def workload_needs(self) -> Mapping[str, Capability] | None:
        clocks = {"days that pass": Capability.CLOCK} if self.setup_of(self.seed).sets_clocks else {}
        return {"delays": Capability.PROXIES, **clocks}

    def tables(self) -> dict[str, object]:
        return {}


class SequenceSystem(Amberio):
    """The plug-in `amberio_model`, which runs a generated sequence and checks it against the reference model.

    The option `steps` is the sequence's length. `features` lists names from `sequences/features.py`, separated by
    commas; by default, the seed selects them. `config` is YAML that is added to the configuration of real nodes.
    """

    options: Mapping[str, str] = {**Amberio.options, "steps": str(STEPS), "features": DRAWN, "config": "{}"}
    sizes = ("1", "3", "4", "5")
    simulator = f"{__name__}:simulate_system"

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        if not self.options["steps"].isdecimal() or not int(self.options["steps"]):
            raise HarnessError(f"steps is {self.options['steps']!r}; use a number above 0")
        try:
            self._config = msgspec.convert(read_yaml(self.options["config"]), dict[str, object])
        except (BadYaml, msgspec.ValidationError) as error:
            raise HarnessError(f"config is {self.options['config']!r}; use a YAML mapping: {error}") from None

    @classmethod
    def of(cls, setup: Setup) -> Self:
        """Return the plug-in for a setup's nodes and features, with the mutants (planted bugs) of this process."""
        options = {"nodes": str(setup.nodes), "features": ",".join(setup.features), "mutant": "\n".join(mutants_here())}
        return cls(NAME, Path(), options)

    def setup(self, seed: int) -> Setup:
        """Return the setup for a seed, with the features in the plug-in's options, or else with random features."""
        nodes, features = int(self.options["nodes"]), self.options["features"]
        return Setup.draw(seed, nodes) if features == DRAWN else Setup.named(seed, nodes, features)

    def read_scenario(self, reader: TableReader, scenario: Scenario) -> Scenario:
        return self.bound(scenario)

    def bound(self, scenario: Scenario) -> Scenario:
        description = "Generated requests, operator actions and faults, checked against the reference model."
        return super().bound(SequenceScenario(NAME, description, seed=scenario.seed, setup_of=self.setup))

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        drawn = self.setup(scenario.seed)
        if lacking := [each for each in drawn.features if each in _LACKING[backend]]:
            notify(f"without {', '.join(lacking)}, which this backend lacks")
        self._setup = replace(drawn, features=tuple(each for each in drawn.features if each not in lacking)).permitted()
        self._shape, self._origin, self.nodes = self._setup.shape, self._setup.origin, self._setup.shape.node_ids
        super().configure(scenario, backend, run_paths, notify)

    def own_suite(self, scenario: Scenario) -> Suite:
        def workloads(context: RunContext) -> list[SequenceWorkload]:
            deployment = self._deploy(context, self._setup.sections)
            return [
                SequenceWorkload(self._setup, deployment, context, Generator(self._setup, int(self.options["steps"])))
            ]

        return Suite(workloads, [_verify])

    @asynccontextmanager
    async def running_origin(
        self, cluster: PluginCluster, existing: Sequence[ExistingObject]
    ) -> AsyncIterator[ProxiedOrigin | None]:
        assert self._deployment is not None
        host = self._deployment.cluster.gateway
        log = self._deployment.log.running(host) if "log_tier" in self._setup.features else nullcontext()
        async with log, self._deployment.targets.serving(host), super().running_origin(cluster, existing) as origin:
            yield origin

    def config_of(self, node: Node) -> dict[str, object]:
        return merged(super().config_of(node), self._config)

    def simulate(
        self, setup: Setup, steps: Sequence[Step] | Generator, run_paths: RunPaths
    ) -> tuple[SequenceWorkload, list[str]]:
        """Run steps in the simulator, in this process, and return the finished workload and the problems found."""
        made: list[SequenceWorkload] = []
        problems: list[str] = []

        def workloads(context: RunContext) -> list[SequenceWorkload]:
            made.append(SequenceWorkload(setup, deployment, context, steps))
            return made

        async def main() -> None:
            scenario, clock = self.bound(Scenario(NAME, "", seed=setup.seed)), RunClock(sim.loop.time, EPOCH_MS)
            report = await execute(self, scenario, deployment.cluster, workloads, run_paths, backend="sim", clock=clock)
            problems.extend(report.problems)

        run_paths.make()
        with simulation(setup.seed, DURATION_S_MAX) as sim:
            deployment = simulated_deployment(setup, sim, run_paths)
            errors = sim.errors_of(main())
        deployment.cluster.sim_bucket.responses.write(run_paths.root)
        return made[0], problems or errors


def simulated_deployment(setup: Setup, sim: Simulation, run_paths: RunPaths) -> SimDeployment:
    """Return the simulated machines of a setup, with a simulated S3 store if buckets get origins of their own."""
    cloud = None
    if {"origins", "exclusive_origins", "origin_cycles"} & {*setup.features}:
        # first, as the last cluster times the loop's work
        machine = simulated_deployment(Setup(setup.seed), sim, RunPaths(run_paths.root / "cloud"))
        machine.configure(simulated_cloud.NODE, merged(simulated_cloud.SECTIONS, {"trace": {"enabled": False}}))
        cloud = simulated_cloud.SimCloud(machine.cluster, "native_versions" in setup.features)
    sections = merged({"trace": {"enabled": setup.is_traced}}, setup.sections)
    deployment = SimDeployment(sim, run_paths, setup.shape, setup.origin, sections=sections)
    if cloud:
        deployment.cloud, deployment.cluster.has_origin_faults = cloud, "origin_faults" in setup.features
        cloud.has_short_pages = "long_lists" in setup.features
        cloud.connect(deployment.cluster, random.Random(f"{setup.seed}/cloud"))
    return deployment


def simulate_system(
    system: SequenceSystem, scenario: Scenario, run_paths: RunPaths, notify: Notify | None
) -> RunReport:
    """Simulate the sequence of the scenario's seed, and return the run's report (`System.simulator`).

    Raises:
        HarnessError: The setup writes no traces, the option `config` is set, or the run left no report.
    """
    if not system.setup(scenario.seed).is_traced:
        raise HarnessError("a single node with these features writes no trace; use `tracegen sim --target model`")
    if system.options["config"] != SequenceSystem.options["config"]:
        raise HarnessError("config is for real nodes; leave it out, or use --backend process")
    if system.mutants != mutants_here():
        call_with(system.mutants, simulate_system, system, scenario, run_paths, None)
    else:
        setup = system.setup(scenario.seed)
        _, problems = system.simulate(setup, Generator(setup, int(system.options["steps"])), run_paths)
        if not run_paths.run.exists():
            raise HarnessError("\n".join(problems))
    return read_report(run_paths)


async def _verify(run_paths: RunPaths) -> Verdict:
    return (await verify(run_paths)).extended(*check_site_claims(run_paths.root))
