"""Sequences with changes of disks that have shown bugs of the server."""

import pytest

from tracegen.amberio.model.steps import Chosen, Content, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate


def test_garbage_is_not_reported_as_damaged_because_an_upload_has_the_same_bytes_in_another_slot() -> None:
    body, upload = Content(1, 70_000), Chosen(7, "UploadId")
    replay(
        Setup(1, 1, ("administration", "disk_changes")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos-2"),
        Step(2, "alice", "s3:PutObject", Bucket="photos-2", Key="a", Body=body),
        Step(3, "alice", "s3:DeleteObject", Bucket="photos-2", Key="a"),
        Step(4, "root", "operator:ReplaceFailedDisk", node="n1", position=0),
        Step(5, "root", "operator:ReplaceFailedDisk", node="n1", position=1),
        Step(6, "root", "operator:ReplaceFailedDisk", node="n1", position=2),
        Step(7, "alice", "s3:CreateMultipartUpload", Bucket="photos-2", Key="a/c"),
        Step(8, "alice", "s3:UploadPart", Bucket="photos-2", Key="a/c", UploadId=upload, PartNumber=1, Body=body),
        Step(9, "root", "operator:ExchangeDisk", node="n1", position=0, weight=3),
    )


@pytest.mark.deep
def test_a_node_that_every_quorum_needs_recovers_although_bodies_are_evicted() -> None:
    replay(
        Setup.named(1, 3, "repairs,membership,evicted_bodies"),
        Step(1, "root", "operator:ChangeFactor", factor=2),
        Step(2, "alice", "s3:CreateBucket", Bucket="ledger"),
        Step(
            3,
            "root",
            "operator:AttachExclusive",
            bucket="ledger",
            url="s3://sites/a/",
            mode="write_through",
            existing=[],
        ),
        *(
            Step(4 + n, "alice", "s3:PutObject", Bucket="ledger", Key=key, Body=Content(n, 70_000))
            for n, key in enumerate("ab")
        ),
        Step(6, "root", "operator:FlushExclusive", bucket="ledger", finalizes=True, then="EvictCache"),
        Step(7, "root", "operator:ReplaceDisk", node="n2"),
    )
