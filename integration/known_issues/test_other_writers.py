"""The defects in docs/known-issues.md that concern other writers at an origin. Each test states the right behaviour."""

from pathlib import Path

import pytest

from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.steps import Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import run_sequence

pytestmark = pytest.mark.gate

ATTACH = Step(4, "root", "operator:AttachExclusive", bucket="photos", url="s3://sites/a/", mode="write_through")
TAKE_THEIRS = Step(5, "root", "operator:WriteAtOrigin", Bucket="photos", Key="a", theirs={"Body": Content(1, 5)})


def failure_of(*steps: Step) -> str:
    """Create a bucket, take the steps, and return the failure. No step before the last one may fail."""
    setup = Setup.named(1, 1, "versioning,foreign_writers,site_loss")
    result = run_sequence(setup, [Step(1, "bob", "s3:CreateBucket", Bucket="photos"), *steps])
    expect("the last step that was taken", result.steps[-1].number, steps[-1].number)
    return result.failure


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A recovered site forgets which foreign objects it may replace"
)
def test_an_object_that_was_taken_can_be_replaced_after_a_recovery() -> None:
    put = Step(7, "bob", "s3:PutObject", Bucket="photos", Key="a", Body=Content(2, 5))
    assert not failure_of(ATTACH, TAKE_THEIRS, Step(6, "root", "operator:LoseSite"), put)


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Requests for versions do not always refresh the cache")
def test_no_read_returns_an_older_version_than_one_that_was_read_by_its_id(tmp_path: Path) -> None:
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as nodes:
        bucket = attached(nodes, moto, ttl_s=3600)
        bucket.origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
        bucket.origin.put("k", b"old")
        expect("the first read", bucket.clients[0].get("k"), b"old")
        version = bucket.origin.put_object(Key="k", Body=b"new")["VersionId"]
        expect("the read by id", bucket.clients[0].get_object(Key="k", VersionId=version)["Body"].read(), b"new")
        assert bucket.clients[0].get("k") == b"new"
