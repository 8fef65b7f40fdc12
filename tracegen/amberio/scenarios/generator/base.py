"""The random scenario of a seed: its cluster, load and faults. A given seed always gives the same scenario.

The method is swarm testing (Groce et al., 2012): a run with few kinds of operations and faults goes deeper than one
with all of them, so each seed first draws what to leave out. A correct server must survive every drawn scenario: all
faults heal before the load ends, and bits flip only where there is another copy.

Each option has its own random generator, so the rest of a seed's scenario is the same with and without it.
"""

import itertools
import random
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from tracegen.amberio.scenarios.operations import NATIVE, S3
from tracegen.amberio.scenarios.scenario import (
    NO_ORIGIN,
    AmberioScenario,
    ClusterShape,
    LoadShape,
    ModeRule,
    OriginShape,
    SizeRange,
)
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.inject import MID_WRITE_TIMEOUT_S
from tracegen.faults.registry import LOSES_COPIES, ORIGIN_NEMESES

OPERATIONS: Final = 200
"""The approximate number of client operations in a run."""
NODES: Final = {1: 4, 2: 6, 3: 45, 4: 12, 5: 20, 6: 5, 7: 8}
"""The weight of each cluster size."""
FAULTS: Final = {0: 8, 1: 26, 2: 28, 3: 22, 4: 16}
S3_SHARE: Final = 0.3
"""The share of seeds whose clients use S3."""
S3_OPERATIONS: Final = 70
VERSIONING: Final = {"enabled": 6, "off": 2, "suspended": 2}
HEAL_EVERY_S: Final = (0.0, 0.2, 1.0)
"""The choices for the pause between a node's healing passes. With 0, a node catches up only at the next write."""
TOMBSTONE_GRACE_S: Final = (0.0, 2.5)
"""The choices for the minimum age at which tombstones are collected. With 0, they are kept.

The age exceeds the time for which clients retry a write, so that retries still find the write's record.
"""
DISKS: Final = (1, 1, 1, 2)
"""The number of disks per node."""
GRACE_S: Final = (0.0, 0.1, 0.5)
"""The choices for how long a part that no object refers to is kept. With 0, it is kept for the whole run."""
LOST_SHARE: Final = 0.5
"""The share of runs with a node's death in which the node also loses its disk."""
CORRUPT_SHARE: Final = 0.5
"""The probability that a killed or restarted node gets corrupt rows, if no other fault destroys copies."""
BAD_SECTORS_SHARE: Final = 0.4
"""The share of seeds in which damaged parts become unreadable instead of corrupt."""
NO_POWER_SHARE: Final = 0.7
"""The probability that a disk with errors loses power soon afterwards."""
QUIET_S: Final = 0.3
"""The minimum time before the first fault, after the last one, and between two whose repairs could conflict."""
TRIES: Final = 12

ROLLBACK_SHARE: Final = 0.15
ROLLBACK_S: Final = (0.4, 2.5)
"""The age of a disk's copy when it is restored."""
OF_NODES: Final = (
    "kill",
    "pause",
    "restart",
    "power_cut",
    "disk_full",
    "disk_error",
    "slow_disk",
    "bit_rot",
    "clock_jump",
    "clock_skew",
)
OF_BODIES: Final = ("kill", "power_cut", "bit_rot", "disk_full", "drop", "flap")
"""The faults that can lose bodies without having to occur at a particular moment."""
OF_LINKS: Final = ("partition", "one_way", "flap", "delay", "drop", "mangle", "half_open")


