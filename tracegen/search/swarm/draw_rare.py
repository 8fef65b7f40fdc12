"""Draws rare behaviour of clients and clusters, which reveals rare bugs. Pure.

Each option has its own random generator, so the rest of a seed's scenario is the same with and without it.
"""

import random
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from tracegen.core.fault_spec import FaultSpec
from tracegen.core.scenario import ClusterShape, Scenario, SizeRange, Workload

RESPONSE_MS: Final = 8.0
"""The approximate duration of an operation in a healthy cluster."""
LATE: Final = "put_replay_late"
LATE_SHARE: Final = 0.3
"""The share of seeds whose clients repeat a write when nodes may have forgotten it."""
REPEATS_SHARE: Final = 0.3
"""The share of seeds with repeated bodies. Half of these have all paths in one slot, where parts are shared."""
REPEATED: Final = (0.1, 0.5)
PARTS_MAX: Final = (1, 3, 5)
"""The largest number of parts in a multipart upload."""
SHORT_GRACE_SHARE: Final = 0.5
SHORT_GRACE_S: Final = (0.01, 0.04)
"""About as long as a write takes from its first part to its last replica."""
SMALL_LIMITS_SHARE: Final = 0.4
ONLY_SYNCS_SHARE: Final = 0.3
"""The share of seeds whose slow disks are slow only in syncs."""
CORRUPT_EVENTS_SHARE: Final = 0.4
"""The share of seeds in which events rot instead of registers."""
LONG_SHARE: Final = 0.9
"""The share of seeds with an archive that run long enough for evictions, and for late writes to be detected."""
LONG_S: Final = 6.0
"""How much longer these runs are: nodes check what they archived again after the longest life of a request."""
LONG_LIFETIME_S: Final = 1.0
LONG_GRACE_S: Final = 0.5
FEWER: Final = 1.4
"""By which factor these runs have fewer operations per second."""
LONG_KEYS: Final = (5, 9)
SUSPENDED_SHARE: Final = 0.5
"""The share of these runs with versions in which versioning is suspended: versions of their own are not evicted."""


def with_rare_load(seed: int, load: Workload) -> Workload:
    """The same load, perhaps with repeated bodies, uploads of several parts, or late retries."""
    rng = random.Random(f"{seed}/swarm/rare")
    parts_max = rng.choice(PARTS_MAX)
    if any(kind.startswith("multipart") for kind in load.mix):
        load = replace(load, parts_max=parts_max)
    if rng.random() < REPEATS_SHARE:
        load = replace(load, repeat_share=rng.choice(REPEATED))
    weight = round(rng.uniform(0.5, 6.0), 1)
    if load.api == "native" and rng.random() < LATE_SHARE:
        load = replace(load, mix={**load.mix, LATE: weight})
    return load


def with_rare_shape(seed: int, shape: ClusterShape, load: Workload) -> ClusterShape:
    """The same cluster, perhaps with small limits, or parts that are shared, or collected as soon as written."""
    rng = random.Random(f"{seed}/swarm/rare shape")
    if load.repeat_share and rng.random() < 0.5:
        shape = replace(shape, slots=1)
    if shape.parts_grace_s and rng.random() < SHORT_GRACE_SHARE:
        shape = replace(shape, parts_grace_s=rng.choice(SHORT_GRACE_S))
    if rng.random() < SMALL_LIMITS_SHARE:
        shape = replace(shape, limits="small")
    return shape


def with_rare_faults(seed: int, shape: ClusterShape, faults: Sequence[FaultSpec]) -> tuple[FaultSpec, ...]:
    """The same faults, but perhaps only syncs are slow, or the events of a dead node have rotted, not its registers.

    A node with corrupt events has lost its disk, so enough others must have all that it had.
    """
    rng = random.Random(f"{seed}/swarm/rare faults")
    slows = "syncs" if rng.random() < ONLY_SYNCS_SHARE else "all"
    others = max(shape.min_write_replicas, shape.factor - shape.min_write_replicas + 1)
    table = "events" if rng.random() < CORRUPT_EVENTS_SHARE and others < shape.factor else "registers"
    rare = {
        "slow_disk": lambda fault: replace(fault, slows=slows),
        "corrupt_rows": lambda fault: replace(fault, table=table),
    }
    return tuple(rare[fault.nemesis](fault) if fault.nemesis in rare else fault for fault in faults)


def with_long_archive(seed: int, scenario: Scenario) -> Scenario:
    """The same scenario. With an archive, it may become longer, with few writes per key, late ones, and full disks.

    It costs no more, as it has fewer operations, and nodes look for parts to collect as seldom as in any run.
    """
    rng = random.Random(f"{seed}/swarm/long archive")
    if not scenario.archive.is_there or rng.random() >= LONG_SHARE:
        return scenario
    load, duration_s = scenario.workload, scenario.duration_s + LONG_S
    slower = FEWER * duration_s / scenario.duration_s
    bodies = SizeRange(10.0, 66_000, 70_000)
    is_small = all(size.max_bytes < bodies.min_bytes for size in load.sizes)
    load = replace(
        load,
        keys=rng.randint(*LONG_KEYS),
        hot_keys=0,
        hot_share=0.0,
        think_ms=round((load.think_ms + RESPONSE_MS) * slower - RESPONSE_MS, 1),
        rate_per_s=round(load.rate_per_s / slower, 1),
        mix={**{kind: round(weight / 5, 2) for kind, weight in load.mix.items()}, "put": 20.0, "delete": 16.0},
        sizes=(*load.sizes, bodies) if is_small else load.sizes,
    )
    late = FaultSpec(
        "archive_late",
        at_s=0.3,
        for_s=round(duration_s - 0.4, 2),
        target="all",
        share=rng.choice((0.3, 0.6)),
        late_s=0.9 * LONG_LIFETIME_S,
    )
    if load.versioning == "enabled" and rng.random() < SUSPENDED_SHARE:
        load = replace(load, versioning="suspended")
    others = [fault for fault in scenario.faults if fault.nemesis != "archive_late"]
    shape, archive = (
        scenario.cluster,
        replace(scenario.archive, evict_above_bytes=1, request_lifetime_s=LONG_LIFETIME_S, lag_bytes_max=0),
    )
    if shape.parts_grace_s:
        shape = replace(shape, parts_grace_s=LONG_GRACE_S)
    faults = tuple(sorted((late, *others), key=lambda fault: fault.at_s))
    return replace(
        scenario, duration_s=round(duration_s, 2), cluster=shape, workload=load, faults=faults, archive=archive
    )
