"""Bugs that generated sequences have found in how a deletion outlasts the attachment of its time.

With the feature `collection`, a tombstone is collected while the next origin is attached. Reads then find nothing, but
the next write finds the tombstone again in the promises that its coordinator holds.
"""

import pytest

from tracegen.amberio.model.steps import Content, Document, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate

KEY: Document = {"Bucket": "photos", "Key": "a"}
THEIRS: Document = {"Key": "a", "Body": Content(2, 1000)}


def attach(number: int, *existing: Document) -> Step:
    origin: Document = {"url": f"s3://sites/{number}/", "mode": "write_through", "existing": list(existing)}
    return Step(number, "root", "operator:AttachExclusive", bucket="photos", **origin)


@pytest.mark.deep
def test_a_deletion_from_before_the_attachment_hides_no_object_from_a_detach() -> None:
    replay(
        Setup(1, 1, ("collection", "exclusive_origins")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "s3:PutObject", **KEY),
        Step(3, "alice", "s3:DeleteObject", **KEY),
        attach(4, THEIRS),
        Step(5, "root", "operator:DetachExclusive", bucket="photos", objects="fetch"),
    )


@pytest.mark.deep
def test_a_deletion_at_a_former_origin_causes_no_conflict_at_the_next_origin() -> None:
    replay(
        Setup(1, 1, ("collection", "exclusive_origins")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        attach(2),
        Step(3, "alice", "s3:PutObject", **KEY),
        Step(4, "alice", "s3:DeleteObject", **KEY),
        Step(5, "root", "operator:FlushExclusive", bucket="photos", finalizes=True),
        Step(6, "root", "operator:DetachExclusive", bucket="photos", objects="fetch"),
        attach(7, THEIRS),
        Step(8, "alice", "s3:PutObject", **KEY, Body=Content(3, 1)),
    )


@pytest.mark.deep
def test_a_put_over_a_deletion_at_a_former_origin_keeps_the_generation_of_its_response() -> None:
    replay(
        Setup(1, 1, ("native", "exclusive_origins")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        attach(2),
        Step(3, "alice", "s3:PutObject", **KEY),
        Step(4, "alice", "s3:DeleteObject", **KEY),
        Step(5, "root", "operator:DetachExclusive", bucket="photos", objects="leave"),
        Step(6, "alice", "native:PutBlob", **KEY, Body=Content(3, 1)),
        Step(7, "alice", "native:GetBlob", **KEY),
    )
