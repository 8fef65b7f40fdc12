"""The short versions of scenarios, which a search runs in about three CPU-seconds each. Pure.

A run's cost is mostly that of its operations, so a short run has few. To make up for that, it concentrates them: on a
few kinds, in a few slots, and often at the same moments. It also gets some of the `VARIATIONS`.
"""

import random
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

from tracegen.amberio.scenarios.generator.base import QUIET_S, RESPONSE_MS
from tracegen.amberio.scenarios.scenario import CLUSTER_VERSION, AmberioScenario
from tracegen.core.nemesis import NODES_FOR, FaultSpec
from tracegen.faults.registry import ORIGIN_NEMESES

OPERATIONS: Final = {"native": 120, "s3": 45}
"""The number of operations that each API serves in about a CPU-second."""
HEAVY_COST: Final = 1.6
"""The factor by which an origin or large bodies make an operation more expensive."""
WRITTEN_COST: Final = 3
"""The factor by which a written scenario may have more operations than a drawn one, as it keeps all of its faults."""
LOCKSTEP_SHARE: Final = 0.6
DURATION_S: Final = 6.0
"""The time at which the load ends, unless a fault begins late. It suffices for an eviction, or for a move of slots."""
LAST_FAULT_S: Final = 1.5
"""The time for which a shortened load continues after its last fault has begun."""
SLOTS: Final = (2, 8)
KEYS_MAX: Final = 12
SHARED_KEYS_MAX: Final = 4
IDLE_GRACE_S: Final = 2.0
"""The grace period of parts in a run without any. It sets the interval of passes that would cost half of the run."""
OF_TIMING: Final = ("glitches", "rivals", "origin_slow", "origin_bandwidth")
"""The nemeses that mainly reorder the steps of a run. They do not count among its kinds of fault."""
BRIEF_GRACE_S: Final = (0.2, 0.5)


def shortened(scenario: AmberioScenario, wanted: Collection[str] = ()) -> AmberioScenario:
    """Return the short version of a scenario, as its seed draws it. A written scenario only gets a lighter load.

    Of a drawn scenario's kinds of origin fault, only one is kept. It is one of `wanted` if possible.
    """
    rng = random.Random(f"{scenario.seed}/short")
    is_heavy = scenario.origin.is_there or scenario.shared_origin or scenario.workload.has_parts
    operations = OPERATIONS[scenario.workload.api] / (HEAVY_COST if is_heavy else 1)
    if scenario.group != "swarm":
        is_short = scenario.is_scripted or operations_in(scenario) <= WRITTEN_COST * operations
        return scenario if is_short else _with_load(rng, scenario, WRITTEN_COST * operations)
    scenario = _smaller(rng, _ending_early(_with_one_origin_fault(rng, scenario, wanted)))
    for vary, share in VARIATIONS.items():
        if not scenario.shared_origin and rng.random() < share:
            scenario = vary(rng, scenario)
    return _with_load(rng, scenario, operations)


def operations_in(scenario: AmberioScenario) -> float:
    """Return about how many random operations a scenario's clients would perform on a healthy cluster."""
    load = scenario.workload
    if load.loop == "open":
        return scenario.duration_s * load.rate_per_s
    return 1000 * scenario.duration_s * load.clients_per_node * scenario.cluster.nodes / (load.think_ms + RESPONSE_MS)


def fault_kinds(scenario: AmberioScenario) -> set[str]:
    """Return the nemeses of a scenario's faults, except for those in `OF_TIMING`."""
    return {fault.nemesis for fault in scenario.faults}.difference(OF_TIMING)


def _with_one_origin_fault(rng: random.Random, scenario: AmberioScenario, wanted: Collection[str]) -> AmberioScenario:
    kinds = sorted(fault_kinds(scenario).intersection(ORIGIN_NEMESES))
    surplus = sorted(kinds, key=lambda kind: (kind not in wanted, rng.random()))[1:]
    return replace(scenario, faults=tuple(fault for fault in scenario.faults if fault.nemesis not in surplus))


def _ending_early(scenario: AmberioScenario) -> AmberioScenario:
    end_s = round(max([DURATION_S, *(fault.at_s + LAST_FAULT_S for fault in scenario.faults)]), 2)
    if end_s >= scenario.duration_s:
        return scenario
    faults = (replace(each, for_s=min(each.for_s, round(end_s - QUIET_S - each.at_s, 2))) for each in scenario.faults)
    return replace(scenario, duration_s=end_s, faults=tuple(faults))