def draw(seed: int) -> AmberioScenario:
    """Return the random scenario of a seed: a cluster, a workload, faults, and perhaps an origin.

    A seed always gives the same scenario, and a correct server must survive it.
    """
    rng = random.Random(f"{seed}/swarm")
    healing = random.Random(f"{seed}/healing")
    shape = replace(
        _shape(rng),
        heal_every_s=healing.choice(HEAL_EVERY_S),
        disks_per_node=random.Random(f"{seed}/disks").choice(DISKS),
        parts_grace_s=healing.choice(GRACE_S),
        tombstone_grace_s=random.Random(f"{seed}/forgetting").choice(TOMBSTONE_GRACE_S),
    )
    duration_s = round(rng.uniform(2.0, 5.0), 2)
    workload = _workload(rng, shape, duration_s)
    speaks = random.Random(f"{seed}/swarm/api")
    if speaks.random() < S3_SHARE:
        workload = _in_s3(speaks, workload, shape, duration_s)
    if any(kind.startswith("multipart") for kind in workload.mix):
        # a part that is registered when its grace period ends was never acknowledged, but the disk audit cannot tell
        shape = replace(shape, parts_grace_s=0.0)
    workload = with_rare_load(seed, workload)
    shape = with_rare_shape(seed, shape, workload)
    kinds = _kinds(rng, shape, workload.has_parts)
    faults = _with_a_lost_disk(random.Random(f"{seed}/lost"), shape, _faults(rng, shape, kinds, duration_s))
    faults = _or_a_rolled_back_disk(random.Random(f"{seed}/old-copy"), shape, faults, duration_s)
    faults = _with_corrupt_rows(random.Random(f"{seed}/rows"), shape, faults)
    faults = _and_then_no_power(random.Random(f"{seed}/errors"), faults, duration_s)
    faults = with_rare_faults(seed, shape, faults)
    if random.Random(f"{seed}/sectors").random() < BAD_SECTORS_SHARE:
        faults = tuple(
            replace(fault, nemesis="bad_sectors") if fault.nemesis == "bit_rot" else fault for fault in faults
        )
    name = f"swarm-{seed}"
    origin, of_origin = draw_origin(random.Random(f"{seed}/swarm/archive"), shape, f"{name}/", duration_s)
    scenario = AmberioScenario(
        name=name,
        description=f"What seed {seed} draws.",
        group="swarm",
        duration_s=duration_s,
        seed=seed,
        cluster=shape,
        workload=workload,
        faults=tuple(sorted((*faults, *of_origin), key=lambda fault: fault.at_s)),
        path=Path(f"{name}.toml"),
        origin=origin,
    )
    return with_long_origin(seed, scenario)


def _shape(rng: random.Random) -> ClusterShape:
    nodes = _weighted(rng, NODES)
    factor = min(nodes, _weighted(rng, {1: 6, 2: 8, 3: 60, 4: 8, 5: 18}))
    majority = factor // 2 + 1
    needed = majority if rng.random() < 0.75 else rng.randint(majority, factor)
    return ClusterShape(nodes, factor, needed)


