"""The right verdicts for wrong traces of a site. Each test's `reason` is a heading in docs/known-issues.md."""

from pathlib import Path

import pytest

from tracegen.systems.amberio.tests.sim import test_site_replays as site

REMOVAL = ("DeferRemoval", "BeginSave", "EndSave", "ShipRemoval")


@pytest.mark.deep
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="The replays of a site believe some statements of its nodes"
)
@pytest.mark.parametrize(
    ("manifest", "lines"),
    [
        (site.FENCE, [site.lease("own"), site.release("own", "read"), site.of_fence("SendWrite", age_ms=1)]),
        (site.CHECKPOINT, [site.of_checkpoint(event, removal="r") for event in REMOVAL]),
    ],
    ids=["a write follows the release", "the tables were never saved"],
)
def test_a_neglected_duty_is_refused(manifest: str, lines: list[site.Line], tmp_path: Path) -> None:
    assert site.refused_events(tmp_path, manifest, lines)
