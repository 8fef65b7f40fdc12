"""Some mutants matter only in a scenario of their own kind: it shows them, and does not accuse the honest server."""

from pathlib import Path
from typing import Final

import pytest

from tracegen import scenario as scenarios
from tracegen.swarm.trial import try_seed

pytestmark = pytest.mark.simulations

SHOWN_BY: Final = {
    "amendment-guarded-by-etag": "old-versions-kept",
    "breaker-unknown-results": "retries-in-an-outage",
    "bucket-with-only-markers-is-empty": "old-versions-kept",
    "deleted-names-nothing": "old-versions-kept",
    "evict-copied-by-upload": "evict-copied-parts",
    "evicting-unused-since": "evict-beside-reuse",
    "failed-after-sent": "answers-lost",
    "fetched-unchecked": "evicted-and-overwritten",
    "floor-of-a-slot": "forget-and-restart",
    "forget-while-importing": "archive-taken-over",
    "healing-last-page": "catch-up-unaided",
    "held-is-unused": "parts-collected-early",
    "import-listed-only": "archive-taken-over",
    "import-over-deleted": "archive-taken-over",
    "import-over-newer": "archive-taken-over",
    "imported-window-etag": "imported-and-overwritten",
    "imported-window-range": "import-beside-writes",
    "link-lost-while-sending": "transfers-broken-off",
    "list-needs-all-but-one": "rack-lost",
    "mark-before-commit": "full-then-killed",
    "mark-over-evicted": "imported-and-versioned",
    "marks-of-others-forgotten-at-restart": "forget-and-restart",
    "merging-marks": "forget-and-restart",
    "own-disk-never-times-out": "own-disk-hangs",
    "part-requests-in-progress": "evict-beside-reuse",
    "parts-as-they-land": "transfers-broken-off",
    "parts-page-of-several-disks": "old-versions-kept",
    "probes-not-believed": "failure-detector",
    "recovering-lost-registers": "rot-while-cut-off",
    "refused-gives-turn-back": "queues-overflow",
    "registers-with-parts": "old-versions-kept",
    "rejoining-paths": "rejoin-under-faults",
    "rejoining-quorum": "rejoin-under-faults",
    "replay-window-one-too-long": "retry-at-the-window",
    "reserve-lent": "deletes-on-full-disks",
    "same-size-same-body": "queues-overflow",
    "scan-disks-in-service": "lists-with-a-failed-disk",
    "scrub-place-order": "rot-while-cut-off",
    "settling-since": "retries-in-an-outage",
    "shipping-slot-while-paused": "retries-in-an-outage",
    "slow-archive-is-fine": "archive-hangs",
    "uploads-never-ended": "uploads-cut-short",
    "version-marker-resumes-on-another-key": "old-versions-kept",
    "write-through-outcomes": "retries-in-an-outage",
}
SEEDS: Final = range(1, 9)
"""A kill between two steps depends on chance."""


@pytest.mark.parametrize("name", sorted(set(SHOWN_BY.values())))
def test_the_honest_server_is_not_accused(name: str, tmp_path: Path) -> None:
    assert try_seed(1, (), tmp_path, scenario=scenarios.find(name)).found == ()


@pytest.mark.parametrize("mutant", SHOWN_BY)
def test_a_mutant_is_found_where_it_matters(mutant: str, tmp_path: Path) -> None:
    for seed in SEEDS:
        outcome = try_seed(seed, (mutant,), tmp_path, scenario=scenarios.find(SHOWN_BY[mutant]))
        assert not outcome.is_crash, outcome.found
        if outcome.found:
            return
    pytest.fail(f"{len(SEEDS)} seeds do not show {mutant}")