def _workload(rng: random.Random, shape: ClusterShape, duration_s: float) -> LoadShape:
    per_node = rng.randint(1, max(1, 8 // shape.nodes))
    clients = per_node * shape.nodes
    # with many keys, faults often hit a key that is still unused
    keys = rng.randint(1, 6) if rng.random() < 0.85 else rng.randint(10, 24)
    hot_keys = rng.randint(0, min(2, keys))
    loop = rng.choice(("open", "closed"))
    kinds = {"put": 10.0, "get": 8.0} | {
        kind: round(rng.uniform(0.5, 6.0), 1) for kind in NATIVE if kind != LATE and rng.random() < 0.5
    }
    if rng.random() < 0.15:
        del kinds["get"]
    return LoadShape(
        clients_per_node=per_node,
        loop=loop,
        rate_per_s=round(OPERATIONS / duration_s, 1),
        think_ms=_think_ms(OPERATIONS, duration_s, clients),
        keys=keys,
        hot_keys=hot_keys,
        hot_share=round(rng.random(), 2) if hot_keys else 0.0,
        roam=round(rng.choice((0.0, 0.2, 1.0)) * rng.random(), 2),
        deadline_s=round(rng.uniform(0.3, 2.0), 2),
        retries=rng.randint(0, 3),
        mix=kinds,
        sizes=_sizes(rng),
    )


def _in_s3(rng: random.Random, workload: LoadShape, shape: ClusterShape, duration_s: float) -> LoadShape:
    """Convert a workload to S3, with S3's kinds of operations and a lower rate, as each operation is more work."""
    (versioning,) = rng.choices(tuple(VERSIONING), tuple(VERSIONING.values()))
    kinds = {"put": 10.0, "get": 8.0} | {kind: round(rng.uniform(0.5, 6.0), 1) for kind in S3 if rng.random() < 0.5}
    return replace(
        workload,
        api="s3",
        versioning=versioning,
        mix=kinds,
        rate_per_s=round(S3_OPERATIONS / duration_s, 1),
        think_ms=_think_ms(S3_OPERATIONS, duration_s, workload.clients_per_node * shape.nodes),
    )


def _think_ms(operations: int, duration_s: float, clients: int) -> float:
    """Return the think time with which all clients together perform about `operations` operations."""
    return round(max(0.0, 1000 * duration_s * clients / operations - RESPONSE_MS), 1)


def _sizes(rng: random.Random) -> tuple[SizeRange, ...]:
    """Draw the sizes of bodies: small ones, and in some runs also sizes near or above the 64 KiB inline limit."""
    small = SizeRange(20.0, 0 if rng.random() < 0.3 else 1, rng.choice((8, 200, 2000)))
    what = rng.random()
    if what < 0.55:
        return (small,)
    if what < 0.7:
        return small, SizeRange(2.0, 65_530, 65_542)
    return small, SizeRange(rng.choice((3.0, 10.0, 40.0)), 66_000, rng.choice((70_000, 140_000)))


def _kinds(rng: random.Random, shape: ClusterShape, has_parts: bool) -> list[str]:
    """Draw the kinds of faults that may occur in this run."""
    able = [*OF_NODES, *(OF_LINKS if shape.nodes > 1 else ())]
    if not has_parts or shape.factor < 3:
        able.remove("bit_rot")
    elif rng.random() < 0.5:
        able = list(OF_BODIES)  # bodies are rare, and few faults affect them
    return rng.sample(able, min(len(able), rng.randint(1, 4)))


def _faults(rng: random.Random, shape: ClusterShape, kinds: list[str], duration_s: float) -> tuple[FaultSpec, ...]:
    found: list[FaultSpec] = []
    for _ in range(_weighted(rng, FAULTS)):
        for _ in range(TRIES):
            fault = draw_fault(rng, shape, rng.choice(kinds), duration_s)
            if all(are_independent(fault, other) for other in found):
                found.append(fault)
                break
    return tuple(sorted(found, key=lambda fault: fault.at_s))


def _with_a_lost_disk(rng: random.Random, shape: ClusterShape, faults: tuple[FaultSpec, ...]) -> tuple[FaultSpec, ...]:
    """Return the faults, perhaps with one node's death turned into a lost disk. Two disks could hold all copies."""
    ends = [fault for fault in faults if fault.nemesis in ("kill", "power_cut", "restart") and "+" not in fault.target]
    is_corrupt = any(fault.nemesis == "bit_rot" for fault in faults)
    if not ends or is_corrupt or shape.factor < 2 or rng.random() >= LOST_SHARE:
        return faults
    dies = rng.choice(ends)
    return tuple(replace(fault, nemesis="disk_lost") if fault is dies else fault for fault in faults)


def _or_a_rolled_back_disk(
    rng: random.Random, shape: ClusterShape, faults: tuple[FaultSpec, ...], duration_s: float
) -> tuple[FaultSpec, ...]:
    """Return the faults unchanged or, in a few longer runs, replace them all by a disk restored from a backup."""
    if shape.factor < 2 or duration_s < max(ROLLBACK_S) + 1 or rng.random() >= ROLLBACK_SHARE:
        return faults
    node = rng.choice(shape.node_ids)
    return (FaultSpec("disk_restored", QUIET_S, rng.choice(ROLLBACK_S), target=node),)


def _with_corrupt_rows(rng: random.Random, shape: ClusterShape, faults: tuple[FaultSpec, ...]) -> tuple[FaultSpec, ...]:
    """Return the faults, perhaps with corrupt rows on one node that dies, unless another fault destroys copies."""
    ends = [fault for fault in faults if fault.nemesis in ("kill", "restart") and "+" not in fault.target]
    loses_copies = any(fault.nemesis in ("bit_rot", "disk_lost", "disk_restored") for fault in faults)
    if not ends or loses_copies or shape.factor < 2 or rng.random() >= CORRUPT_SHARE:
        return faults
    dies = rng.choice(ends)
    return tuple(replace(fault, nemesis="corrupt_rows") if fault is dies else fault for fault in faults)


def _and_then_no_power(rng: random.Random, faults: tuple[FaultSpec, ...], duration_s: float) -> tuple[FaultSpec, ...]:
    """Return the faults, perhaps with a power cut after disk errors, which reveals what a failed sync has lost."""
    failed = next((fault for fault in faults if fault.nemesis == "disk_error"), None)
    if failed is None or len(faults) == max(FAULTS) or rng.random() >= NO_POWER_SHARE:
        return faults
    at_s = round(failed.at_s + failed.for_s + QUIET_S + rng.uniform(0.0, 0.5), 2)
    cut = FaultSpec("power_cut", at_s, QUIET_S, target=failed.target)
    if at_s + 2 * QUIET_S > duration_s or not all(are_independent(cut, other) for other in faults):
        return faults
    return (*faults, cut)


def are_independent(one: FaultSpec, other: FaultSpec) -> bool:
    """Return whether two faults may be in one scenario, because they can be told apart and repaired separately.

    Two faults of the same node, or two network faults, must not overlap in time. Two faults that destroy copies are
    never independent.
    """
    if {one.nemesis, other.nemesis} <= LOSES_COPIES:
        return False
    if one.nemesis != other.nemesis and {one.nemesis, other.nemesis} & set(ORIGIN_NEMESES):
        return True
    if "disk_restored" in (one.nemesis, other.nemesis):
        return False  # whether the rollback is detected depends on which nodes are up
    if "rivals" in (one.nemesis, other.nemesis) or (one.nemesis in OF_LINKS) != (other.nemesis in OF_LINKS):
        return True
    if one.nemesis in (*OF_NODES, "bad_sectors", "disk_lost", "corrupt_rows") and not set(one.target.split("+")) & set(
        other.target.split("+")
    ):
        return True
    first, second = sorted((one, other), key=lambda fault: fault.at_s)
    waits_s = MID_WRITE_TIMEOUT_S if first.when != "at_once" else 0.0
    return first.at_s + waits_s + first.for_s + QUIET_S <= second.at_s


def draw_fault(rng: random.Random, shape: ClusterShape, nemesis: str, duration_s: float) -> FaultSpec:
    """Draw the time, target and options of a node or network fault of the kind `nemesis`, within `duration_s`."""
    for_s = round(min(rng.uniform(0.2, 2.0), duration_s - 2 * QUIET_S), 2)
    at_s = round(rng.uniform(QUIET_S, duration_s - for_s - QUIET_S), 2)
    about: dict[str, object] = {}
    match nemesis:
        case "partition" | "flap" | "one_way":
            about["how"] = rng.choice(("reset", "stall"))
            if nemesis == "one_way":
                about["direction"] = rng.choice(("out", "in"))
            elif nemesis == "flap":
                about["period_s"] = round(min(rng.uniform(0.1, 0.5), for_s / 3), 2)  # down, up, and down again
        case "delay":
            about["delay_ms"] = round(rng.choice((5.0, 50.0, 500.0)) * rng.uniform(0.5, 2.0), 1)
            about["delay_jitter_ms"] = round(rng.uniform(0.0, 100.0), 1)
        case "slow_disk":
            about["delay_ms"] = round(rng.choice((10.0, 100.0)) * rng.uniform(0.5, 2.0), 1)
            about["delay_jitter_ms"] = round(rng.uniform(0.0, 100.0), 1)
        case "drop":
            about["period_s"] = round(rng.uniform(0.1, 0.6), 2)
        case "kill" | "power_cut" | "pause" | "restart":
            about["when"] = rng.choice(("at_once", "mid_write"))
        case "disk_full":
            about["free_bytes"] = rng.choice((0, 5_000, 100_000))
        case "clock_jump" | "clock_skew":
            about["skew_ms"] = float(rng.choice((-1, 1)) * rng.choice((50, 2_000, 600_000, 86_400_000)))
        case "mangle":
            for share in ("drop_share", "double_share", "overtake_share"):
                about[share] = rng.choice((0.0, 0.05, 0.2)) if share != "overtake_share" else 0.1
            about["alter_share"] = rng.choice((0.0, 0.02))
    return FaultSpec(nemesis, at_s, for_s, target=_target(rng, shape, nemesis), **about)  # type: ignore[arg-type]


def _target(rng: random.Random, shape: ClusterShape, nemesis: str) -> str:
    """Draw a fault's target, such as "n1+n3": usually one node, and at most half of them for a network fault."""
    most = shape.nodes
    if nemesis in OF_LINKS:
        most = max(1, shape.nodes // 2)
    if nemesis in ("bit_rot", "restart"):
        most = 1
    count = 1 if rng.random() < 0.7 else rng.randint(1, most)
    return "+".join(sorted(rng.sample(shape.node_ids, count)))


def _weighted(rng: random.Random, weights: dict[int, int]) -> int:
    (found,) = rng.choices(tuple(weights), cum_weights=tuple(itertools.accumulate(weights.values())))
    return found


# -- the origin, and the faults between the nodes and it

ORIGIN_SHARE: Final = 0.35
"""The share of seeds whose cluster has an origin."""
OF_ORIGINS: Final = (
    *("origin_down", "origin_slow", "origin_throttle", "origin_lost_response", "origin_cut", "origin_late"),
    *("origin_refuse", "origin_gateway", "origin_deny", "origin_malform", "origin_alter"),
)
"""The origin's faults that any seed may draw. Others have profiles of their own, so that seeds keep their meaning."""
ORIGIN_FAULT_COUNTS: Final = {0: 15, 1: 35, 2: 30, 3: 20}
MODES: Final = ("write_through", "write_back")
REQUEST_LIFETIME_S: Final = (1.0, 3.0)


def draw_origin(
    rng: random.Random, shape: ClusterShape, key_prefix: str, duration_s: float
) -> tuple[OriginShape, list[FaultSpec]]:
    """Draw a scenario's origin and its faults, or return `NO_ORIGIN` and no faults, as for most seeds.

    The faults are all of different kinds, so they may overlap. `key_prefix` is the prefix of the workload's paths, some
    of which may get a mode of their own.
    """
    if rng.random() >= ORIGIN_SHARE:
        return NO_ORIGIN, []
    rules = [ModeRule(f"{key_prefix}k000", rng.choice(("none", *MODES)))] if rng.random() < 0.3 else []
    origin = OriginShape(
        kind="s3",
        mode=rng.choice(MODES),
        rules=tuple(rules),
        lag_bytes_max=rng.choice((0, 0, 20_000, 400_000)),
        evict_above_bytes=rng.choice((0, 1, 200_000)),
        request_lifetime_s=rng.choice(REQUEST_LIFETIME_S),
    )
    kinds = rng.sample(OF_ORIGINS, _weighted(rng, ORIGIN_FAULT_COUNTS))
    return origin, [draw_origin_fault(rng, shape, origin, kind, duration_s) for kind in kinds]


def draw_origin_fault(
    rng: random.Random, shape: ClusterShape, origin: OriginShape, nemesis: str, duration_s: float
) -> FaultSpec:
    """Draw a fault of the kind `nemesis` on the routes between the nodes and the origin.

    The fault usually affects all nodes, like a fault of the origin itself, and otherwise one node.
    """
    for_s = round(min(rng.uniform(0.3, 3.0), duration_s - 2 * QUIET_S), 2)
    at_s = round(rng.uniform(QUIET_S, duration_s - for_s - QUIET_S), 2)
    about: dict[str, object] = {}
    match nemesis:
        case "origin_down":
            about["how"] = rng.choice(("reset", "stall"))
        case "origin_slow":
            about["delay_ms"] = round(rng.choice((20.0, 300.0)) * rng.uniform(0.5, 2.0), 1)
            about["delay_jitter_ms"] = round(rng.uniform(0.0, 300.0), 1)
        case _:
            about["share"] = rng.choice((0.1, 0.5, 1.0))
    if nemesis == "origin_late":
        about["late_s"] = round(rng.uniform(0.2, 0.9) * origin.request_lifetime_s, 2)
    target = "all" if rng.random() < 0.6 else rng.choice(shape.node_ids)
    return FaultSpec(nemesis, at_s, for_s, target=target, **about)  # type: ignore[arg-type]


# -- rare behaviour of clients and clusters, which reveals rare bugs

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
"""Grace periods for unreferenced parts, about as long as a write takes from first part to last replica."""
SMALL_LIMITS_SHARE: Final = 0.6
ONLY_SYNCS_SHARE: Final = 0.3
"""The share of seeds whose slow disks are slow only in syncs."""
CORRUPT_EVENTS_SHARE: Final = 0.4
"""The share of seeds in which events become corrupt instead of registers."""
LONG_SHARE: Final = 0.9
"""The share of seeds with an origin that run long enough for evictions, and for late writes to be detected."""
LONG_S: Final = 6.0
"""The time that `with_long_origin` adds to a run.

Nodes check their shipments again only after the longest lifetime of a request.
"""
LONG_LIFETIME_S: Final = 1.0
LONG_GRACE_S: Final = 0.5
FEWER: Final = 1.4
"""The factor by which `with_long_origin` reduces a run's total number of operations."""
LONG_KEYS: Final = (5, 9)
SUSPENDED_SHARE: Final = 0.5
"""The probability that `with_long_origin` suspends enabled versioning, as versions with ids are not evicted."""


def with_rare_load(seed: int, load: LoadShape) -> LoadShape:
    """Return the workload with the rare behaviour that the seed draws: repeated bodies, more parts, late retries."""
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


def with_rare_shape(seed: int, shape: ClusterShape, load: LoadShape) -> ClusterShape:
    """Return the cluster with the rare settings that the seed draws, if any.

    The settings are small limits, a single slot in which equal bodies share parts, and a grace period so short that
    parts may be collected as soon as they are written.
    """
    rng = random.Random(f"{seed}/swarm/rare shape")
    if load.repeat_share and rng.random() < 0.5:
        shape = replace(shape, slots=1)
    if shape.parts_grace_s and rng.random() < SHORT_GRACE_SHARE:
        shape = replace(shape, parts_grace_s=rng.choice(SHORT_GRACE_S))
    if rng.random() < SMALL_LIMITS_SHARE:
        shape = replace(shape, limits="small")
    return shape


def with_rare_faults(seed: int, shape: ClusterShape, faults: Sequence[FaultSpec]) -> tuple[FaultSpec, ...]:
    """Return the faults with the rare variants that the seed draws, if any.

    A slow disk may be slow only in syncs, and corrupt rows may be in the table of events instead of that of registers.
    A node with corrupt events has in effect lost its disk, so that variant needs enough other replicas.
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


def with_long_origin(seed: int, scenario: AmberioScenario) -> AmberioScenario:
    """Lengthen most scenarios that have an origin, so that evictions and late requests to the origin occur.

    The result has few writes per key, evicts as much as possible, and has the fault `origin_late` almost throughout. It
    costs no more to run, as it has fewer operations, and nodes look for parts to collect as seldom as in any run. Other
    scenarios are returned unchanged.
    """
    rng = random.Random(f"{seed}/swarm/long archive")
    if not scenario.origin.is_there or rng.random() >= LONG_SHARE:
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
        "origin_late",
        at_s=0.3,
        for_s=round(duration_s - 0.4, 2),
        target="all",
        share=rng.choice((0.3, 0.6)),
        late_s=0.9 * LONG_LIFETIME_S,
    )
    if load.versioning == "enabled" and rng.random() < SUSPENDED_SHARE:
        load = replace(load, versioning="suspended")
    others = [fault for fault in scenario.faults if fault.nemesis != "origin_late"]
    shape, origin = (
        scenario.cluster,
        replace(scenario.origin, evict_above_bytes=1, request_lifetime_s=LONG_LIFETIME_S, lag_bytes_max=0),
    )
    if shape.parts_grace_s:
        shape = replace(shape, parts_grace_s=LONG_GRACE_S)
    faults = tuple(sorted((late, *others), key=lambda fault: fault.at_s))
    return replace(
        scenario, duration_s=round(duration_s, 2), cluster=shape, workload=load, faults=faults, origin=origin
    )
