"""Draws the archive of a seed, and the faults between the nodes and it. Pure.

It has its own random generator, so the rest of a seed's scenario is the same with and without an archive.
"""

import itertools
import random
from typing import Final

from tracegen.backends.archive.shape import NO_ARCHIVE, ArchiveShape, ModeRule
from tracegen.core.fault_spec import ARCHIVE_NEMESES, FaultSpec
from tracegen.core.scenario import ClusterShape

SHARE: Final = 0.35
"""The share of seeds whose cluster has an archive."""
FAULTS: Final = {0: 15, 1: 35, 2: 30, 3: 20}
MODES: Final = ("write_through", "write_back")
REQUEST_LIFETIME_S: Final = (1.0, 3.0)
LEAD_S: Final = 0.3
"""The least time before the first of these faults, and after the last one."""


def draw_archive(
    rng: random.Random, shape: ClusterShape, key_prefix: str, duration_s: float
) -> tuple[ArchiveShape, list[FaultSpec]]:
    """An archive with its faults. Each is of a different kind, so they may overlap."""
    if rng.random() >= SHARE:
        return NO_ARCHIVE, []
    rules = [ModeRule(f"{key_prefix}k000", rng.choice(("none", *MODES)))] if rng.random() < 0.3 else []
    archive = ArchiveShape(
        kind="s3",
        mode=rng.choice(MODES),
        rules=tuple(rules),
        lag_bytes_max=rng.choice((0, 0, 20_000, 400_000)),
        evict_above_bytes=rng.choice((0, 1, 200_000)),
        request_lifetime_s=rng.choice(REQUEST_LIFETIME_S),
    )
    (count,) = rng.choices(tuple(FAULTS), cum_weights=tuple(itertools.accumulate(FAULTS.values())))
    kinds = rng.sample(ARCHIVE_NEMESES, count)
    return archive, [draw_archive_fault(rng, shape, archive, kind, duration_s) for kind in kinds]


def draw_archive_fault(
    rng: random.Random, shape: ClusterShape, archive: ArchiveShape, nemesis: str, duration_s: float
) -> FaultSpec:
    """A fault on routes to this archive: mostly on all of them, like a fault of the archive itself."""
    for_s = round(min(rng.uniform(0.3, 3.0), duration_s - 2 * LEAD_S), 2)
    at_s = round(rng.uniform(LEAD_S, duration_s - for_s - LEAD_S), 2)
    about: dict[str, object] = {}
    match nemesis:
        case "archive_down":
            about["how"] = rng.choice(("reset", "stall"))
        case "archive_slow":
            about["delay_ms"] = round(rng.choice((20.0, 300.0)) * rng.uniform(0.5, 2.0), 1)
            about["delay_jitter_ms"] = round(rng.uniform(0.0, 300.0), 1)
        case _:
            about["share"] = rng.choice((0.1, 0.5, 1.0))
    if nemesis == "archive_late":
        about["late_s"] = round(rng.uniform(0.2, 0.9) * archive.request_lifetime_s, 2)
    target = "all" if rng.random() < 0.6 else rng.choice(shape.node_ids)
    return FaultSpec(nemesis, at_s, for_s, target=target, **about)  # type: ignore[arg-type]
