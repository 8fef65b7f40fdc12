"""The optional part of `System` that connects a plug-in with scenarios, and with the search that draws them."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tracegen.core.extension import Extension
from tracegen.core.reading import TableReader
from tracegen.core.scenario import ClientLoad, Scenario
from tracegen.core.workload import Suite


class ScenarioHooks:
    """The members of `System` that say which runs there are, and what a scenario learns about the plug-in."""

    # `System` and `Launch` provide these.
    nodes: Sequence[str]
    running_at: Mapping[str, str]
    manifest: str | Path | None
    folder: Path
    source: str
    overrides: dict[str, str]

    variable_options: Mapping[str, Sequence[str]] = {}
    """The values among which `tracegen search` draws some of the `options` for each run, unless `--set` fixes them.

    List small sizes and short intervals beside the defaults, so that a short run reaches what takes hours otherwise.
    """
    search_strategy: str | None = None
    """The "module:function" that takes (system, `SearchSpace`) and returns the `Strategy` of `tracegen search`.

    By default, the search draws its runs from `workloads`, `faults`, `variable_options` and the manifest's events.
    """
    simulator: str | None = None
    """The "module:function" that runs a scenario on the backend "sim", or None if there is no simulator.

    The function takes (system, scenario, run paths, notify), calls the runner's `execute` with a simulated cluster, and
    returns the `RunReport`.
    """
    shrinker: str | None = None
    """The "module:function" with which `tracegen shrink` reduces a simulated run, or None if there is none.

    The function takes (run paths, the file for the small scenario, a budget in seconds or None, whether to run the
    result once more), prints its result, and returns the command's exit code.
    """

    @property
    def node_names(self) -> tuple[str, ...]:
        """The names of the initial nodes: the keys of `running_at` if that is set, and otherwise `nodes`."""
        return tuple(self.running_at or self.nodes)

    @property
    def manifest_path(self) -> Path | None:
        """The path of `manifest`, or None if there is none or the nodes run elsewhere, beyond the harness's sight."""
        return None if self.manifest is None or self.running_at else self.folder / self.manifest

    @property
    def scenarios(self) -> Path:
        """The directory, which need not exist, below which the plug-in's saved scenarios are found by name.

        `tracegen search` runs all of them before it draws any.
        """
        return self.folder / "scenarios"

    def builtin_mutants(self) -> Collection[str]:
        """Return the names of the deliberate bugs that come with the plug-in, which a saved run is trusted to name."""
        return ()

    # The rest may change in any release. It is for systems with scenario tables, workloads or checkers of their own.

    def read_scenario(self, reader: TableReader, scenario: Scenario) -> Scenario:
        """Read a scenario file's tables about the cluster and the load, and return the scenario with them added.

        The default reads `[clients]`, and applies `bound`. An override may return a subclass of `Scenario`.

        Args:
            reader: The top level of the file. Record errors there instead of raising them.
            scenario: The common settings, such as the name, duration and seed. Faults are read afterwards.
        """
        return self.bound(replace(scenario, clients=ClientLoad.read(reader.table("clients"))))

    def bound(self, scenario: Scenario) -> Scenario:
        """Return a copy of the scenario with this system's name or path, overridden options, nodes and manifest."""
        return replace(
            scenario,
            system=self.source,
            options=self.overrides,
            nodes=self.node_names,
            manifest_path=self.manifest_path,
        )

    def own_suite(self, scenario: Scenario) -> Suite | None:
        """Return custom workloads and checkers for a scenario, or None to use `client` and the workload's model."""
        return None

    @property
    def harness_extension(self) -> Extension:
        """The further parts with which Amberio's own plug-ins extend the harness. By default, there are none."""
        return Extension()
