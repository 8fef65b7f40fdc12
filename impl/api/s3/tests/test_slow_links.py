"""Bodies flow on to a shared origin as they arrive, and only copies and completions may begin their responses early."""

import asyncio
from base64 import b64encode
from collections.abc import AsyncIterator
from hashlib import md5, sha256
from random import Random
from typing import cast

import pytest

from impl.access.auth import Payload, PayloadKind
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request
from impl.api.s3.shared.bodies import CHUNK_BYTES, OutgoingBody
from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Declared
from impl.base.s3_errors import BadDigest
from impl.origin.remote.client.requests import OriginRequest
from impl.services.rules.bucket import Bucket

CONTENT = Random(1).randbytes(2 * CHUNK_BYTES + 1000)


async def forwarded(stream: BodyStream, declared: Declared, algorithm: Algorithm | None = None) -> OriginRequest:
    body = CheckedBody(stream, Payload(PayloadKind.UNSIGNED), {}, declared, algorithm)
    return await OutgoingBody(body, None).attached_to(OriginRequest("PUT", "key"))


def arrived(content: bytes, piece_bytes: int) -> BodyStream:
    stream = BodyStream(len(content), len(content), lambda _: None)
    for at in range(0, len(content), piece_bytes):
        stream.feed(content[at : at + piece_bytes])
    stream.feed_end()
    return stream


def test_the_first_bytes_are_sent_before_more_arrive() -> None:
    async def main() -> None:
        stream = BodyStream(len(CONTENT), len(CONTENT), lambda _: None)
        stream.feed(CONTENT[:100])
        pieces = cast(AsyncIterator[bytes], (await forwarded(stream, Declared())).body)
        assert await asyncio.wait_for(anext(pieces), 5) == CONTENT[:100]

    asyncio.run(main())


@pytest.mark.parametrize("algorithm", [None, Algorithm.CRC32])
@pytest.mark.parametrize("size_bytes", [2 * CHUNK_BYTES, len(CONTENT)])
def test_the_end_of_a_body_with_a_wrong_digest_is_never_sent(size_bytes: int, algorithm: Algorithm | None) -> None:
    async def main() -> None:
        content, sent = CONTENT[:size_bytes], b""
        request = await forwarded(arrived(content, 70_001), Declared(md5=md5(b"other").digest()), algorithm)
        with pytest.raises(BadDigest):
            async for piece in cast(AsyncIterator[bytes], request.body):
                sent += piece
        assert content[:100] in sent and content[-100:] not in sent

    asyncio.run(main())


@pytest.mark.parametrize("piece_bytes", [70_001, len(CONTENT)])
@pytest.mark.parametrize("size_bytes", [2 * CHUNK_BYTES, len(CONTENT)])
def test_chunks_have_the_announced_sizes_however_the_body_arrives(size_bytes: int, piece_bytes: int) -> None:
    async def main() -> None:
        content = CONTENT[:size_bytes]
        request = await forwarded(arrived(content, piece_bytes), Declared(), Algorithm.SHA256)
        sent = b"".join([piece async for piece in cast(AsyncIterator[bytes], request.body)])
        chunks = (content[at : at + CHUNK_BYTES] for at in range(0, size_bytes, CHUNK_BYTES))
        checksum = b64encode(sha256(content).digest())
        trailer = b"0\r\nx-amz-checksum-sha256:%b\r\n\r\n" % checksum
        assert sent == b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks) + trailer
        assert len(sent) == int(request.headers["content-length"])

    asyncio.run(main())


@pytest.mark.parametrize(
    ("method", "query", "is_copy", "may_begin_early"),
    [
        ("PUT", "", True, True),
        ("PUT", "partNumber=1&uploadId=u", True, True),
        ("POST", "uploadId=u", False, True),
        ("PUT", "", False, False),
        ("PUT", "partNumber=1&uploadId=u", False, False),
    ],
)
def test_only_copies_and_completions_may_begin_their_responses_early(
    method: str, query: str, is_copy: bool, may_begin_early: bool
) -> None:
    async def steps(rig: S3Rig) -> None:
        headers = {b"x-amz-copy-source": f"{BUCKET}/source".encode()} if is_copy else {}
        await rig.api.handle(request := Request(method, f"{BUCKET}/key", query, headers, "r"))
        assert (("x-amz-request-id", "r") in (request.early_headers or ())) == may_begin_early

    run(steps)


@pytest.mark.parametrize("is_shared", [True, False])
def test_a_worker_throttles_a_part_that_it_passes_on_only_for_a_shared_bucket(
    monkeypatch: pytest.MonkeyPatch, is_shared: bool
) -> None:
    async def steps(rig: S3Rig) -> None:
        monkeypatch.setattr(Bucket, "is_shared", is_shared)
        request = Request("PUT", f"{BUCKET}/key", "partNumber=1&uploadId=u", {}, "r")
        request.body = body = arrived(CONTENT, len(CONTENT))
        await rig.api.prepare_forwarding(request)
        assert body.is_throttled == is_shared

    run(steps)


def test_a_worker_may_begin_the_response_to_a_completion_that_it_passes_on() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.api.prepare_forwarding(request := Request("POST", f"{BUCKET}/key", "uploadId=u", {}, "r"))
        assert request.early_headers is not None

    run(steps)
