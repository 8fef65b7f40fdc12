"""Draws small values for the server's advanced settings, so that a run with a dozen small objects reaches them.

A second page, a full queue or a body of several parts takes thousands of objects or megabytes in production, and so
bugs hide there. FoundationDB's simulator randomises its knobs for the same reason. No promise may depend on a limit's
value: the server only gets slower, or sheds load sooner.
"""

import random
from collections.abc import Mapping, Sequence
from typing import Final

from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings

SMALL_SHARE: Final = 0.6
"""The probability that each limit is small in a run with small limits. One that always is would hide others."""
PIECE_BYTES: Final = 33_000
"""The size of the pieces in which bodies travel. A small part has two pieces, just more than a head can hold."""
FEW_KEYS: Final = 40
"""The most keys that a workload may have for short scans to be used. With more, lists would be too slow."""
SHORT_SCAN_BYTES: Final = 400
"""The size limit of a short scan's response. It fits one or two paths, so replicas' pages end at different paths."""

_PAGE: Final = (2, 3, 5)
_CONCURRENCY: Final = (1, 2)
SMALL: Final[Mapping[str, tuple[int, ...]]] = {
    "part_bytes": (2 * PIECE_BYTES,),
    "piece_bytes": (PIECE_BYTES,),
    "write_buffer_bytes": (500, 1000),
    "scan_bytes_max": (4 * SHORT_SCAN_BYTES,),
    "scan_deletions_max": _PAGE,
    "long_head_bytes": (400,),
    "list_page_paths": _PAGE,
    "seek_page_paths": _PAGE,
    "head_versions_max": (1, 2, 3),
    "versions_page_paths": _PAGE,
    "scan_page_rows": _PAGE,
    "job_page_rows": _PAGE,
    "verify_page_rows": _PAGE,
    "repair_batch": _PAGE,
    "local_slots_batch": (7, 24),
    "remote_slots_batch": (5, 7),
    "parts_batch": (*_PAGE, 8),
    "stripes_batch": (8,),
    "conversion_batch": _CONCURRENCY,
    "delivery_batch": _PAGE,
    "commit_batch": _CONCURRENCY,
    "checkpoint_batch": (1, 8),
    "rounds_batch": (2, 8),
    "read_concurrency": _CONCURRENCY,
    "job_concurrency": _CONCURRENCY,
    "heal_concurrency": _CONCURRENCY,
    "part_concurrency": _CONCURRENCY,
    "delivery_concurrency": _CONCURRENCY,
    "lifecycle_concurrency": _CONCURRENCY,
    "path_queue_max": _CONCURRENCY,
    "peer_queue_max": (32,),
    "accept_queue_max": (4,),
    "commit_queue_max": (12,),
    "read_queue_max": (20,),
    "replica_lag_bytes_max": (4 * PIECE_BYTES,),
    "leases_max": _CONCURRENCY,
    "lease_bytes_max": (1000,),
    "read_leases_max": _CONCURRENCY,
    "read_repairs_max": _CONCURRENCY,
    "hints_max": _CONCURRENCY,
    "shipment_timers_max": (8,),
    "grace_timers_max": (8,),
    "shard_timers_max": (40,),
    "recent_parts_max": _PAGE,
    "checksum_block_bytes": (1000,),
    "checksum_parts_max": _PAGE,
    "hot_pieces_bytes_max": (0, 2 * PIECE_BYTES),
    "shard_lookups_max": (0, 1),
    "eviction_failures_max": (8,),
    "cache_page_bytes": (4096,),
    "cache_block_pages": _PAGE,
    "cache_row_bytes_max": (1, 4096),
    "cache_read_ahead_blocks": _CONCURRENCY,
    "cache_memory_bytes": (1, 5000),
    "cache_metadata_bytes_min": (1,),
    "cache_generations_max": _CONCURRENCY,
    "receiver_wait_s": (0,),
    "scrub_checkpoint_s": (1,),
}
"""The values that each advanced setting may get."""
USUAL_UNITS: Final = (ADVANCED_DEFAULTS.cache_page_bytes, ADVANCED_DEFAULTS.piece_bytes, ADVANCED_DEFAULTS.part_bytes)
"""The sizes in bytes into which the server cuts bodies by default. An encrypted frame is as large as a page."""
ALL_UNITS: Final = (
    *USUAL_UNITS,
    *(size for name in ("part_bytes", "piece_bytes", "checksum_block_bytes") for size in SMALL[name]),
    *(size * pages for size in SMALL["cache_page_bytes"] for pages in (1, *SMALL["cache_block_pages"])),
)
"""The sizes in bytes into which the server may cut bodies in a run with small limits."""


def near_boundary(rng: random.Random, offset: int, units: Sequence[int] = ALL_UNITS) -> int:
    """Round an offset down to a multiple of a random unit, give or take a byte. An offset below all units is kept."""
    fitting = [unit for unit in units if unit <= offset]
    return offset - offset % rng.choice(fitting) + rng.randint(-1, 1) if fitting else offset


def sometimes_aligned(*offsets: int) -> list[int]:
    """Move about half of some random offsets next to a boundary, and sort them. The offsets seed the choice."""
    rng = random.Random(sum(offsets))
    return sorted(rng.choice((each, near_boundary(rng, each))) for each in offsets)


def draw_small(seed: int) -> dict[str, int]:
    """Return small values for a random subset of the advanced settings, by the settings' names.

    Each setting has a random generator of its own, so that adding a setting does not change the others' values.
    """
    generators = {name: random.Random(f"{seed}/{name}") for name in SMALL}
    return {name: rng.choice(SMALL[name]) for name, rng in generators.items() if rng.random() < SMALL_SHARE}


def draw_short_heads(seed: int) -> dict[str, int]:
    """Return a value from 1 to 3 for the setting `head_versions_max`, or for a fifth of the seeds an empty dict.

    With so few versions in a head, versioned keys soon need an index of their older versions.
    """
    most = random.Random(f"{seed}/heads").choice((*SMALL["head_versions_max"], 1, None))
    return {"head_versions_max": most} if most else {}


def draw_advanced(seed: int, *, is_small: bool, has_few_keys: bool) -> AdvancedSettings:
    """Return the server's advanced settings for a run, as drawn from its seed.

    Args:
        is_small: Whether a random subset of the limits gets small values.
        has_few_keys: Whether the workload has few keys. If so, half of the seeds get tiny pages for scans, and most
            seeds allow only a few versions in a head.
    """
    drawn = (draw_short_heads(seed) if has_few_keys else {}) | (draw_small(seed) if is_small else {})
    if has_few_keys and random.Random(f"{seed}/scans").choice((False, True)):
        drawn["scan_bytes_max"] = SHORT_SCAN_BYTES
    return AdvancedSettings(**drawn)
