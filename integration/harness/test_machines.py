"""The state machines that test `impl` can fail: each notices the mutants of the code that it exercises."""

from typing import Final

import pytest

from impl.protocol.tests.refuting import is_refuted
from tracegen.mutants import catalogue
from tracegen.mutants.process import call_with

ACCEPTOR: Final = ("impl.protocol.tests.test_acceptor_machine", "AcceptorMachine", 3000, 40)
PROPOSER: Final = ("impl.protocol.tests.test_proposer_machine", "ProposerMachine", 9000, 50)
STORAGE: Final = ("impl.storage.tests.test_storage_machine", "StorageMachine", 900, 40)
FILES: Final = ("impl.storage.tests.test_conformance_engines", "EngineMachine", 300, 15)
"""Module, class, the most walks, and steps. A test ends at its first finding, so a generous limit costs nothing."""
RARE: Final = ("claim-not-unpromised", "adopt-below-promise", "tag-is-a-modification")
"""The ProposerMachine notices these in one walk of a thousand, or never: nothing adopts there, or asks for the time."""
ELSEWHERE: Final = (
    "row-unchecked",  # not covered by the StorageMachine, but by impl/storage/tests/test_corrupt_rows.py
    "summary-unchecked",  # nor do summaries, but in test_scans.py
    # the others need several objects or nodes, or a full, failing or lost disk: simulated clusters cover them
    "amended-version-becomes-current",
    "backlog-misses-size-change",
    "bad-sector-not-replaced",
    "ballots-have-run-ahead",
    "cache-filled-before-commit",
    "cold-step-on-old",
    "condition-before-replay",
    "failed-while-one-waits",
    "first-attempt-forgotten",
    "floor-of-a-slot",
    "forget-after-rewrite",
    "forgotten-delete-applied-again",
    "full-disk-keeps-what-follows",
    "gc-page-by-found",
    "generation-of-vacant",
    "highest-generation",
    "io-error-means-not-stored",
    "list-skips-corruption",
    "lock-of-current-only",
    "watermark-before-commit",
    "marker-below-prefix-widens-scan",
    "memory-not-counted",
    "next-head-stays-quarantined",
    "none-match-etag-needs-object",
    "null-version-in-place",
    "one-full-disk-means-failed",
    "parts-page-of-several-disks",
    "plain-files-need-space-to-start",
    "promise-drops-archive-record",
    "rebuild-drops-agreed-deletions",
    "refused-duplicate-means-failed",
    "registers-with-parts",
    "replay-forgets-first-proposal",
    "replay-window-one-too-long",
    "reserve-lent",
    "corrupt-log-header-is-empty-log",
    "row-scrub-skips-bodies",
    "same-size-same-body",
    "scan-disks-in-service",
    "stale-beside-a-failed-disk",
    "stripe-conversion-drops-versions",
    "stripe-conversion-overwrites",
    "unused-since-restarts",
    "walk-ends-at-corrupt-row",
    "window-from-the-last-attempt",
)


def of(*files: str) -> list[str]:
    """The mutants that change only files whose names begin with one of these."""
    every = {name: catalogue.find(name).files for name in catalogue.names("cluster")}
    return [name for name, changed in every.items() if all(file.startswith(files) for file in changed)]


CORE: Final = ("impl/protocol/acceptor", "impl/protocol/change", "impl/protocol/proposer")
WALKS: Final = [
    *((ACCEPTOR, name) for name in of("impl/protocol/acceptor") if name not in ELSEWHERE),
    *((PROPOSER, name) for name in of(*CORE) if name not in (*RARE, *ELSEWHERE)),
    *((STORAGE, name) for name in of("impl/storage/") if name not in (*ELSEWHERE, *of("impl/storage/files"))),
    *((FILES, name) for name in of("impl/storage/files") if name not in ELSEWHERE),
]
FIRST: Final = ("accept-below-promise", "reuse-generation", "cache-not-updated")


@pytest.mark.parametrize(
    ("machine", "mutant"),
    [
        pytest.param(
            machine, name, id=f"{machine[1]}-{name}", marks=pytest.mark.gate if name in FIRST else pytest.mark.deep
        )
        for machine, name in WALKS
    ],
)
def test_a_machine_notices_what_is_broken(machine: tuple[str, str, int, int], mutant: str) -> None:
    assert call_with([mutant], is_refuted, *machine)
