"""Some mutants matter only in a scenario of their own kind: it shows them, and does not accuse the honest server."""

from pathlib import Path
from typing import Final

import pytest

from tracegen import scenario as scenarios
from tracegen.swarm.trial import try_seed

pytestmark = pytest.mark.simulations

SHOWN_BY: Final = {
    "accept-tolerates-collected-part": "slow-uploads",
    "amended-version-becomes-current": "deletes-on-one-replica",
    "amendment-guarded-by-etag": "old-versions-kept",
    "breaker-unknown-results": "retries-in-an-outage",
    "bucket-with-only-markers-is-empty": "old-versions-kept",
    "deleted-names-nothing": "old-versions-kept",
    "deletion-announced-before-quorum": "deletes-on-one-replica",
    "doubt-keeps-record": "late-put-after-delete",
    "etag-depends-on-cuts": "same-bytes-cut-differently",
    "evict-copied-by-upload": "evict-copied-parts",
    "evicting-unused-since": "evict-beside-reuse",
    "expired-waiter-keeps-turn": "paused-with-a-queue",
    "failed-after-sent": "answers-lost",
    "fetched-unchecked": "evicted-and-overwritten",
    "files-journal-ignored": "engine-files",
    "floor-of-a-slot": "forget-and-restart",
    "forget-while-importing": "archive-taken-over",
    "forgets-newer-tombstone": "deleted-again",
    "healing-last-page": "catch-up-unaided",
    "healing-stops-at-dead-node": "healing-beside-a-dead-node",
    "held-is-unused": "parts-collected-early",
    "iam-authorized-on-arrival": "keys-revoked",
    "iam-cache-never-checked": "keys-revoked",
    "iam-cache-when-cut-off": "keys-revoked",
    "iam-change-overwrites": "keys-revoked",
    "iam-failed-write-answered": "keys-revoked-on-full-disks",
    "iam-first-account-only": "roles-deleted",
    "iam-role-known-by-name": "roles-deleted",
    "iam-session-outlives-key": "keys-revoked",
    "iam-snapshot-collected": "keys-revoked-on-full-disks",
    "iam-snapshot-without-journal": "keys-revoked",
    "import-done-read-late": "read-across-the-import",
    "import-listed-only": "archive-taken-over",
    "import-over-deleted": "archive-taken-over",
    "import-over-newer": "archive-taken-over",
    "import-page-swallows-errors": "import-interrupted",
    "imported-window-etag": "imported-and-overwritten",
    "imported-window-range": "import-beside-writes",
    "lease-after-its-recall": "leases-recalled",
    "lease-forgotten-at-restart": "leases-recalled",
    "lease-forgotten-with-oldest": "leases-renewed",
    "lease-from-one-grant": "leases-recalled",
    "lease-granted-during-a-recall": "leases-recalled",
    "lease-never-ends": "leases-recalled",
    "lease-not-recalled": "leases-recalled",
    "lease-recalled-once": "leases-recalled",
    "lease-renewal-not-noted": "leases-renewed",
    "lifecycle-by-own-clock": "lifecycle-beside-writes",
    "lifecycle-counts-the-current": "lifecycle-beside-writes",
    "lifecycle-guarded-by-etag": "lifecycle-beside-writes",
    "lifecycle-rounds-down": "lifecycle-beside-writes",
    "link-lost-while-sending": "transfers-broken-off",
    "list-compares-paths-only": "lists-beside-missed-writes",
    "list-counts-deletion-twice": "deletes-on-one-replica",
    "list-needs-all-but-one": "rack-lost",
    "catalog-commit-without-compare": "tables-under-faults",
    "catalog-key-ignored": "tables-under-faults",
    "catalog-record-forgotten-early": "tables-under-faults",
    "catalog-rebase-drops-manifests": "tables-under-faults",
    "catalog-rebase-keeps-number": "tables-under-faults",
    "lock-by-own-clock": "locks-and-clocks",
    "lock-bypass-of-compliance": "locks-and-clocks",
    "lock-bypass-of-hold": "locks-and-clocks",
    "lock-extension-changes-mode": "locks-and-clocks",
    "lock-of-current-only": "locks-and-clocks",
    "lock-retention-drops-hold": "locks-and-clocks",
    "lock-shortened": "locks-and-clocks",
    "lock-starts-by-own-clock": "locks-and-clocks",
    "lone-marker-not-listed": "deletes-on-one-replica",
    "mark-before-commit": "full-then-killed",
    "mark-over-evicted": "imported-and-versioned",
    "marker-below-prefix-widens-scan": "deletes-on-one-replica",
    "marks-of-others-forgotten-at-restart": "forget-and-restart",
    "merging-marks": "forget-and-restart",
    "missing-part-taken-for-evicted": "rot-beside-eviction",
    "move-copies-from-one": "members-swapped",
    "move-copies-without-promises": "members-swapped",
    "move-drops-own-rows": "members-swapped",
    "move-ends-before-the-copy": "members-swapped",
    "move-keeps-old-replies": "members-swapped",
    "move-keeps-old-rows": "members-swapped",
    "move-leaves-floors": "members-rolling",
    "move-leaves-parts": "members-with-unnamed-parts",
    "move-leaves-paths-to-healing": "members-swapped",
    "move-never-abandoned": "members-receiver-dies",
    "move-only-new-replicas-receive": "members-at-random",
    "move-quorum-of-the-source": "members-swapped",
    "move-quorum-of-the-target": "members-swapped",
    "move-stalls-on-a-bad-part": "members-with-unnamed-parts",
    "naming-without-archive": "evicted-while-away",
    "new-tombstone-inherits-age": "deleted-again",
    "next-head-stays-set-aside": "refusals-end",
    "outbox-newest-first": "outbox-under-faults",
    "outbox-one-target-for-all": "outbox-under-faults",
    "outbox-trusts-writers": "outbox-under-faults",
    "own-disk-never-times-out": "own-disk-hangs",
    "part-requests-in-progress": "evict-beside-reuse",
    "parts-as-they-land": "transfers-broken-off",
    "parts-page-of-several-disks": "old-versions-kept",
    "probes-not-believed": "failure-detector",
    "rebuild-drops-agreed-deletions": "rotten-page",
    "recovering-lost-registers": "rot-while-cut-off",
    "refused-gives-turn-back": "queues-overflow",
    "packed-list-ignores-ballots": "s3-lists-of-a-stale-node",
    "registers-with-parts": "old-versions-kept",
    "rejoining-paths": "rejoin-under-faults",
    "rejoining-quorum": "rejoin-under-faults",
    "repeated-part-shifts-offsets": "evicted-while-away",
    "replay-window-one-too-long": "retry-at-the-window",
    "replica-applied-twice": "outbox-under-faults",
    "replica-replicated": "outbox-under-faults",
    "reserve-lent": "deletes-on-full-disks",
    "reship-without-archive-source": "evicted-while-away",
    "row-scrub-skips-bodies": "rot-unread",
    "same-size-same-body": "queues-overflow",
    "scan-disks-in-service": "lists-with-a-failed-disk",
    "scrub-place-order": "rot-while-cut-off",
    "settling-since": "retries-in-an-outage",
    "shipping-slot-while-paused": "retries-in-an-outage",
    "sized-delete-not-atomic": "deletes-on-one-replica",
    "slow-archive-is-fine": "archive-hangs",
    "start-after-beats-token": "deletes-on-one-replica",
    "through-leaks-cluster-errors": "write-through-interrupted",
    "total-refusal-sets-aside": "refusals-end",
    "uploads-never-ended": "uploads-cut-short",
    "version-marker-resumes-on-another-key": "old-versions-kept",
    "write-through-not-queued": "write-through-interrupted",
    "write-through-outcomes": "retries-in-an-outage",
}
SEEDS: Final = range(1, 17)
"""A kill between two steps depends on chance."""


@pytest.mark.parametrize("name", sorted({*SHOWN_BY.values(), "members-at-random", "members-dead-for-good"}))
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
