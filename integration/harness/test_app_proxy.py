"""The proxy of `tracegen app` writes a log that TLC accepts, with a real client and a real store."""

import asyncio
from typing import Any

import boto3
import pytest
from botocore.credentials import Credentials

from checker.systems.bucket.log import BucketLog
from checker.systems.bucket.replay import check_logs
from checker.tla import tlc
from integration.support.moto_server import running
from tracegen.backends.s3.effects import delete_half
from tracegen.backends.s3.messages import BUCKET
from tracegen.core.history import RunClock
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.recording import BucketRecorder, Exchange
from tracegen.systems.s3.session import S3Target

pytestmark = pytest.mark.gate


def delete_and_undo(s3: Any, is_quiet: bool) -> None:
    """Delete an object in a batch, find its delete marker in a list, and delete the marker."""
    s3.put_object(Bucket=BUCKET, Key="k", Body=b"A")
    deleted = s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": "j"}, {"Key": "k"}], "Quiet": is_quiet})
    assert ("Deleted" in deleted) != is_quiet
    (marker,) = s3.list_object_versions(Bucket=BUCKET, Prefix="k")["DeleteMarkers"]
    s3.delete_object(Bucket=BUCKET, Key="k", VersionId=marker["VersionId"])
    assert s3.get_object(Bucket=BUCKET, Key="k")["Body"].read() == b"A"


@pytest.mark.deep
@pytest.mark.parametrize(("is_quiet", "is_partial"), [(True, False), (True, True), (False, True)])
def test_an_object_returns_when_the_marker_of_a_batch_is_deleted(is_quiet: bool, is_partial: bool) -> None:
    async def recorded(url: str) -> BucketLog:
        async def handle(exchange: Exchange) -> None:
            fails = is_partial and exchange.request.operation == "DeleteObjects"
            exchange.respond(await recorder.execute(exchange, delete_half if fails else None))

        lane = Lane(S3Target((url,), credentials=Credentials("key", "secret")), is_versioned=True)
        await lane.empty()
        recorder = BucketRecorder("undo", lane, RunClock(), handle)
        try:
            s3 = boto3.client(
                "s3",
                "us-east-1",
                endpoint_url=await recorder.listen("writer"),
                aws_access_key_id="key",
                aws_secret_access_key="secret",
            )
            await asyncio.to_thread(delete_and_undo, s3, is_quiet)
        finally:
            await recorder.drain()
            await lane.delete()
        return recorder.log

    with running() as store:
        log = asyncio.run(recorded(store.url))
    assert check_logs([log], tlc.locate(), None)[0].status == "accepted"
