"""The right verdicts for wrong traces of a site. Each test's `reason` is a heading in docs/known-issues.md."""

from pathlib import Path

import pytest

from tracegen.amberio.tests.sim import test_site_replays as site


@pytest.mark.deep
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="The replays of a site believe some statements of its nodes"
)
def test_a_removal_after_a_scan_that_overlooks_the_saved_tables_is_refused(tmp_path: Path) -> None:
    assert site.refused_events(tmp_path, site.CHECKPOINT, [site.read_tables(1), *site.removal(site.scan(""))])
