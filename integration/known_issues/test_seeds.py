"""Simulated runs whose findings have no known cause yet. Each test's `reason` is a heading in docs/known-issues.md."""

from pathlib import Path

import pytest

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A replica of the index can go back after a disk error and a power cut"
)
def test_a_replica_keeps_its_entries_across_a_disk_error_and_a_power_cut(tmp_path: Path) -> None:
    assert run_case(Case(120, "cluster:cache"), tmp_path).found == ()


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A node can believe in a checkpoint that its origin does not have"
)
def test_a_manifest_is_published_only_if_the_origin_has_it(tmp_path: Path) -> None:
    assert run_case(Case(26, "model"), tmp_path).found == ()


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A response of a shared bucket can fit no version of its object"
)
def test_each_response_of_a_shared_bucket_fits_a_version(tmp_path: Path) -> None:
    assert run_case(Case(159, "cluster:cache"), tmp_path).found == ()
