"""A bucket's logs are replayed against the application's own spec, with the example of a commit log."""

import json
import shutil
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.systems.bucket.log import Execute, GiveUp, Invoke, Reply, Request
from checker.systems.bucket.protocol import check_protocol
from checker.tests.systems.bucket.logs import log_of, ok

MANIFEST = Path(__file__).parents[4] / "examples/apps/commit-log/manifest.toml"


def commit(index: int, value: int, parent: int) -> Request:
    return Request("PutObject", f"log/{index}", body=json.dumps({"value": value, "parent": parent}))


@pytest.mark.gate
def test_only_the_schedule_with_a_stale_parent_is_refused(tmp_path: Path) -> None:
    race = Invoke(1, "rival", commit(2, 8, 7)), Execute(1, ok()), GiveUp(1, "reset"), (commit(2, 9, 7), Reply(412))
    logs = [log_of((commit(1, 7, 0), ok()), *race, (commit(3, 9, parent), ok())) for parent in (8, 7, 8)]
    checks, scope = check_protocol(logs, MANIFEST, tmp_path)
    assert [(each.status, each.observations) for each in checks] == [("accepted", 3), ("refused", 3), ("accepted", 3)]
    assert "parent = Newest" in checks[1].anomalies[0].explanation
    assert len(scope.specs) == 1


def test_a_manifest_that_does_not_separate_schedules_is_an_error(tmp_path: Path) -> None:
    manifest = shutil.copytree(MANIFEST.parent, tmp_path / "app") / MANIFEST.name
    manifest.write_text(MANIFEST.read_text().replace('"schedule"', '"key"'))
    with pytest.raises(CannotCheck, match="add split_by"):
        check_protocol([log_of()], manifest, tmp_path)
