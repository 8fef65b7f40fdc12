"""Rarely used S3 inputs take effect, instead of being accepted and ignored."""

from email.utils import formatdate

import pytest

from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.wire.checksums import Algorithm, checksum_of
from impl.api.tests.double import NOW_MS
from impl.base.model import INLINE_BODY_BYTES_MAX, PartRef, Stored
from impl.protocol.operations import NO_CONDITION

KEY = f"{BUCKET}/k"


def test_a_conditional_abort_requires_the_initiation_time_of_the_upload() -> None:
    async def steps(rig: S3Rig) -> None:
        upload = (await rig.request("POST", KEY, "uploads")).text("UploadId")
        query = f"uploadId={upload}"

        async def abort(at_ms: int) -> int:
            headers = {"x-amz-if-match-initiated-time": formatdate(at_ms // 1000, usegmt=True)}
            return (await rig.request("DELETE", KEY, query, headers=headers)).status

        assert await abort(NOW_MS + 1000) == 412
        assert (await rig.request("GET", KEY, query)).status == 200
        assert await abort(NOW_MS) == 204
        assert (await rig.request("GET", KEY, query)).error == "NoSuchUpload"
        assert await abort(NOW_MS) == 204
        assert (await rig.request("DELETE", KEY, query)).error == "NoSuchUpload"

    run(steps)


@pytest.mark.parametrize("copied", ["native", "copy"])
@pytest.mark.parametrize("size_bytes", [0, 3, 100_000])
def test_a_copy_of_an_object_without_a_checksum_gets_one(size_bytes: int, copied: str) -> None:
    """Objects that come from the native API, or are imported from an origin, have no checksum."""

    async def steps(rig: S3Rig) -> None:
        stored = Stored(bytes(size_bytes), (), size_bytes, "an-etag")
        if size_bytes > INLINE_BODY_BYTES_MAX:
            stored = Stored(None, (PartRef("0" * 64, size_bytes),), size_bytes, "an-etag")
        await rig.node.write("the-bucket/native", stored, condition=NO_CONDITION, write_id=None, content_type="")
        headers = {"x-amz-copy-source": f"{BUCKET}/native", "x-amz-metadata-directive": "REPLACE"}
        response = await rig.request("PUT", f"{BUCKET}/{copied}", headers=headers)
        made = checksum_of(Algorithm.CRC64NVME, bytes(size_bytes)).value
        assert (response.text("ChecksumCRC64NVME"), response.text("ChecksumType")) == (made, "FULL_OBJECT")
        read = await rig.request("HEAD", f"{BUCKET}/{copied}", headers={"x-amz-checksum-mode": "ENABLED"})
        assert read.headers["x-amz-checksum-crc64nvme"] == made

    run(steps)
