"""The state machines that test `impl` can fail: each notices the mutants of the code that it exercises."""

from typing import Final

import pytest

from impl.protocol.tests.refuting import is_falsified, is_refuted
from tracegen.amberio.cluster.next_release import as_next_release
from tracegen.amberio.mutants.process import call_with

ACCEPTOR: Final = ("impl.protocol.tests.test_acceptor_machine", "AcceptorMachine", 3000, 40)
PROPOSER: Final = ("impl.protocol.tests.test_proposer_machine", "ProposerMachine", 9000, 50)
STORAGE: Final = ("impl.storage.tests.test_storage_machine", "StorageMachine", 900, 40)
FILES: Final = ("impl.storage.tests.test_conformance_engines", "EngineMachine", 300, 15)
"""A state machine: its module, its class, the maximum number of walks, and the steps in a walk.

A test ends at its first finding, so a generous limit costs nothing.
"""
NOTICED: Final = {
    ACCEPTOR: (
        "accept-below-promise",
        "adopt-below-promise",
        "claim-not-unpromised",
        "promise-forgets-accepted",
        "promise-lower",
    ),
    PROPOSER: (
        "accept-below-promise",
        "condition-before-write-id",
        "delete-ignores-if-match",
        "delete-of-deleted-applies",
        "generation-skips",
        "ignore-if-none-match",
        "ignore-write-id",
        "lease-of-old-head",
        "lowest-head",
        "marker-is-present",
        "newest-version-deleted",
        "null-version-kept",
        "promise-forgets-accepted",
        "promise-lower",
        "read-quorum-one-short",
        "read-quorum-only",
        "recent-writes-too-short",
        "refused-but-written",
        "reuse-generation",
        "tombstone-forgets-generation",
        "version-not-kept",
    ),
    STORAGE: (
        "ack-before-commit",
        "blocks-unverified",
        "cache-not-updated",
        "collect-reused-part",
        "forget-promise-on-restart",
        "held-is-unused",
        "oldest-of-group-wins",
        "part-unverified",
        "prefix-listed-again",
        "refused-too-early",
        "scan-skips-adopted",
        "skip-fsync",
    ),
    FILES: ("files-journal-ignored",),
}
"""The mutants that each machine must notice. Others need several nodes or a failing disk, so simulations catch them."""


@pytest.mark.deep
@pytest.mark.parametrize(
    ("machine", "mutant"),
    [pytest.param(machine, name, id=f"{machine[1]}-{name}") for machine, names in NOTICED.items() for name in names],
)
def test_each_state_machine_catches_its_mutants(machine: tuple[str, str, int, int], mutant: str) -> None:
    assert call_with([mutant], is_refuted, *machine)


def is_refuted_in_the_next_release(walks: int) -> bool:
    """Run the machine of storage with two cluster versions, without which it has no upgrade to make."""
    module, machine, _, steps = STORAGE
    with as_next_release():
        return is_refuted(module, machine, walks, steps)


@pytest.mark.deep
def test_the_machine_of_storage_passes_with_an_upgrade() -> None:
    assert not call_with([], is_refuted_in_the_next_release, 40)


@pytest.mark.deep
@pytest.mark.parametrize("mutant", ["disks-keep-their-format", "prepare-at-start"])
def test_the_machine_of_storage_catches_the_mutants_of_an_upgrade(mutant: str) -> None:
    assert call_with([mutant], is_refuted_in_the_next_release, STORAGE[2])


@pytest.mark.deep
@pytest.mark.parametrize("mutant", ["delete-without-predecessor", "write-without-load"])
def test_the_model_of_versions_catches_its_mutants(mutant: str) -> None:
    """These mutants need versions in registers of their own, whereas `ProposerMachine` has only one register."""
    test = "test_concurrent_changes_and_reads_see_the_versions_of_a_plain_head"
    assert call_with([mutant], is_falsified, "impl.node.tests.test_versions", test)
