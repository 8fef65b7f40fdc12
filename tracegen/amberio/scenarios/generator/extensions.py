"""The generators of the simulator's cluster targets (`targets/table.py`): each maps a seed to a scenario. Pure."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from itertools import count
from typing import Final

from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.codes import shape_of
from tracegen.amberio.scenarios.generator.base import (
    OF_ORIGINS,
    QUIET_S,
    RESPONSE_MS,
    TOMBSTONE_GRACE_S,
    are_independent,
    draw,
    draw_fault,
    draw_origin_fault,
)
from tracegen.amberio.scenarios.scenario import (
    NO_ORIGIN,
    REQUEST_LIFETIME_S_MAX,
    AmberioScenario,
    ClusterShape,
    LoadShape,
    OriginShape,
    SharedOriginShape,
    SizeRange,
    load,
    scenario_files,
)
from tracegen.backends.origin_flaws import FLAWS
from tracegen.core.bandwidth import BYTES_PER_MBIT
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.registry import LOSES_COPIES, ORIGIN_NEMESES

REDRAW_STRIDE: Final = 1_000_000
"""The amount added to a seed to draw another scenario, when the seed's own scenario is unsuitable."""


def _draw_until(seed: int, is_suitable: Callable[[AmberioScenario], bool]) -> AmberioScenario:
    scenario = next(filter(is_suitable, (draw(seed + turn * REDRAW_STRIDE) for turn in count())))
    return replace(scenario, name=f"swarm-{seed}", description=f"What seed {seed} draws.", seed=seed)


# -- changes of membership
# A change follows the last one sooner or later than a move takes, so some moves finish and some are abandoned. There is
# always a quorum to come back to: a node is declared dead, or the factor changed, only in runs that lose no copies.

BRIEF_S: Final = 3.0
BRIEF_LONGER_S: Final = 1.0
LONGER_S: Final = 4.0
"""The time added to a run with membership changes. A slot's move waits at least 2 s for read leases to expire."""
LARGE: Final = 16
LARGE_SHARE: Final = 0.04
"""The share of membership scenarios that grow to `LARGE` nodes. Each costs as much as five others."""
LARGE_GRACE_S: Final = 0.1
"""The minimum grace period for parts in a cluster of `LARGE` nodes.

A node collects a part only if it can list the uploads of all nodes within half of this period.
"""
SLOTS: Final = (2, 4, 8)
PAUSE_S: Final = (0.0, 0.6, 1.5, 3.0, 3.0)
FACTOR_MAX: Final = 5
STEPS: Final = ("add", "swap", "swap", "remove", "dead", "weight", "factor", "pause")


def membership(seed: int) -> AmberioScenario:
    """Return the seed's random scenario, extended with changes of the cluster's membership."""
    return with_changes(seed, draw(seed))


