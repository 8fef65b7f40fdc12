"""Bugs in the catalog that the reference model has found."""

from tracegen.systems.amberio.model.steps import Step
from tracegen.systems.amberio.sequences.features import Setup
from tracegen.systems.amberio.sequences.run import replay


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
