"""Scales the server's built-in limits down, so that a run with a dozen small objects reaches them.

A second page, a full queue or a body of several parts takes thousands of objects or megabytes in production, and so
bugs hide there. FoundationDB's simulator randomises its knobs for the same reason. No promise may depend on a limit's
value: the server only gets slower, or sheds load sooner.
"""

import random
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Final

from impl.storage import queries
from tracegen.systems.amberio.scenario import AmberioScenario

SMALL_SHARE: Final = 0.6
"""Each limit is small in this share of the runs with small limits: one that is always reached would hide others."""
PIECE_BYTES: Final = 33_000
"""Bodies travel in pieces of this size, and a small part has two of them: just over what a head can hold."""
FEW_KEYS: Final = 40
"""With more keys, short scans would make lists too slow for clients."""
SHORT_SCAN_BYTES: Final = 400
"""One or two paths, so that each node's answer to a scan ends at another one."""

_PAGE: Final = (2, 3, 5)
_AT_ONCE: Final = (1, 2)
_SLOTS: Final = (7, 24)
_PIECE: Final = (PIECE_BYTES,)
SMALL: Final[Mapping[str, Mapping[str, tuple[int, ...]]]] = {
    "impl.model": {"PART_BYTES": (2 * PIECE_BYTES,)},
    "impl.api.s3.listing": {"SEEK_ITEMS": _PAGE},
    "impl.api.s3.object.lists": {"VERSION_PATHS_MAX": _PAGE, "_PAGE": _PAGE},
    "impl.services.jobs.dispatcher": {"AT_ONCE": _AT_ONCE, "CHANGES_MAX": _PAGE},
    "impl.services.jobs.lifecycle": {"AT_ONCE": _AT_ONCE, "PAGE": _PAGE},
    "impl.services.objects.uploads": {"_PAGE": _PAGE, "DELETE_CONCURRENCY": _AT_ONCE},
    "impl.services.registers": {"PAGE": _PAGE},
    "impl.cluster.channel": {"PENDING_MAX": (32,)},
    "impl.cluster.serving": {"PART_CONCURRENCY": _AT_ONCE},
    "impl.cluster.wire": {"PIECE_BYTES": _PIECE, "RECORD_BYTES": (500,)},
    "impl.node.cache.write_back": {"PAGE_MAX": _PAGE, "WAITS_MAX": (8,), "FINALIZING_MAX": (8,)},
    "impl.node.cache.evictor": {
        "PAGE": _PAGE,
        "SLOT_CONCURRENCY": _SLOTS,
        "FILES_MAX": _PAGE,
        "PART_CONCURRENCY": _AT_ONCE,
        "UNCONFIRMED_MAX": (8,),
    },
    "impl.node.cache.importer": {"AT_ONCE": _AT_ONCE},
    "impl.node.cache.refusals": {"PAGE": _PAGE},
    "impl.node.membership.rejoiner": {"PATHS_MAX": _PAGE, "REJOIN_CONCURRENCY": _AT_ONCE},
    "impl.node.limits": {
        "PATH_WAITERS_MAX": _AT_ONCE,
        "LEASES_MAX": _AT_ONCE,
        "LEASE_BYTES_MAX": (1000,),
        "ROUNDS_BLOCK": (2, 10),
        "BEHIND_BYTES_MAX": (4 * PIECE_BYTES,),
    },
    "impl.node.replica.local": {"SCAN_ROWS": _PAGE},
    "impl.node.membership.driver": {"ABSENT_S": (0,)},
    "impl.node.membership.inventory": {"PAGE": _PAGE, "HEADS_BYTES_MAX": (400,)},
    "impl.node.membership.mover": {"PAGE": _PAGE},
    "impl.node.membership.transfer": {"PATH_CONCURRENCY": _AT_ONCE, "SLOT_CONCURRENCY": (7,)},
    "impl.node.replica.deletions": {"PAGE": _PAGE, "WAITING_MAX": _AT_ONCE},
    "impl.node.replica.grants": {"GRANTED_PATHS_MAX": _AT_ONCE},
    "impl.node.coordinator.read_leases": {"HELD_MAX": _AT_ONCE},
    "impl.node.replica.replica": {"ACCEPTING_MAX": (4,)},
    "impl.node.parts.cutting": {"CUT_BYTES_MIN": _PIECE},
    "impl.node.parts.lent_part": {"PIECE_BYTES": _PIECE},
    "impl.node.coordinator.lister": {"READ_CONCURRENCY": _AT_ONCE, "SCAN_LIMIT_MAX": _PAGE},
    "impl.node.maintenance.read_repair": {"NOTICES_MAX": _AT_ONCE, "HEALING_MAX": _AT_ONCE},
    "impl.node.maintenance.shard_collector": {"SLOT_CONCURRENCY": _SLOTS, "ASKS_MAX": (8,), "MARKS_MAX": (40,)},
    "impl.node.maintenance.stripe_converter": {"PAGE": _PAGE, "PART_CONCURRENCY": _AT_ONCE},
    "impl.node.erasure.holder": {"HINTS_MAX": _AT_ONCE, "STATS_MAX": (0, 1)},
    "impl.node.erasure.names": {"PAGE": _PAGE},
    "impl.node.maintenance.stripe_repairer": {"SLOT_CONCURRENCY": _PAGE, "REPAIR_CONCURRENCY": _AT_ONCE},
    "impl.node.maintenance.garbage_collector": {
        "PAGE": _PAGE,
        "UPLOADS_PAGE": _PAGE,
        "FILES_MAX": (8,),
        "SLOT_CONCURRENCY": _SLOTS,
        "MISSING_MAX": _PAGE,
    },
    "impl.node.maintenance.healer": {"PATHS_MAX": _PAGE, "HEAL_CONCURRENCY": _AT_ONCE},
    "impl.node.maintenance.recoverer": {"AT_ONCE_MAX": _AT_ONCE, "BATCH": _PAGE},
    "impl.node.maintenance.scrubber": {"ROWS_PAGE": _PAGE, "SLOT_CONCURRENCY": _SLOTS, "REMEMBER_S": (1,)},
    "impl.node.maintenance.tombstone_collector": {"PAGE": _PAGE, "COLLECT_CONCURRENCY": _AT_ONCE, "WATCHED_MAX": (8,)},
    "impl.storage.parts": {"BLOCK_BYTES": (1000,), "PARTS_MAX": _PAGE},
    "impl.storage.commits": {"GROUP_JOBS_MAX": _AT_ONCE, "QUEUE_JOBS_MAX": (12,), "PROMISED_BLOCK": (1, 8)},
    "impl.storage.sqlite.scans": {"HEAD_BYTES_MAX": (400,)},
    "impl.storage.files": {"PENDING_MAX": (1, 8)},
    "impl.storage.registers": {"READS_MAX": (20,)},  # above REJOIN_CONCURRENCY, or a node refuses its own recovery
    "impl.storage.sqlite.rows": {"LONG_HEAD_BYTES": (200,)},
    "impl.storage.listing": {"DELETIONS_MAX": _PAGE, "SCAN_BYTES_MAX": (4 * SHORT_SCAN_BYTES,)},
    "impl.storage.uses": {"RECENT_MAX": _PAGE, "UNUSED_MAX": (8,)},
    "impl.trace": {"BUFFER_BYTES_MAX": (1000,)},
}
"""module -> constant -> the values that it may get."""
_IMPORTERS: Final = ("impl.", "tracegen.systems.amberio.sim.")

