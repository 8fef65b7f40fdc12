"""Checksums of multipart uploads: all algorithms and types, from CreateMultipartUpload on."""

from collections.abc import Sequence

import pytest

from impl.api.s3.tests.rig import BUCKET, Reply, S3Rig, run
from impl.api.s3.wire import checksums
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType, checksum_of
from impl.config.apis import PART_BYTES_MIN

KEY = f"{BUCKET}/k"
PARTS = (b"a" * PART_BYTES_MIN, b"end")
COMPOSITE, FULL = ChecksumType.COMPOSITE, ChecksumType.FULL_OBJECT
KINDS = [
    *((algorithm, COMPOSITE) for algorithm in Algorithm if algorithm is not Algorithm.CRC64NVME),
    *((algorithm, FULL) for algorithm in Algorithm if checksums.is_linear(algorithm)),
]


def expected(algorithm: Algorithm, checksum_type: ChecksumType, parts: Sequence[bytes] = PARTS) -> Checksum:
    if checksum_type is FULL:
        return checksum_of(algorithm, b"".join(parts))
    return checksums.composite([checksum_of(algorithm, part) for part in parts])


class Upload:
    """A multipart upload of `PARTS`, optionally with checksums, that a test drives step by step."""

    def __init__(self, rig: S3Rig, created: Reply) -> None:
        assert created.status == 200, created
        self._rig = rig
        self._query = f"uploadId={created.text('UploadId')}"
        self._parts = ""

    @classmethod
    async def begin(cls, rig: S3Rig, algorithm: Algorithm | None = None, kind: ChecksumType | None = None) -> "Upload":
        headers = {} if algorithm is None else {"x-amz-checksum-algorithm": algorithm.value}
        if kind is not None:
            headers["x-amz-checksum-type"] = kind.value
        return cls(rig, await rig.request("POST", KEY, "uploads", headers=headers))

    async def send(self, algorithm: Algorithm | None, with_checksums: bool = True) -> "Upload":
        for number, body in enumerate(PARTS, 1):
            checksum = None if algorithm is None else checksum_of(algorithm, body)
            headers = {} if checksum is None else {checksum.algorithm.header: checksum.value}
            sent = await self._rig.request("PUT", KEY, f"partNumber={number}&{self._query}", body, headers)
            assert sent.status == 200, sent
            named = (
                f"<Checksum{algorithm}>{checksum.value}</Checksum{algorithm}>" if checksum and with_checksums else ""
            )
            self._parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{sent.headers['etag']}</ETag>{named}</Part>"
        return self

    async def complete(self, **headers: str) -> Reply:
        document = f"<CompleteMultipartUpload>{self._parts}</CompleteMultipartUpload>".encode()
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return await self._rig.request("POST", KEY, self._query, document, named)


def headers_of(checksum: Checksum, with_type: bool = False) -> dict[str, str]:
    named = {checksum.algorithm.header: checksum.value}
    return named | ({"x-amz-checksum-type": checksum.type.value} if with_type else {})


@pytest.mark.deep
@pytest.mark.parametrize(("algorithm", "kind"), KINDS)
def test_an_upload_is_completed_with_the_checksum_that_its_object_has(algorithm: Algorithm, kind: ChecksumType) -> None:
    right = expected(algorithm, kind)
    digest = right.value.partition("-")[0]
    wrong = checksum_of(algorithm, b"other bytes").value + right.value[len(digest) :]

    async def steps(rig: S3Rig) -> None:
        for headers in ({}, headers_of(right), headers_of(right, with_type=True), {algorithm.header: digest}):
            upload = await (await Upload.begin(rig, algorithm, kind)).send(algorithm)
            assert (await upload.complete(**{algorithm.header: wrong})).error == "BadDigest"
            assert (await upload.complete(**{algorithm.header: f"{digest}-3"})).error == "BadDigest"
            other = COMPOSITE if kind is FULL else FULL
            assert (await upload.complete(**{"x-amz-checksum-type": other.value})).error == "InvalidRequest"
            done = await upload.complete(**headers)
            assert (done.status, done.text(f"Checksum{algorithm}"), done.text("ChecksumType")) == (
                200,
                right.value,
                kind,
            )
            await rig.request("PUT", KEY, body=b"written since")
            again = await upload.complete(**headers)
            assert (again.status, again.body) == (200, done.body)

    run(steps)


@pytest.mark.parametrize("algorithm", [None, *Algorithm])
def test_an_upload_without_a_checksum_algorithm_gets_crc64nvme_regardless_of_its_parts(
    algorithm: Algorithm | None,
) -> None:
    async def steps(rig: S3Rig) -> None:
        right = expected(Algorithm.CRC64NVME, FULL)
        done = await (await (await Upload.begin(rig)).send(algorithm)).complete(**headers_of(right))
        assert (done.text("ChecksumCRC64NVME"), done.text("ChecksumType")) == (right.value, FULL)
        if algorithm is None:
            return
        kind = FULL if checksums.is_linear(algorithm) else COMPOSITE
        upload = await (await Upload.begin(rig)).send(algorithm)
        assert (await upload.complete(**{algorithm.header: checksum_of(algorithm, b"").value})).error == "BadDigest"
        assert (await upload.complete(**headers_of(expected(algorithm, kind)))).status == 200

    run(steps)


def test_a_checksum_that_cannot_be_checked_is_refused() -> None:
    async def steps(rig: S3Rig) -> None:
        upload = await (await Upload.begin(rig)).send(None)
        assert (await upload.complete(**headers_of(expected(Algorithm.SHA256, COMPOSITE)))).error == "InvalidRequest"

    run(steps)


def test_a_part_with_another_checksum_than_its_upload_is_refused_at_once() -> None:
    async def steps(rig: S3Rig) -> None:
        created = await rig.request("POST", KEY, "uploads", headers={"x-amz-checksum-algorithm": "SHA256"})
        query = f"partNumber=1&uploadId={created.text('UploadId')}"
        refused = await rig.request("PUT", KEY, query, b"x", headers_of(checksum_of(Algorithm.CRC32, b"x")))
        assert refused.error == "InvalidRequest" and "expected checksum Type: sha256" in (refused.text("Message") or "")
        assert not any(path.startswith("/p/") for path in rig.node.heads)

    run(steps)


def test_parts_of_a_composite_upload_are_named_with_their_checksums() -> None:
    async def steps(rig: S3Rig) -> None:
        upload = await (await Upload.begin(rig, Algorithm.SHA1)).send(Algorithm.SHA1, with_checksums=False)
        refused = await upload.complete()
        assert refused.error == "InvalidRequest" and "missing for part 1" in (refused.text("Message") or "")
        full = await (await Upload.begin(rig, Algorithm.CRC32, FULL)).send(Algorithm.CRC32, with_checksums=False)
        assert (await full.complete()).status == 200

    run(steps)
