"""Sequences with operator actions that have shown bugs of the server."""

import pytest

from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_a_rotation_is_refused_until_all_nodes_encrypt_with_the_new_key() -> None:
    replay(
        Setup(1, 3, ("key_rotation",)),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:RotateKey", names=["default"], version=2),
    )


@pytest.mark.deep
def test_the_origin_index_continues_after_the_upload_of_a_long_key() -> None:
    replay(
        Setup(1, 1, ("archive", "write_back", "small_limits")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        *(Step(number, "alice", "s3:CreateMultipartUpload", Bucket="photos", Key="k" * 990) for number in range(2, 9)),
    )


@pytest.mark.deep
def test_a_node_that_first_starts_after_it_was_added_does_not_begin_an_origin() -> None:
    replay(
        Setup(seed=1, nodes=3, features=("archive", "write_back", "backups", "site_loss", "membership")),
        Step(1, "root", "admin:ExportConfiguration"),
        Step(2, "root", "operator:LoseSite"),
        Step(3, "root", "operator:AddNode", new="n4"),
    )


@pytest.mark.deep
def test_a_spare_that_was_never_added_need_not_fence_a_lost_disk() -> None:
    steps = Step(1, "alice", "s3:CreateBucket", Bucket="photos"), Step(2, "root", "operator:ReplaceDisk", node="n2")
    replay(Setup(1, 3, ("repairs", "membership")), *steps)


@pytest.mark.deep
def test_a_site_is_recovered_onto_a_single_node_whose_file_lists_spares() -> None:
    replay(
        Setup(seed=1, nodes=3, features=("archive", "write_back", "site_loss", "resizing", "returning_site")),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "root", "operator:LoseSite", nodes=1),
        Step(3, "root", "operator:LoseSite", returns=True),
    )