Change = tuple[object, str, int]
"""A module or a class, the name of a limit there, and its new value."""


def draw_small(seed: int) -> dict[tuple[str, str], int]:
    """The limits that are small with this seed, by module and name. Adding a limit does not change the others."""
    drawn = {}
    for module, limits in SMALL.items():
        for name, values in limits.items():
            rng = random.Random(f"{seed}/{module}.{name}")
            if rng.random() < SMALL_SHARE:
                drawn[module, name] = rng.choice(values)
    return drawn


def limits_of(scenario: AmberioScenario, seed: int) -> AbstractContextManager[None]:
    """Within this context, all of the server's code in this process has the limits of this run."""
    scans = short_scans(seed) if len(scenario.keys) <= FEW_KEYS else []
    return changed_limits((small_limits(seed) if scenario.cluster.limits == "small" else []) + scans)


def short_scans(seed: int) -> list[Change]:
    """The change that makes scans short, in half of the seeds."""
    is_short = random.Random(f"{seed}/scans").choice((False, True))
    return [(queries, "SCAN_BYTES_MAX", SHORT_SCAN_BYTES)] if is_short else []


def small_limits(seed: int, package: str = "impl.") -> list[Change]:
    """The changes that make the limits of a package small, as far as this seed draws them."""
    drawn = ((module, name, value) for (module, name), value in draw_small(seed).items() if module.startswith(package))
    return [(holder, name, value) for module, name, value in drawn for holder in _holders(module, name)]


@contextmanager
def changed_limits(changes: Sequence[Change]) -> Iterator[None]:
    """Within this context, the changes apply."""
    usual = [(holder, name, getattr(holder, name)) for holder, name, _ in changes]
    try:
        for holder, name, value in changes:
            setattr(holder, name, value)
        yield
    finally:
        for holder, name, value in usual:
            setattr(holder, name, value)


def _holders(module: str, name: str) -> list[object]:
    """The module that defines a constant, and those that have imported it. None if a mutant has removed it."""
    value = vars(sys.modules[module]).get(name)
    if value is None:
        return []
    return [
        each
        for other, each in list(sys.modules.items())
        if other.startswith(_IMPORTERS) and vars(each).get(name) is value
        if other == module or name not in getattr(each, "__annotations__", ())
    ]
