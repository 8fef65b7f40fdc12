"""The defects in docs/known-issues.md that concern other writers at an origin. Each test states the right behaviour."""

from pathlib import Path

import pytest

from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.rules import exclusive
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import run_sequence

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A recovered site forgets which foreign objects it may replace"
)
def test_an_object_that_was_read_can_be_replaced_after_a_recovery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exclusive, "admitting_reads", lambda _: ())
    steps = [
        Step(1, "bob", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through"),
        Step(3, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs={"Body": Content(1, 5)}),
        Step(4, "root", "operator:LoseSite"),
        Step(5, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(2, 5)),
    ]
    result = run_sequence(Setup.named(1, 1, "foreign_writers,site_loss"), steps)
    expect("the last step that was taken", result.steps[-1].number, steps[-1].number)
    assert not result.failure


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A list of versions can show the beginning of the reserved prefix"
)
def test_reserved_keys_make_no_common_prefix(tmp_path: Path) -> None:
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as nodes:
        bucket = attached(nodes, moto)
        bucket.origin.put(".amberio/left")
        assert "CommonPrefixes" not in bucket.clients[0].list_object_versions(Delimiter="b")
