"""The right verdicts for wrong traces of a site. Each test's `reason` is a heading in docs/known-issues.md."""

import json
from pathlib import Path

import pytest

from tracegen.systems.amberio.tests.sim import test_site_replays as site

REMOVAL = ("DeferRemoval", "BeginSave", "EndSave", "ShipRemoval")


@pytest.mark.deep
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="The replays of a site believe some statements of its nodes"
)
def test_a_removal_after_a_save_that_published_nothing_is_refused(tmp_path: Path) -> None:
    assert site.refused_events(tmp_path, site.CHECKPOINT, [site.of_checkpoint(event, removal="r") for event in REMOVAL])


@pytest.mark.deep
@pytest.mark.xfail(strict=True, raises=AssertionError, reason="The replay misses some errors that the audit reports")
def test_a_start_in_the_old_version_after_a_finalization_is_refused(tmp_path: Path) -> None:
    restarted = site.STARTS[1] | {"incarnation": 2, "seq": 1, "cluster_version": 1}
    (tmp_path / "n2.2.ndjson").write_text(json.dumps(restarted) + "\n")
    assert site.refused_events(tmp_path, site.UPGRADE, [*site.STARTS, site.CONFIRM, *site.finalization("n1.1.2")])
