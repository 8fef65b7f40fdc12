"""Operator actions on the targets of notification and replication, and on access logs."""

import asyncio
import re
from typing import Final
from urllib.parse import quote

from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.model.steps import ROOT, Step
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.features import JOBS_EVERY_S

LOGS: Final = "access-logs"
POLLS_MAX: Final = 60


async def switch_targets(operator: ModelOperator, is_up: bool) -> None:
    """Bring the notification and replication targets up or down. While they are down, changes wait in outboxes."""
    operator.deployment.targets.is_down = not is_up


async def check_access_log(operator: ModelOperator, bucket: str, keys: list[str], is_partitioned: bool) -> None:
    """Check access logging by reading the given keys while `bucket` logs to a temporary bucket.

    Args:
        is_partitioned: Whether the keys of the log files are partitioned by date.

    Raises:
        BrokenPromise: A read has no log record with its status and with its signature masked.
    """
    await operator.call("s3:CreateBucket", Bucket=LOGS)
    await operator.call("native:PutOwner", Bucket=LOGS, Owner=operator.state.buckets[bucket].owner)
    form: object = (
        {"PartitionedPrefix": {"PartitionDateSource": "EventTime"}} if is_partitioned else {"SimplePrefix": {}}
    )
    enabled = {"TargetBucket": LOGS, "TargetPrefix": "of/", "TargetObjectKeyFormat": form}
    await operator.call("s3:PutBucketLogging", Bucket=bucket, BucketLoggingStatus={"LoggingEnabled": enabled})
    missing = [r"REST\.PUT\.LOGGING - "]  # the request that switches it off
    for key in keys:
        step = Step(0, ROOT, "s3:GetObject", Bucket=bucket, Key=key, via="presigned")
        result = (await operator.requests.execute(step, operator.state)).reply.error or "200 -"
        missing.append(rf'REST\.GET\.OBJECT {re.escape(quote(key))} "GET [^"]*Signature=XXXX[^"]*" {result} ')
    await operator.call("s3:PutBucketLogging", Bucket=bucket, BucketLoggingStatus={})
    for _ in range(POLLS_MAX):
        await asyncio.sleep(2 * JOBS_EVERY_S)
        for entry in (
            listed := (await operator.call("s3:ListObjectsV2", Bucket=LOGS, Prefix="of/")).get("Contents", ())
        ):
            text = (await operator.call("s3:GetObject", Bucket=LOGS, Key=entry["Key"]))["Body"].decode()
            missing = [each for each in missing if not re.search(each, text)]
            await operator.call("s3:DeleteObject", Bucket=LOGS, Key=entry["Key"])
        if not missing and not listed:
            await operator.call("s3:DeleteBucket", Bucket=LOGS)
            return
    raise BrokenPromise(f"the access log of {bucket} lacks {missing}")
