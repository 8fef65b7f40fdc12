"""Bugs in the catalog that the reference model has found."""

import pytest

from tracegen.amberio.model.steps import Chosen, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_a_retry_gets_the_id_of_the_data_filter_that_was_created() -> None:
    body = {"principals": ["bob"], "excluded-columns": ["region"], "row-filter": ""}
    replay(
        Setup(1),
        Step(1, "root", "operator:CreateWarehouse"),
        Step(2, "alice", "iceberg:CreateNamespace", name="sales"),
        Step(3, "alice", "iceberg:CreateTable", name="sales.orders"),
        Step(4, "alice", "iceberg:CreateDataFilter", name="sales.orders", body=body, is_repeated=True),
        Step(5, "alice", "iceberg:ListDataFilters", name="sales.orders"),
    )


@pytest.mark.deep
def test_the_url_of_a_shared_file_is_refused_once_its_master_key_is_removed() -> None:
    replay(
        Setup(1, features=("key_rotation",)),
        Step(1, "root", "operator:CreateWarehouse"),
        Step(2, "root", "admin:CreateShare", name="partners"),
        Step(3, "root", "admin:AddSharedTable", share="partners", schema="a", name="x", source="s3://lake/clicks"),
        Step(4, "root", "admin:CreateRecipient", name="initech", shares=["partners"], lifetime_s=3600),
        Step(5, "anonymous", "sharing:Query", token=Chosen(4, "token"), share="partners", schema="a", name="x"),
        Step(6, "root", "operator:RotateKey", names=["default"], version=2),
        Step(7, "anonymous", "sharing:GetFile", url=Chosen(5, "url")),
    )


def test_a_warehouse_is_restored_only_to_a_time_that_had_the_files_of_its_tables() -> None:
    replay(
        Setup.named(1, 1, "logged_tables"),
        Step(1, "root", "operator:CreateWarehouse"),
        Step(2, "alice", "iceberg:CreateNamespace", name="sales"),
        Step(3, "root", "admin:RunRestoreDrill"),
        Step(4, "alice", "iceberg:CreateTable", name="sales.orders"),
        Step(5, "root", "admin:RunRestoreDrill"),
        Step(6, "root", "admin:RestoreBucket", bucket="lake", at=Chosen(3, "Seq")),
        Step(7, "root", "admin:RestoreBucket", bucket="lake", at=Chosen(5, "Seq")),
        Step(8, "alice", "iceberg:LoadTable", name="sales.orders"),
    )


@pytest.mark.deep
def test_the_model_expects_the_refusals_that_protect_filters_and_denials() -> None:
    owner = {"role": "NamespaceOwner", "principals": ["bob"]}
    denial = {"Effect": "Deny", "Principal": {"AWS": "bob"}, "Action": ["iceberg:Drop*"], "Resource": "*"}
    hiding = {"principals": ["bob"], "excluded-columns": ["region"], "row-filter": ""}
    replay(
        Setup(1),
        Step(1, "root", "operator:CreateWarehouse"),
        Step(2, "alice", "iceberg:CreateNamespace", name="sales"),
        Step(3, "alice", "iceberg:CreateNamespace", name="web"),
        Step(4, "alice", "iceberg:CreateTable", name="sales.orders"),
        Step(5, "alice", "iceberg:PutRoleBinding", name="", kind="namespace", body=owner),
        Step(6, "alice", "iceberg:PutPolicy", name="sales", kind="namespace", body={"policy": {"Statement": [denial]}}),
        Step(7, "bob", "iceberg:RenameTable", name="sales.orders", to="web.orders"),
        Step(8, "alice", "iceberg:CreateDataFilter", name="sales.orders", body=hiding),
        Step(9, "bob", "iceberg:PutRoleBinding", name="sales", kind="namespace", body=owner),
        Step(10, "bob", "iceberg:PutRoleBinding", name="web", kind="namespace", body=owner),
    )
