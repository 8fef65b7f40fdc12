"""The table of the simulator's targets.

To add a target, write a module with `simulate(case, run_paths)`, and add a row to `TARGETS`. The module may also have
`SCENARIOS`, if it runs fixed scripts that a seed only varies. To add a way of drawing whole clusters, add a row to
`PROFILES`.

The modules are imported on first use. They import the server, which a process must not do before its mutants are
installed.
"""

import importlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from types import ModuleType
from typing import Final

from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.generator import base, extensions
from tracegen.amberio.scenarios.generator.triggers import with_triggers
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths


@dataclass(frozen=True)
class SimTarget:
    """A system that `tracegen sim` can test: a whole cluster or one subsystem.

    Attributes:
        summary: The one-line description that users see in the list of targets.
        module: The module with the target's function `simulate`, relative to this package.
        seeds: The number of seeds that are run by default.
        generator: The function that draws a cluster scenario from a seed, if the target runs such scenarios.
    """

    summary: str
    module: str = "cluster"
    seeds: int = 200
    generator: Callable[[int], AmberioScenario] | None = None

    def simulate(self, case: Case, run_paths: RunPaths) -> RunResult:
        """Run a case of this target in the current process, and return its checked result.

        Raises:
            HarnessError: This machine cannot run the case, for example because FUSE is missing.
        """
        if self.generator and not case.scenario:
            case = replace(case, scenario=self.drawn_scenario(case.seed) or "")
        result: RunResult = self._imported().simulate(case, run_paths)
        return result

    def scenarios(self) -> Mapping[str, TargetScenario]:
        """Return the target's fixed scenarios by name, or an empty mapping if it has none."""
        return {} if self.generator else getattr(self._imported(), "SCENARIOS", {})

    def drawn_scenario(self, seed: int) -> AmberioScenario | None:
        """Return the cluster and the faults that a seed draws, or None if the target has no such scenario."""
        if self.generator:
            return with_triggers(seed, self.generator(seed))
        draw = getattr(self._imported(), "drawn_scenario", None)
        return draw(seed) if draw else None

    def shrunk_test(self, case: Case) -> str:
        """Return the source of a short test that fails like this case, or "" if the target cannot make one."""
        return str(getattr(self._imported(), "shrunk_test", lambda _: "")(case))

    def _imported(self) -> ModuleType:
        return importlib.import_module(f"{__package__}.{self.module}")


DEFAULT_PROFILE: Final = "mixed"
PROFILES: Final[Mapping[str, SimTarget]] = {
    DEFAULT_PROFILE: SimTarget("faults, corners and hangs in rotation", generator=extensions.rotation),
    "faults": SimTarget("1 to 7 nodes with a random load and random faults", generator=base.draw),
    "corners": SimTarget("written scenarios in which settings and faults coincide", generator=extensions.corner),
    "hangs": SimTarget("a node hangs, and clients of the others must not notice", generator=extensions.hanging),
    "membership": SimTarget("faults and changes of membership, on up to 16 nodes", generator=extensions.membership),
    "brief-membership": SimTarget("the same in short runs of at most four nodes", generator=extensions.brief),
    "erasure": SimTarget("faults with erasure codes, and their conversion", generator=extensions.erasure),
    "glitches": SimTarget("faults, and late or failed calls at rare places", generator=extensions.glitches),
    "rolling": SimTarget("nodes fail in turn, with no time to catch up", generator=extensions.rolling_outages),
    "damage": SimTarget("a node loses or corrupts data, and must repair it", generator=extensions.damage),
    "disks": SimTarget("faults of one node that has an erasure code over its disks", generator=extensions.coded_disks),
    "lookups": SimTarget("faults, while registers are evicted and looked up again", generator=extensions.lookups),
    "uplink": SimTarget("faults, and a backlog to ship over a slow, shared link", generator=extensions.slow_link),
    "s3-errors": SimTarget("faults, and an origin's 409, 500 or error in a 200", generator=extensions.s3_errors),
    "cache": SimTarget("two shared buckets and a foreign writer, under faults", generator=extensions.shared_buckets),
    "cache-uplink": SimTarget("the same, with transfers on a slow, shared link", generator=extensions.shared_slow_link),
}
"""The profiles of the target `cluster`. They differ only in how a seed draws the scenario."""


def with_profile(profile: str) -> str:
    """Return the name of the target `cluster` with a profile: "cluster:erasure", or "cluster" for the default.

    Raises:
        HarnessError: There is no such profile.
    """
    if profile not in PROFILES:
        raise HarnessError(f"no profile is called {profile!r}; there are: {', '.join(PROFILES)}")
    return "cluster" if profile == DEFAULT_PROFILE else f"cluster:{profile}"


TARGETS: Final[Mapping[str, SimTarget]] = {
    **{with_profile(name): profile for name, profile in PROFILES.items()},
    "model": SimTarget("all APIs and operator actions on one node, against the reference model", "model", 100),
    "model-cluster": SimTarget("the same on a cluster, with faults and traces", "model", 30),
    "narrow": SimTarget("a short sequence on one node, with a few features and operations", "model", 200),
    "narrow-cluster": SimTarget("the same on a cluster, with one or two kinds of fault", "model", 50),
    "incidents": SimTarget("data lost for good, and the manual's way to recover", "incidents.run"),
    "volumes": SimTarget("a block volume on a cluster under faults", "subsystems.volumes", 100),
    "log-tier": SimTarget("the log-authoritative tier under faults and crashes", "subsystems.log_tier.run", 50),
    "store": SimTarget("the store of one node against a model", "subsystems.store.run", 50),
    "crash": SimTarget("real storage code on all that a crash may leave (FUSE)", "subsystems.crash.run"),
    "bit-rot": SimTarget("damaged pages of a large database, and of an origin", "subsystems.bit_rot", 3),
    "behaviours": SimTarget("the code follows behaviours that TLC generates from a spec", "behaviours.run"),
}
"""The targets by name, with one entry for each profile of `cluster`."""


def find_target(name: str) -> SimTarget:
    """Return the simulator target with the given name. Raises HarnessError if there is none."""
    if name in PROFILES:
        raise HarnessError(f"{name!r} is a profile of the target cluster; use the target {with_profile(name)}")
    if name not in TARGETS:
        raise HarnessError(f"no target is called {name!r}; there are: {', '.join(TARGETS)}")
    return TARGETS[name]


def cases_of(name: str, chosen: Sequence[str] = (), seeds: Sequence[int] = ()) -> list[Case]:
    """Return the cases to run for the named target, one for each combination of a scenario and a seed.

    Args:
        chosen: The scenarios to run. If it is empty, all fixed scenarios run, or the seeds generate the scenarios.
        seeds: The seeds to run. If it is empty, each scenario gets its default seeds.

    Raises:
        HarnessError: The target or a chosen scenario does not exist.
    """
    target = find_target(name)
    if target.generator:
        defaults: dict[str, Sequence[int]] = {each: [scenarios.find(each).seed] for each in chosen}
    elif target.module == "model":  # a scenario is a list of features
        defaults = dict.fromkeys(chosen, range(1, target.seeds + 1))
    else:
        known = target.scenarios()
        if unknown := [each for each in chosen if each not in known]:
            raise HarnessError(f"{name} has no scenario {unknown[0]!r}; it has: {', '.join(known) or 'none'}")
        defaults = {each: known[each].seeds for each in chosen or known}
    defaults = defaults or {"": range(1, target.seeds + 1)}
    return [Case(seed, name, scenario) for scenario, own in defaults.items() for seed in seeds or own]