def with_changes(seed: int, scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with spare nodes and random changes of membership added.

    The result runs longer, but has about as many operations.
    """
    rng = random.Random(f"{seed}/swarm/changes")
    nodes = LARGE if rng.random() < LARGE_SHARE else scenario.cluster.nodes + rng.randint(1, 2)
    return _with_operators(rng, scenario, nodes, LONGER_S)


def brief(seed: int) -> AmberioScenario:
    """Return a short random scenario with membership changes, on at most three nodes and a spare, without an origin.

    It costs about half as much as a scenario from `membership`, and a larger share of its operations and faults overlap
    the move of a slot.
    """
    scenario = _draw_until(seed, _is_small)
    return _with_operators(random.Random(f"{seed}/swarm/changes"), scenario, scenario.cluster.nodes + 1, BRIEF_LONGER_S)


def _is_small(scenario: AmberioScenario) -> bool:
    return scenario.cluster.nodes <= 3 and scenario.duration_s <= BRIEF_S and not scenario.origin.is_there


def _with_operators(rng: random.Random, scenario: AmberioScenario, nodes: int, longer_s: float) -> AmberioScenario:
    before, load = scenario.cluster, scenario.workload
    shape = replace(before, nodes=nodes, spares=nodes - before.nodes, slots=before.slots or rng.choice(SLOTS))
    if nodes == LARGE and shape.parts_grace_s:
        shape = replace(shape, parts_grace_s=max(shape.parts_grace_s, LARGE_GRACE_S))
    duration_s = round(scenario.duration_s + longer_s, 2)
    is_safe = {*LOSES_COPIES, "disk_restored"}.isdisjoint(fault.nemesis for fault in scenario.faults)
    slower, later_s = duration_s / scenario.duration_s, round(rng.uniform(0, longer_s / 2), 2)
    return replace(
        scenario,
        duration_s=duration_s,
        cluster=replace(shape, changes="; ".join(_script(rng, shape, duration_s, is_safe))),
        workload=replace(
            load,
            think_ms=round((load.think_ms + RESPONSE_MS) * slower - RESPONSE_MS, 1),
            rate_per_s=round(load.rate_per_s / slower, 1),
        ),
        faults=tuple(replace(fault, at_s=round(fault.at_s + later_s, 2)) for fault in scenario.faults),
    )


def _script(rng: random.Random, shape: ClusterShape, duration_s: float, is_safe: bool) -> list[str]:
    """Draw a script of membership changes and pauses that the cluster has no reason to refuse."""
    active, factor = list(shape.founders), shape.factor
    may_die = is_safe and shape.min_write_replicas < shape.factor
    at_s = round(rng.uniform(0.0, 1.0), 2)
    steps = [f"sleep {at_s}"]
    first = ("add",) if shape.nodes == LARGE else ("add", "swap", "swap")
    while at_s < duration_s - 1:
        out = [node for node in shape.node_ids if node not in active]
        coming = out if shape.nodes == LARGE else rng.sample(out, min(len(out), rng.randint(1, 2)))
        going = rng.sample(active, min(len(active), rng.randint(1, max(2, len(active) // 2))))
        match rng.choice(STEPS if steps[1:] else first):
            case "add" if coming:
                step, active = f"add {' '.join(coming)}", active + coming
            case "swap" if coming:
                step = rng.choice(("add {1}, remove {0}", "replace {0} {1}")).format(going[0], coming[0])
                active = [*_without(active, going[:1]), coming[0]]
            case "remove" if len(active) - len(going) >= factor:
                step, active = f"remove {' '.join(going)}", _without(active, going)
            case "dead" if may_die and len(active) > factor:
                step, active, may_die = f"dead {going[0]}", _without(active, going[:1]), False
            case "factor" if is_safe and len(active) >= 3 and shape.factor > 1:
                factor = rng.randint(3, min(FACTOR_MAX, len(active)))
                step = f"factor {factor}"
            case "pause":
                step = "pause; sleep 0.3; resume"
            case _:
                step = f"weight {going[0]} {rng.choice((0.2, 5))}"
        pause_s = rng.choice(PAUSE_S)
        steps += [step, f"sleep {pause_s}"]
        at_s += pause_s + 0.2
    return steps


def _without(nodes: list[str], going: list[str]) -> list[str]:
    return [node for node in nodes if node not in going]


# -- erasure codes
# A stripe that has just been acknowledged tolerates one loss, so at most one fault destroys copies. Some clusters
# change their code as nodes restart, and some their membership.

CODES: Final = {"rs 2+1": 5, "rs 2+2": 4, "rs 3+2": 3, "rs 4+2": 4, "lrc 4+2+1": 2, "rs 6+3": 1, "replication 2": 1}
"""The weight with which each erasure code is drawn. Wide codes cost more to simulate."""
SIZES: Final = (SizeRange(1, 16, 2000), SizeRange(3, 66_000, 140_000))
SLOWER: Final = 3
GRACE_S: Final = (0.1, 0.5, 2.0)
CHANGES_SHARE: Final = 0.25
CONVERTS_SHARE: Final = 0.3


def erasure(seed: int) -> AmberioScenario:
    """Return the seed's random scenario, adapted to store large bodies with an erasure code."""
    return with_a_code(seed, draw(seed))


def with_a_code(seed: int, scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with a random erasure code, enough nodes for it, healing on, and eviction off.

    At most one fault that destroys copies is kept. Some results also change their code or their membership.
    """
    rng, before, load = random.Random(f"{seed}/swarm/codes"), scenario.cluster, scenario.workload
    (code,) = rng.choices(list(CODES), list(CODES.values()))
    shape = shape_of(code)
    assert shape is not None
    nodes = max(before.nodes, 3, rng.choice((shape.width, shape.width + 1, -(-shape.width // shape.tolerance))))
    has_uploads = any(kind.startswith("multipart") for kind in load.mix)
    cluster = replace(
        before,
        nodes=nodes,
        racks=before.racks if nodes == before.nodes else 0,
        slots=before.slots or 8,
        heal_every_s=before.heal_every_s or 1.0,
        parts_grace_s=0.0 if has_uploads else rng.choice(GRACE_S),
        code=code,
    )
    losses = [fault for fault in scenario.faults if fault.nemesis in (*LOSES_COPIES, "disk_restored")]
    coded = replace(
        scenario,
        cluster=cluster,
        workload=replace(
            load,
            sizes=SIZES,
            think_ms=round((load.think_ms + 20) * SLOWER * nodes / before.nodes, 1),
            rate_per_s=round(load.rate_per_s / SLOWER, 1),
        ),
        faults=(
            *(fault for fault in scenario.faults if fault not in losses),
            *(replace(each, times=1) for each in losses[:1]),
        ),
        origin=replace(scenario.origin, evict_above_bytes=0),
    )
    if rng.random() < CONVERTS_SHARE and not losses:
        return replace(coded, cluster=replace(cluster, code=rng.choice(("none", "rs 2+1")), later_code=code))
    return with_changes(seed, coded) if rng.random() < CHANGES_SHARE and not losses else coded


# -- glitches

PERIODS_S: Final = (0.3, 1.0, 3.0)
LONGEST_MS: Final = (100.0, 500.0, 1500.0)


def glitches(seed: int) -> AmberioScenario:
    """Return a random scenario in which all nodes suffer brief transient faults (`glitches`) throughout.

    A quarter of these scenarios change their membership, and a quarter have an erasure code.
    """
    rng, scenario = random.Random(f"{seed}/swarm/glitches"), draw(seed)
    if extend := rng.choice((None, None, with_changes, with_a_code)):
        scenario = extend(seed, scenario)
    period_s, delay_ms = rng.choice(PERIODS_S), rng.choice(LONGEST_MS)
    glitching = FaultSpec("glitches", 0.0, scenario.duration_s, target="all", period_s=period_s, delay_ms=delay_ms)
    # whether a rolled-back disk is noticed depends on what has got through
    others = (fault for fault in scenario.faults if fault.nemesis != "disk_restored")
    aimed = (replace(fault, when="mid_step") if fault.when == "mid_write" else fault for fault in others)
    return replace(scenario, faults=(*aimed, glitching))


# -- rolling outages

OUTAGES: Final = ("kill", "power_cut", "pause", "partition")
OUTAGE_GAPS_S: Final = (0.01, 0.2)
"""The choices for the time between the end of one node's outage and the start of the next node's."""
ROLLING_KEYS: Final = (10, 40)
"""The minimum and maximum number of keys in a scenario of `rolling_outages`.

With fewer keys, clients would soon overwrite every key, which would bring a returning node up to date.
"""


def rolling_outages(seed: int) -> AmberioScenario:
    """Return a random scenario in which three nodes fail one after another, as in a hurried rolling restart.

    Each outage begins before the previous node has caught up, so a quorum must include a replica that is stale for many
    keys. Faults at independent times seldom produce this state. The cluster always tolerates the loss of one node.
    """
    rng = random.Random(f"{seed}/swarm/rolling")
    scenario = _draw_until(seed, lambda each: each.cluster.min_write_replicas < each.cluster.factor)
    nodes = rng.sample(scenario.cluster.node_ids, 3)
    turn_s = (scenario.duration_s - QUIET_S) / len(nodes)
    for_s = round(turn_s - rng.choice(OUTAGE_GAPS_S), 3)
    outages = (
        FaultSpec(rng.choice(OUTAGES), round(turn * turn_s, 3), for_s, target=node) for turn, node in enumerate(nodes)
    )
    return replace(
        scenario,
        workload=replace(scenario.workload, keys=rng.randint(*ROLLING_KEYS), hot_keys=0, hot_share=0.0),
        faults=(*outages, *(fault for fault in scenario.faults if fault.nemesis in ORIGIN_NEMESES)),
    )


# -- damage

DAMAGES: Final = ("bit_rot", "bad_sectors", "disk_lost", "corrupt_rows", "corrupt_rows")
TABLES: Final = ("registers", "registers", "registers_root", "events", "log")
DAMAGE_AT: Final = (0.6, 0.85, 0.98)
"""The choices for the share of the load that precedes the damage."""
CODED_SHARE: Final = 0.35


def damage(seed: int) -> AmberioScenario:
    """Return a random scenario in which one node loses or corrupts data, and scrubbing and healing must repair it.

    The damage comes late and there are many keys, because clients would otherwise overwrite it before a node noticed.
    """
    rng = random.Random(f"{seed}/swarm/damage")
    scenario = _draw_until(seed, _repairs_from_peers)
    shape = replace(scenario.cluster, heal_every_s=1.0, parts_grace_s=1.0)
    at_s = round(rng.choice(DAMAGE_AT) * (scenario.duration_s - QUIET_S), 2)
    fault = FaultSpec(rng.choice(DAMAGES), at_s, QUIET_S, target=rng.choice(shape.node_ids))
    if fault.nemesis == "corrupt_rows":
        fault = replace(fault, table=rng.choice(TABLES))
    others = [each for each in scenario.faults if are_independent(each, fault)]
    load = replace(scenario.workload, keys=rng.randint(*ROLLING_KEYS), hot_share=0.0, sizes=SIZES)
    scenario = replace(scenario, cluster=shape, workload=load, faults=(*others[:1], fault))
    return with_a_code(seed, scenario) if rng.random() < CODED_SHARE else scenario


def _repairs_from_peers(scenario: AmberioScenario) -> bool:
    """Return whether a cluster can spare a replica, scrubs during the run, and has no origin to fall back on."""
    shape = scenario.cluster
    return shape.min_write_replicas < shape.factor and shape.parts_grace_s > 0 and not scenario.origin.is_there


# -- erasure codes over the disks of one node

DISKS_OF_CODES: Final = (("rs 2+1", 3), ("rs 2+1", 4), ("rs 2+2", 4), ("rs 4+2", 3), ("replication 2", 2))
OF_DISKS: Final = ("kill", "power_cut", "power_cut", "disk_full", "disk_error", "slow_disk")
"""The faults that one node must survive. Bit rot is not among them, because it spreads to all disks of its node."""


def coded_disks(seed: int) -> AmberioScenario:
    """Return a random scenario of a single node that mirrors its database, and spreads shards over its disks."""
    rng = random.Random(f"{seed}/swarm/coded disks")
    scenario = _draw_until(seed, lambda each: each.cluster.nodes == 1 and not each.origin.is_there)
    code, disks = rng.choice(DISKS_OF_CODES)
    grace_s = scenario.cluster.parts_grace_s and 1.0
    shape = replace(scenario.cluster, code=code, disks_per_node=disks, heal_every_s=1.0, parts_grace_s=grace_s)
    fault = draw_fault(rng, shape, rng.choice(OF_DISKS), scenario.duration_s)
    return replace(scenario, cluster=shape, workload=replace(scenario.workload, sizes=SIZES), faults=(fault,))


# -- lookups

INDEXED_BYTES: Final = 2**15
"""A size of the cache at which the index of all keys fits, but only a few of their registers."""


def lookups(seed: int) -> AmberioScenario:
    """Return a random scenario whose origin has objects from the start, which nodes must look up there.

    Keys stay idle for so long that their registers (the cluster's own records of them) are evicted. In every
    third seed, the origin is attached to a bucket, so that the index answers S3's lists and missing keys.
    """
    rng = random.Random(f"{seed}/swarm/lookups")
    drawn = (draw(seed + turn * REDRAW_STRIDE) for turn in count())
    if is_attached := seed % 3 == 0:
        drawn = (each for each in drawn if each.workload.api == "s3" and each.workload.versioning == "off")
    scenario = next(each for each in drawn if each.origin.evict_above_bytes == 1 and each.cluster.nodes <= 4)
    if is_attached:
        scenario = replace(scenario, origin=replace(scenario.origin, scope="bucket", evict_above_bytes=INDEXED_BYTES))
    load, keys, rarer = scenario.workload, rng.randint(4, 24), rng.choice((1, 5, 20))
    mix = {kind: round(weight / rarer, 3) for kind, weight in load.mix.items()} | {"get": 20.0, "list": 1.0}
    # with a wrong clock, a write during an outage takes the object that it replaces for another writer's
    faults = [each for each in scenario.faults if not each.nemesis.startswith(("foreign_writer", "clock"))]
    return replace(
        scenario,
        name=f"swarm-{seed}",
        description=f"What seed {seed} draws.",
        seed=seed,
        cluster=replace(scenario.cluster, limits="small", tombstone_grace_s=max(TOMBSTONE_GRACE_S)),
        workload=replace(load, keys=keys, mix=mix),
        origin=replace(scenario.origin, holds=keys - 1, rules=()),
        faults=tuple(_instead(faults, _overtaking(rng, scenario.duration_s, "random", most_ms=1600.0))),
    )


# -- a slow link to the origin

MBIT_PER_S: Final = (0.25, 0.5, 2.0)
ROUND_TRIPS_MS: Final = (10.0, 100.0, 600.0)
LINK_BODY_BYTES: Final = (20_000, 200_000, 1_000_000)
"""The choices for the size of the largest bodies."""
LINK_KEYS: Final = (4, 40)
LINK_OPERATIONS: Final = 60


def _small_with_origin(seed: int) -> AmberioScenario:
    scenario = _draw_until(seed, lambda each: each.origin.is_there and each.cluster.nodes <= 3)
    rules = tuple(replace(rule, prefix=scenario.keys[0]) for rule in scenario.origin.rules)  # It has another name now.
    return replace(scenario, origin=replace(scenario.origin, rules=rules))


def _draw_link(rng: random.Random, duration_s: float) -> FaultSpec:
    up, down, round_trip_ms = rng.choice(MBIT_PER_S), rng.choice(MBIT_PER_S), rng.choice(ROUND_TRIPS_MS)
    link = FaultSpec("origin_bandwidth", 0.0, duration_s, target="all", until="recovered")
    return replace(link, up_mbit_per_s=up, down_mbit_per_s=down, round_trip_ms=round_trip_ms)


def _link_sizes(body_bytes: int) -> tuple[SizeRange, ...]:
    return SizeRange(1, 1, 2000), SizeRange(4, body_bytes // 2, body_bytes)


def _for_minutes(shape: ClusterShape) -> ClusterShape:
    """Return the shape of a cluster that waits for a slow link.

    Frequent passes over parts and tombstones would take most of the CPU time of a run that lasts for minutes. Small
    limits are meant for small bodies, and would make a single read outlast the clients' timeout.
    """
    return replace(shape, slots=2, limits="usual", parts_grace_s=0.0, tombstone_grace_s=0.0)


def slow_link(seed: int) -> AmberioScenario:
    """Return a random scenario whose nodes share a slow link to their origin, until they have shipped everything.

    Whether a transfer ends in time depends on the true timeouts, so the nodes have those. A late write would then be
    repaired only after a quarter of an hour, so none is drawn.
    """
    rng = random.Random(f"{seed}/swarm/link")
    scenario = _small_with_origin(seed)
    link = _draw_link(rng, scenario.duration_s)
    load, body_bytes = scenario.workload, rng.choice(LINK_BODY_BYTES)
    clients = load.clients_per_node * scenario.cluster.nodes
    load = replace(
        load,
        keys=rng.randint(*LINK_KEYS),
        hot_share=0.0,
        rate_per_s=round(LINK_OPERATIONS / scenario.duration_s, 1),
        think_ms=round(1000 * scenario.duration_s * clients / LINK_OPERATIONS, 1),
        mix={**load.mix, "put": sum(load.mix.values())},
        sizes=_link_sizes(body_bytes),
    )
    return replace(
        scenario,
        cluster=_for_minutes(scenario.cluster),
        workload=load,
        origin=replace(scenario.origin, request_lifetime_s=REQUEST_LIFETIME_S_MAX),
        faults=(link, *(fault for fault in scenario.faults if fault.nemesis != "origin_late")),
    )


# -- shared buckets

PINS_SHARE: Final = 0.4
TTL_S: Final = (0.0, 0.1, 0.5, 60.0, 60.0)
CACHE_BYTES: Final = (2**16, 2**18, 2**26, 2**26)
"""The choices for the cache's size. The smallest holds nothing, and the next holds a few objects."""
CACHED_SIZES: Final = (
    SizeRange(1, 0, 1),
    SizeRange(6, 1, 9000),
    SizeRange(2, 66_000, 66_000),
    SizeRange(1, 9000, 300_000),
)
OF_PARTS: Final = ("bit_rot", "bad_sectors")
OVERTAKING_SHARE: Final = 0.5
OUTAGE_SHARE: Final = 0.6
"""The share of seeds whose origin fails as another fault ends. Only then do clients see what a cache has kept."""
OUTAGE_S: Final = 1.5
BLACKOUT_SHARE: Final = 0.4
"""The share of seeds in which all nodes lose power at the end. A majority hides what one node's disk brings back."""
FLAW_SHARE: Final = 0.5
"""The share of the seeds whose store deviates from S3."""
EVENTS_SHARE: Final = 0.5
"""The share of the seeds with the longest TTL whose origin sends events. A short TTL would hide a missed event."""
SLOW_KEYS: Final = 4
BODY_S: Final = (3.0, 35.0)
"""The choices for the time in which a slow link carries the largest body.

With the longer one, concurrent transfers take more than a minute. Longer runs are costly, as an idle node traces too.
"""
CACHED_BODY_BYTES_MAX: Final = 2_500_000


def shared_buckets(seed: int) -> AmberioScenario:
    """Return a random scenario in which the cluster caches a shared origin, to which others may also write.

    The cluster and its faults come from another random scenario, sometimes one with transient faults or membership
    changes. The workload, the cache's settings and the origin's faults are drawn anew.
    """
    rng = random.Random(f"{seed}/swarm/origin")
    scenario = rng.choice((draw, draw, draw, glitches, brief))(seed)
    shape, duration_s = replace(scenario.cluster, code="none", later_code="same"), scenario.duration_s
    faults = [fault for fault in scenario.faults if fault.nemesis not in (*ORIGIN_NEMESES, *OF_PARTS)]
    for kind in rng.sample(OF_ORIGINS, rng.randint(0, 3)):
        faults.append(draw_origin_fault(rng, shape, OriginShape(request_lifetime_s=1.0), kind, duration_s))
    if rng.random() < OVERTAKING_SHARE:
        faults = _instead(faults, _overtaking(rng, duration_s, "all"))
    if (of_nodes := [each for each in faults if each.nemesis not in ORIGIN_NEMESES]) and rng.random() < OUTAGE_SHARE:
        at_s = round(min(rng.choice(of_nodes).ends_s, duration_s) - 0.05, 2)
        faults = _instead(faults, FaultSpec("origin_down", at_s, OUTAGE_S, target="all", how="reset"))
        duration_s = max(duration_s, round(at_s + OUTAGE_S + 0.1, 2))
    load = LoadShape(
        clients_per_node=max(1, 6 // shape.nodes),
        think_ms=round(rng.choice((5, 15)) * duration_s, 1),
        keys=rng.randint(1, 9),
        hot_keys=1,
        deadline_s=rng.choice((0.5, 2.5)),
        repeat_share=rng.choice((0.0, 0.6)),
        sizes=CACHED_SIZES[rng.randint(0, 2) :][: rng.randint(1, 4)],
    )
    shared = SharedOriginShape(rng.choice(TTL_S), rng.random() < 0.7, rng.choice(CACHE_BYTES), _flaw(seed))
    if shape.engine != "memory" and rng.random() < BLACKOUT_SHARE:
        faults.append(
            FaultSpec("power_cut", duration_s + 0.5, 0.2, target="+".join(replace(scenario, cluster=shape).nodes))
        )
        duration_s += 3.0
    shared = replace(shared, sends_events=shared.ttl_s == max(TTL_S) and rng.random() < EVENTS_SHARE)
    shared = replace(shared, pins=rng.random() < PINS_SHARE)
    scenario = replace(scenario, duration_s=duration_s, origin=NO_ORIGIN, shared_origin=shared)
    return replace(scenario, cluster=shape, workload=load, faults=tuple(faults))


def shared_slow_link(seed: int) -> AmberioScenario:
    """Return a random scenario of shared buckets on a slow link, over which cold reads, a pin and uploads must end."""
    rng = random.Random(f"{seed}/swarm/shared link")
    drawn = (shared_buckets(seed + turn * REDRAW_STRIDE) for turn in count())
    scenario = next(each for each in drawn if each.cluster.nodes <= 3 and each.cluster.changes == "none")
    link, shared = _draw_link(rng, scenario.duration_s), scenario.shared_origin
    slower_rate = BYTES_PER_MBIT * min(link.up_mbit_per_s, link.down_mbit_per_s)
    sizes = _link_sizes(min(int(slower_rate * rng.choice(BODY_S)), CACHED_BODY_BYTES_MAX))
    assert shared is not None
    if rng.random() < PINS_SHARE:
        shared = replace(shared, pins=True, cache_bytes=max(CACHE_BYTES))
    return replace(
        scenario,
        name=f"swarm-{seed}",
        description=f"What seed {seed} draws.",
        seed=seed,
        cluster=_for_minutes(scenario.cluster),
        workload=replace(scenario.workload, keys=SLOW_KEYS, sizes=sizes),
        shared_origin=shared,
        faults=(link, *scenario.faults),
    )


def _flaw(seed: int) -> str:
    """Draw at most one flaw, since a node that detects one flaw may thereby be safe from a second that it misses.

    A store that hides keys is not drawn, because the lists of a shared bucket may omit those keys.
    """
    rng = random.Random(f"{seed}/swarm/flaw")
    drawn = [name for name, flaw in FLAWS.items() if name != "none" and flaw.hides == "nothing"]
    return rng.choice(drawn) if rng.random() < FLAW_SHARE else "none"


def _overtaking(rng: random.Random, duration_s: float, target: str, most_ms: float = 400.0) -> FaultSpec:
    """Return a fault that delays the origin's responses randomly for the whole run, so they arrive in any order."""
    jitter_ms = most_ms / rng.choice((1, 4))
    return FaultSpec(
        "origin_slow", 0.0, duration_s, target=target, delay_ms=1.0, delay_jitter_ms=jitter_ms, direction="in"
    )


def _instead(faults: Sequence[FaultSpec], fault: FaultSpec) -> list[FaultSpec]:
    """Return the faults with `fault` added, and all others of its kind removed."""
    return [fault, *(each for each in faults if each.nemesis != fault.nemesis)]


# -- the errors of S3 itself

OF_S3: Final = (
    *("origin_error", "origin_conflict", "origin_error_in_200"),
    *("origin_aborted_upload", "origin_short_page", "origin_partial_delete"),
)


def s3_errors(seed: int) -> AmberioScenario:
    """Return a random scenario whose origin, exclusive or shared, also has the faults that applications are tried with.

    Several of these hit only uploads or lists, which are rare. So they last for the whole load.
    """
    rng = random.Random(f"{seed}/swarm/s3 errors")
    if extend := rng.choice((None, None, lookups, shared_buckets)):
        scenario = extend(seed)
    else:
        scenario = _small_with_origin(seed)
        scenario = replace(scenario, workload=replace(scenario.workload, sizes=SIZES))
    added = (
        FaultSpec(kind, 0.0, scenario.duration_s, target="all", share=rng.choice((0.1, 0.5)))
        for kind in rng.sample(OF_S3, rng.randint(2, 4))
    )
    return replace(scenario, faults=(*added, *scenario.faults))


# -- written scenarios, for which the seed decides only limits, timing and what clients do


def hanging(seed: int) -> AmberioScenario:
    """Return the scenario `minority-hangs` with this seed, shortened and with smaller bodies.

    The shorter run is sufficient because simulated time is exact.
    """
    usual = scenarios.find("minority-hangs")
    load = replace(usual.workload, sizes=usual.workload.sizes[:2], wait_max_s=1.0)
    faults = (replace(usual.faults[0], at_s=0.3, for_s=2.0),)
    return replace(usual, name=f"swarm-{seed}", seed=seed, duration_s=2.5, workload=load, faults=faults)


GROUP: Final = "corners"
CORNER_EVERY: Final = 3
HANGING_EVERY: Final = 20


@cache
def corners() -> tuple[AmberioScenario, ...]:
    """Return the hand-written scenarios of the group "corners" (corner cases), sorted by file name."""
    return tuple(
        each for each in map(load, sorted(scenario_files(), key=lambda file: file.name)) if each.group == GROUP
    )


def corner(seed: int) -> AmberioScenario:
    """Return the hand-written corner-case scenario that the seed selects, set to run with that seed.

    A corner case needs several settings and faults to coincide, which independent draws produce too rarely.
    """
    return replace(corners()[seed // CORNER_EVERY % len(corners())], seed=seed)


def rotation(seed: int) -> AmberioScenario:
    """Return a seed's scenario: a corner case for every third seed, sometimes `hanging`, and otherwise a random one.

    Any long enough range of seeds thus has all three kinds.
    """
    if seed % CORNER_EVERY == 0:
        return corner(seed)
    return hanging(seed) if (seed + 1) % HANGING_EVERY == 0 else draw(seed)
