"""A request that is still at work when its bucket is deleted changes nothing under that name."""

from typing import Any
from unittest.mock import patch

import pytest

from impl.api.s3.tests.rig import BUCKET, Reply, S3Rig, run

LOCKING = {"x-amz-bucket-object-lock-enabled": "true"}
HELD = {"x-amz-object-lock-legal-hold": "ON"}


async def overtaken(rig: S3Rig, owner: object, step: str, is_recreated: bool, *request: Any) -> Reply:
    """Send a request, and delete its bucket `locked` after its first call of the method `step` of `owner`."""
    original, calls = getattr(owner, step), list[str]()

    async def then_delete(*arguments: Any, **named: Any) -> Any:
        result = await original(*arguments, **named)
        calls.append(step)
        if len(calls) == 1:
            assert (await rig.request("DELETE", "/locked")).status == 204
            if is_recreated:
                assert (await rig.request("PUT", "/locked")).status == 200
                assert (await rig.request("PUT", "/locked/new", body=b"of the next owner")).status == 200
        return result

    with patch.object(owner, step, then_delete):
        return await rig.request(*request)


@pytest.mark.parametrize("is_recreated", [False, True], ids=["deleted", "recreated"])
@pytest.mark.parametrize("operation", ["put", "copy", "complete"])
def test_a_locked_version_is_not_written_if_its_bucket_was_deleted_while_it_was_prepared(
    operation: str, is_recreated: bool
) -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", f"{BUCKET}/source", body=b"secret")
        await rig.request("PUT", "/locked", headers=LOCKING)
        if operation == "complete":
            upload = f"uploadId={(await rig.request('POST', '/locked/k', 'uploads', headers=HELD)).text('UploadId')}"
            etag = (await rig.request("PUT", "/locked/k", f"{upload}&partNumber=1", b"secret")).headers["etag"]
            part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
            request = "POST", "/locked/k", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            reply = await overtaken(rig, rig.services.buckets.uploads, "parts", is_recreated, *request)
        else:
            sent = (b"secret", HELD) if operation == "put" else (b"", HELD | {"x-amz-copy-source": f"{BUCKET}/source"})
            reply = await overtaken(rig, rig.node, "store", is_recreated, "PUT", "/locked/k", "", *sent)
        assert reply.error == "NoSuchBucket" and "locked/k" not in rig.node.heads

    run(steps)


def test_a_batch_delete_does_not_continue_in_the_next_bucket_of_its_name() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", "/locked")
        batch = "".join(f"<Object><Key>new</Key><Size>{size}</Size></Object>" for size in (0, 17))
        reply = await overtaken(
            rig, rig.node, "delete", True, "POST", "/locked", "delete", f"<Delete>{batch}</Delete>".encode()
        )
        assert (await rig.request("GET", "/locked/new")).status == 200 and reply.text("Code") == "NoSuchBucket"

    run(steps)
