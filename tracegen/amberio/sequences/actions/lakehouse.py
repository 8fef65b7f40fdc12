"""The operator action that sets up the warehouse, the bucket in which tables are stored."""

from tracegen.amberio.model.lakehouse import OWNER, WAREHOUSE, WAREHOUSE_URL
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.clients.table_files import delta_table


async def create_warehouse(operator: ModelOperator) -> None:
    """Create the bucket for Iceberg tables, allow public policies in it, and upload a sample Delta Lake table."""
    for operation in ("s3:CreateBucket", "s3:DeletePublicAccessBlock"):
        await operator.requests.execute(Step(0, OWNER, operation, Bucket=WAREHOUSE), operator.state)
    for location, content in delta_table():
        await operator.call(
            "s3:PutObject", Bucket=WAREHOUSE, Key=location.removeprefix(f"{WAREHOUSE_URL}/"), Body=content
        )
