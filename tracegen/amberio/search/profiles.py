"""The profiles of a search, each of which stands for many similar short runs, and the undirected choice among them."""

import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Final, NamedTuple

from tracegen.amberio.scenarios.generator.short import fault_kinds, shortened
from tracegen.amberio.scenarios.scenario import AmberioScenario, find
from tracegen.amberio.search.mutants import written_scenarios
from tracegen.amberio.sequences.narrow import FAULT_KINDS_MAX, compatible
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.model import generator_of, nodes_of
from tracegen.amberio.targets.table import TARGETS, find_target

NARROW_TARGETS: Final = ("narrow", "narrow-cluster")
WRITTEN: Final = "cluster"
"""The target under which a search runs the written scenarios. Its own seeds would only repeat other targets."""
FREQUENCIES: Final[Mapping[str, float]] = {
    **{"narrow": 420, "narrow-cluster": 55, "incidents": 15, "store": 20},
    **{"cluster:faults": 11, "cluster:damage": 7, "cluster:rolling": 6, "cluster:brief-membership": 6, WRITTEN: 5},
    **{"cluster:erasure": 5, "cluster:cache": 4, "cluster:disks": 3, "cluster:glitches": 3, "cluster:lookups": 2},
    **{"cluster:uplink": 3, "cluster:cache-uplink": 2, "cluster:s3-errors": 3, "volumes": 1, "log-tier": 1},
}
"""The approximate number of runs of each target in 1,000 CPU-seconds of an undirected search.

`narrow` then takes about 55 % of the time, and `narrow-cluster` 20 %.
"""
OTHER_FREQUENCY: Final = 0.1
"""The frequency of each other target. Most of them have runs so long that a few would use up a short search."""
CANDIDATES: Final = 50
"""The most scenarios that are drawn for a run of a cluster, of which the one that fits best is run."""
NODES_MAX: Final = 4
WIDE_NODES_MAX: Final = 7
WIDE_EVERY: Final = 8
"""One run of a cluster in this many may have up to `WIDE_NODES_MAX` nodes, and any number of kinds of fault."""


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
            name = random.Random(seed).choice([name for name in self.traits if name in scripts] or scripts)
            return Case(
                seed, self.target, shortened(replace(find(name), seed=seed)) if self.target == WRITTEN else name
            )
        if not find_target(self.target).generator:
            return case
        scenario = min(self._candidates(seed), key=lambda each: self._misfit(each, seed))
        return Case(scenario.seed, self.target, scenario)

    def _candidates(self, seed: int) -> Iterator[AmberioScenario]:
        """Yield short scenarios of the target, up to the first that fits in every respect."""
        for each in range(seed * CANDIDATES, (seed + 1) * CANDIDATES):
            drawn = find_target(self.target).drawn_scenario(each)
            assert drawn is not None
            yield (scenario := shortened(drawn, self.traits))
            if not any(self._misfit(scenario, seed)):
                return

    def _misfit(self, scenario: AmberioScenario, seed: int) -> list[bool]:
        """Return whether a scenario misses each requirement on the run of a seed, the most important one first."""
        kinds, traits = len(fault_kinds(scenario)), set(_traits_of_scenario(scenario))
        is_wide = seed % WIDE_EVERY == 0 and not scenario.shared_origin  # every node of a cache works on each write
        return [
            *(trait not in traits for trait in self.traits),
            scenario.cluster.nodes > (WIDE_NODES_MAX if is_wide else NODES_MAX),
            not scenario.faults or (kinds > FAULT_KINDS_MAX and not is_wide),
        ]


def undirected(first_seed: int, targets: Sequence[str]) -> Iterator[Profile]:
    """Yield profiles of the targets without end. All scripts of a target take turns.

    A search of all targets follows `FREQUENCIES`. Targets that the user has selected run equally often.
    """
    rng, scripts = random.Random(f"{first_seed}/targets"), dict[str, list[str]]()
    weights = [FREQUENCIES.get(name, OTHER_FREQUENCY) for name in targets] if {*targets} == {*TARGETS} else None
    while True:
        (target,) = rng.choices(targets, weights)
        left = scripts[target] = scripts.get(target) or rng.sample(scripts_of(target), len(scripts_of(target)))
        yield Profile(target, (left.pop(),) if left else ())


def traits_of(case: Case) -> tuple[str, ...]:
    """Return all traits of a case, including those that its seed draws."""
    target = find_target(case.target)
    if target.module == "model":
        return generator_of(case).traits
    scenario = case.scenario or target.drawn_scenario(case.seed)
    if isinstance(scenario, str):
        return (scenario,)
    if scenario and case.target == WRITTEN:
        return (scenario.name,)
    return tuple(dict.fromkeys(_traits_of_scenario(scenario))) if scenario else ()


@cache
def scripts_of(target: str) -> Sequence[str]:
    """Return the list of a target's scripts, which is empty if it has none."""
    return sorted(written_scenarios() if target == WRITTEN else find_target(target).scenarios())


def _traits_of_scenario(scenario: AmberioScenario) -> Iterator[str]:
    cluster, load, origin = scenario.cluster, scenario.workload, scenario.origin
    yield from (*(fault.nemesis for fault in scenario.faults), *load.mix)
    settings = {
        "api": load.api,
        "versioning": load.versioning,
        "parts": load.has_parts,
        "limits": cluster.limits,
        "code": cluster.code,
        "disks": cluster.disks_per_node,
        "heals": bool(cluster.heal_every_s),
        "collects_parts": bool(cluster.parts_grace_s),
        "tombstone_grace_s": cluster.tombstone_grace_s,
        "engine": cluster.engine,
        "shares_racks": bool(cluster.racks),
        "has_guests": cluster.nodes > cluster.factor,
        "converts": cluster.later_code != "same",
        "audit": cluster.feature,
        "changes_settings": bool(load.settings_every_s),
        "scope": origin.scope,
        "flaw": scenario.shared_origin and scenario.shared_origin.flaw,
        "origin": origin.is_there and origin.mode,
        "events": scenario.shared_origin and scenario.shared_origin.sends_events,
        "pins": scenario.shared_origin and scenario.shared_origin.pins,
    }
    yield from (f"{name}={value}" for name, value in settings.items())
    yield from (f"table={fault.table}" for fault in scenario.faults if fault.nemesis == "corrupt_rows")
    yield from (f"change={step.split()[0]}" for step in cluster.changes.split(";") if step)
