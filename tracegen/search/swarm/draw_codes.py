"""Gives a drawn scenario an erasure code and large bodies, for the seeds of a range of their own. Pure.

A stripe that has just been acknowledged bears one loss, so at most one fault destroys copies. Some clusters change
their code as nodes restart, and some their membership.
"""

import random
from dataclasses import replace
from typing import Final

from tracegen.core.fault_spec import LOSES_COPIES
from tracegen.core.scenario import Scenario, SizeRange
from tracegen.search.swarm.draw_changes import with_changes
from tracegen.systems.amberio.codes import shape_of

SEEDS: Final = range(2_000_000, 3_000_000)
CODES: Final = {"rs 2+1": 5, "rs 2+2": 4, "rs 3+2": 3, "rs 4+2": 4, "lrc 4+2+1": 2, "rs 6+3": 1, "replication 2": 1}
"""The weight of each; wide ones cost more."""
SIZES: Final = (SizeRange(1, 16, 2000), SizeRange(3, 66_000, 140_000))
SLOWER: Final = 3
GRACE_S: Final = (0.1, 0.5, 2.0)
CHANGES_SHARE: Final = 0.25
CONVERTS_SHARE: Final = 0.3


def with_a_code(seed: int, scenario: Scenario) -> Scenario:
    """The same scenario on enough nodes for a code, with healing and without eviction."""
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
        archive=replace(scenario.archive, evict_above_bytes=0),
    )
    if rng.random() < CONVERTS_SHARE and not losses:
        return replace(coded, cluster=replace(cluster, code=rng.choice(("none", "rs 2+1")), later_code=code))
    return with_changes(seed, coded) if rng.random() < CHANGES_SHARE and not losses else coded