def _smaller(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Reduce the work that does not depend on the load: the final checks of each key, and the scans of each slot."""
    shape, load, origin = scenario.cluster, scenario.workload, scenario.origin
    keys = min(load.keys, SHARED_KEYS_MAX if scenario.shared_origin else KEYS_MAX)
    if shape.parts_grace_s and (scenario.shared_origin or not scenario.workload.has_parts):
        shape = replace(shape, parts_grace_s=IDLE_GRACE_S)
    return replace(
        scenario,
        cluster=replace(shape, slots=shape.slots or rng.choice(SLOTS)),
        workload=replace(load, keys=keys),
        origin=replace(origin, holds=min(origin.holds, keys - 1)),
    )


def _with_load(rng: random.Random, scenario: AmberioScenario, operations_max: float) -> AmberioScenario:
    """Return the scenario with its clients slowed down to a total of about `operations_max`, often in lockstep."""
    load = scenario.workload
    clients = load.clients_per_node * scenario.cluster.nodes
    rate_per_s = min(operations_in(scenario), operations_max) / scenario.duration_s
    loop = "lockstep" if rng.random() < LOCKSTEP_SHARE else load.loop
    if loop == "open":
        return replace(scenario, workload=replace(load, rate_per_s=round(rate_per_s, 1)))
    return replace(scenario, workload=replace(load, loop=loop, think_ms=round(1000 * clients / rate_per_s, 1)))


# -- variations, each of which leaves a scenario unchanged if it does not apply


def _favouring(scenario: AmberioScenario, *kinds: str) -> AmberioScenario:
    """Return the scenario with each of these kinds of operation as frequent as the most frequent one."""
    mix = scenario.workload.mix
    return replace(
        scenario, workload=replace(scenario.workload, mix={**mix, **dict.fromkeys(kinds, max(mix.values()))})
    )


def _with_few_kinds(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    load = scenario.workload
    kinds = rng.sample(list(load.mix), min(3, len(load.mix)))
    mix = {kind: weight for kind, weight in load.mix.items() if kind in ("put", "get", "delete")}
    return _favouring(replace(scenario, workload=replace(load, mix=mix)), *kinds)


def _with_lists(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Make clients list several pages of keys that come and go, so that the replicas' pages differ."""
    load = replace(scenario.workload, keys=max(scenario.workload.keys, KEYS_MAX // 2), hot_share=0.0)
    return _favouring(replace(scenario, workload=load), "put", "delete", "list")


def _with_brief_tombstones(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Have tombstones collected during the load. Clients then repeat no write, because its record may be gone."""
    mix = {kind: weight for kind, weight in scenario.workload.mix.items() if not kind.startswith("put_replay")}
    load = replace(scenario.workload, keys=KEYS_MAX, retries=0, mix=mix)
    shape = replace(scenario.cluster, tombstone_grace_s=rng.choice(BRIEF_GRACE_S))
    return _favouring(replace(scenario, cluster=shape, workload=load), "delete")


def _with_ranges(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    return _favouring(scenario, "get_range") if scenario.workload.has_parts else scenario


def _with_changing_settings(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    load = replace(scenario.workload, settings_every_s=round(scenario.duration_s / rng.randint(10, 20), 2))
    return replace(scenario, workload=load) if load.api == "s3" else scenario


def _with_shared_racks(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    shape = scenario.cluster
    if shape.nodes < 3 or (shape.code, shape.later_code) != ("none", "same"):
        return scenario
    return replace(scenario, cluster=replace(shape, racks=rng.randrange(2, shape.nodes)))


def _with_files_engine(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    if any(fault.table != "registers" for fault in scenario.faults):  # the other tables are those of SQLite
        return scenario
    return replace(scenario, cluster=replace(scenario.cluster, engine="files"))


def _with_an_upgrade(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Begin with this release's cluster version, and finalize the upgrade to the next one during the load."""
    if "disk_restored" in fault_kinds(scenario):  # which tolerates no other fault
        return scenario
    at_s = round(rng.uniform(QUIET_S, scenario.duration_s - 2 * QUIET_S), 2)
    for_s, target = round(scenario.duration_s - QUIET_S - at_s, 2), rng.choice(scenario.cluster.founders)
    faults = (*scenario.faults, FaultSpec("finalize", at_s, for_s, target=target))
    return replace(scenario, cluster=replace(scenario.cluster, version=CLUSTER_VERSION), faults=faults)


def _with_bridges(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    if scenario.cluster.nodes < NODES_FOR["bridge"]:
        return scenario
    faults = (replace(each, shape="bridge") if each.nemesis == "partition" else each for each in scenario.faults)
    return replace(scenario, faults=tuple(faults))


def _with_detector_audit(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    shape = scenario.cluster
    if shape.nodes < 3 or shape.parts_grace_s or scenario.origin.is_there:  # their jobs make the audit's minute costly
        return scenario
    return replace(scenario, cluster=replace(shape, feature="failure_detector"))


VARIATIONS: Final[Mapping[Callable[[random.Random, AmberioScenario], AmberioScenario], float]] = {
    _with_few_kinds: 0.6,
    _with_lists: 0.35,
    _with_brief_tombstones: 0.3,
    _with_ranges: 0.5,
    _with_changing_settings: 0.4,
    _with_shared_racks: 0.3,
    _with_files_engine: 0.12,
    _with_an_upgrade: 0.15,
    _with_bridges: 0.25,
    _with_detector_audit: 0.1,
}
"""The probability of each variation of a drawn scenario. Scenarios with a shared origin get none."""
