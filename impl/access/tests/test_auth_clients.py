"""Every kind of request that boto3 sends, over HTTP or HTTPS, with checksums in headers or trailers, is authenticated
and decoded.
"""

import hashlib
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.awsrequest import AWSPreparedRequest, AWSResponse
from botocore.config import Config

from impl.access.auth import AuthKind, PayloadKind, Verified
from impl.access.auth.claim import epoch_s
from impl.access.tests.auth_rig import ALICE, KEY, REGION, SECRET, Sent, joined, verifier
from impl.api.s3.wire.chunked import decoder_for

BODY = b"some bytes " * 20_000
KEYS = ["plain", "a b+c/d//e/../f", "é/日本/😀", "year=2020/x&y$z,@:;?#[]!'()*", "%2F%", "~-_."]

Call = Callable[[Any, str], object]


class Wire:
    """A replacement for boto3's network layer that records requests and returns empty responses."""

    def __init__(self) -> None:
        self.requests: list[AWSPreparedRequest] = []

    def __call__(self, request: AWSPreparedRequest, **_: object) -> AWSResponse:
        self.requests.append(request)
        return AWSResponse(request.url, 200, {}, _Nothing())


class _Nothing:
    def stream(self, **_: object) -> Iterator[bytes]:
        return iter(())

    def read(self, *_: object) -> bytes:
        return b""


def client(wire: Wire, endpoint: str, **config: object) -> Any:
    made = boto3.client(
        "s3",
        endpoint_url=endpoint,
        region_name=REGION,
        aws_access_key_id=KEY,
        aws_secret_access_key=SECRET,
        config=Config(retries={"max_attempts": 0}, s3={"addressing_style": "path"}, **config),
    )
    made.meta.events.register("before-send.s3", wire)
    return made


def received(request: AWSPreparedRequest) -> tuple[Sent, bytes]:
    """Return a request and its body as a server receives them.

    The Host header is added here, because botocore leaves it to its HTTP client.
    """
    url = urlsplit(request.url)
    pairs = [(name, value.decode() if isinstance(value, bytes) else value) for name, value in request.headers.items()]
    body = request.body.read() if hasattr(request.body, "read") else request.body or b""
    headers = {b"host": url.netloc.encode(), **joined(pairs)}
    return Sent(request.method, url.path, url.query, headers), body


def believed(sent: Sent) -> Verified:
    now_s = epoch_s(sent.headers[b"x-amz-date"].decode())
    assert now_s is not None
    return sent.verified(now_s, verifier())


CALLS: dict[str, Call] = {
    "put": lambda s3, key: s3.put_object(Bucket="b", Key=key, Body=BODY, Metadata={"a": "x  y", "b": ""}),
    "put with SHA-256": lambda s3, key: s3.put_object(Bucket="b", Key=key, Body=BODY, ChecksumAlgorithm="SHA256"),
    "put nothing": lambda s3, key: s3.put_object(Bucket="b", Key=key, Body=b"", IfNoneMatch="*"),
    "part": lambda s3, key: s3.upload_part(Bucket="b", Key=key, UploadId="u+/=", PartNumber=3, Body=BODY),
    "get": lambda s3, key: s3.get_object(Bucket="b", Key=key, Range="bytes=0-9", ResponseContentType="a/b; c=d e"),
    "head": lambda s3, key: s3.head_object(Bucket="b", Key=key, VersionId="null"),
    "copy": lambda s3, key: s3.copy_object(Bucket="b", Key=key, CopySource={"Bucket": "b", "Key": key}),
    "delete": lambda s3, key: s3.delete_object(Bucket="b", Key=key),
    "delete many": lambda s3, key: s3.delete_objects(Bucket="b", Delete={"Objects": [{"Key": key}]}),
    "tag": lambda s3, key: s3.put_object(Bucket="b", Key=key, Body=BODY, Tagging="a=b%20c&d="),
    "list": lambda s3, key: s3.list_objects_v2(Bucket="b", Prefix=key, Delimiter="/", StartAfter=key),
    "create upload": lambda s3, key: s3.create_multipart_upload(
        Bucket="b", Key=key, ContentType="text/é".encode().hex()
    ),
}


@pytest.mark.deep
@pytest.mark.parametrize("endpoint", ["http://node.example:8080", "https://node.example"])
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS.keys())
def test_boto3_requests_are_authenticated_and_their_bodies_decoded(call: Call, endpoint: str) -> None:
    wire = Wire()
    s3 = client(wire, endpoint)
    for key in KEYS:
        call(s3, key)
    assert len(wire.requests) == len(KEYS)
    for request in wire.requests:
        sent, body = received(request)
        verified = believed(sent)
        assert (verified.identity, verified.kind) == (ALICE, AuthKind.HEADER)
        if verified.payload.kind.chunked:
            decoder = decoder_for(verified.payload, sent.headers)
            assert decoder.feed(body) == BODY[: decoder.size_bytes]
            assert list(decoder.finish()) == [sent.headers[b"x-amz-trailer"].decode()]
        else:
            verified.payload.check_digest(hashlib.sha256(body).hexdigest())


def test_boto3_sends_unsigned_chunks_with_a_trailer_over_https() -> None:
    wire = Wire()
    client(wire, "https://node.example").put_object(Bucket="b", Key="k", Body=BODY)
    sent, _ = received(wire.requests[0])
    assert believed(sent).payload.kind is PayloadKind.UNSIGNED_CHUNKS_TRAILER
