"""The profiles of a search, each of which stands for many similar short runs, and the undirected choice among them."""

import random
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Final, NamedTuple

from tracegen.amberio.model.state import INLINE_BYTES_MAX
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.mutants import written_scenarios
from tracegen.amberio.sequences.narrow import FAULT_KINDS_MAX, compatible
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.model import generator_of, nodes_of
from tracegen.amberio.targets.table import find_target

NARROW_TARGETS: Final = ("narrow", "narrow-cluster")
FREQUENCIES: Final[Mapping[str, float]] = {
    **{"narrow": 600, "narrow-cluster": 70, "incidents": 50, "store": 15, "model": 2, "model-cluster": 0.5},
    **{"cluster": 20, "cluster:faults": 40, "cluster:cache": 30, "cluster:brief-membership": 10},
    **dict.fromkeys(("cluster:erasure", "cluster:glitches", "cluster:lookups", "cluster:rolling"), 6),
}
"""The relative number of runs of each target in an undirected search. Any other target has 1."""
CANDIDATES: Final = 50
"""The number of scenarios that are drawn for each run of a cluster, of which the one that fits best is run."""
NODES_MAX: Final = 4
WIDE_EVERY: Final = 8
"""One run of a cluster in this many may have any number of nodes and of kinds of fault."""


class Profile(NamedTuple):
    """A target of the simulator, and the traits that its runs should have. The seed of a run decides the rest.

    The traits of a narrow sequence are features and operations. Those of a cluster under load are kinds of fault, kinds
    of operation and settings. The only trait of a script is its name.
    """

    target: str
    traits: tuple[str, ...] = ()

    def case(self, seed: int) -> Case:
        """Return a run of this profile. Traits that do not exist, or conflict with earlier ones, are ignored."""
        case = Case(seed, self.target, may_skip_tlc=True)
        if self.target in NARROW_TARGETS:
            return Case(seed, self.target, ",".join(compatible(self.traits, nodes_of(case))), may_skip_tlc=True)
        if scripts := scripts_of(self.target):
            named = [name for name in self.traits if name in scripts]
            return Case(seed, self.target, random.Random(seed).choice(named or scripts))
        if not find_target(self.target).generator:
            return case
        seeds = range(seed * CANDIDATES, (seed + 1) * CANDIDATES)
        return Case(min(seeds, key=lambda each: self._misfit(each, seed % WIDE_EVERY == 0)), self.target)

    def _misfit(self, seed: int, may_be_wide: bool) -> tuple[list[bool], int]:
        scenario = find_target(self.target).drawn_scenario(seed)
        assert scenario is not None
        kinds, traits = len({fault.nemesis for fault in scenario.faults}), set(_traits_of_scenario(scenario))
        excess = max(kinds - FAULT_KINDS_MAX, 1 - kinds, 0) + (scenario.cluster.nodes > NODES_MAX)
        return [trait not in traits for trait in self.traits], 0 if may_be_wide else excess


def undirected(first_seed: int, targets: Sequence[str]) -> Iterator[Profile]:
    """Yield profiles of the targets without end, by their `FREQUENCIES`. All scripts of a target take turns."""
    rng = random.Random(f"{first_seed}/targets")
    weights, scripts = [FREQUENCIES.get(name, 1) for name in targets], dict[str, list[str]]()
    while True:
        (target,) = rng.choices(targets, weights)
        left = scripts[target] = scripts.get(target) or rng.sample(scripts_of(target), len(scripts_of(target)))
        yield Profile(target, (left.pop(),) if left else ())


def traits_of(case: Case) -> tuple[str, ...]:
    """Return all traits of a case, including those that its seed draws."""
    target = find_target(case.target)
    if target.module == "model":
        return generator_of(case).traits
    if isinstance(case.scenario, str) and case.scenario:
        return (case.scenario,)
    scenario = target.drawn_scenario(case.seed)
    return tuple(dict.fromkeys(_traits_of_scenario(scenario))) if scenario else ()


@cache
def scripts_of(target: str) -> Sequence[str]:
    """Return the names of a target's scripts. `cluster` has the written scenarios, as its seeds only repeat others."""
    return sorted(written_scenarios() if target == "cluster" else find_target(target).scenarios())


def _traits_of_scenario(scenario: AmberioScenario) -> Iterator[str]:
    cluster, load, origin = scenario.cluster, scenario.workload, scenario.origin
    yield from (*(fault.nemesis for fault in scenario.faults), *load.mix)
    settings = {
        "api": load.api,
        "versioning": load.versioning,
        "parts": any(size.max_bytes > INLINE_BYTES_MAX for size in load.sizes),
        "limits": cluster.limits,
        "code": cluster.code,
        "disks": cluster.disks_per_node,
        "heals": bool(cluster.heal_every_s),
        "collects_parts": bool(cluster.parts_grace_s),
        "collects_tombstones": bool(cluster.tombstone_grace_s),
        "origin": origin.is_there and origin.mode,
        "events": scenario.shared_origin and scenario.shared_origin.sends_events,
    }
    yield from (f"{name}={value}" for name, value in settings.items())
    yield from (f"change={step.split()[0]}" for step in cluster.changes.split(";") if step)
