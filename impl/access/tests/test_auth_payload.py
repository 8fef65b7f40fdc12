"""A body must match what the request's signed x-amz-content-sha256 states."""

import hashlib

import pytest

from impl.access.auth import PayloadKind
from impl.access.auth.signing import Scope, signing_key
from impl.access.tests.auth_rig import SECRET, Sent, presign
from impl.base.s3_errors import InvalidArgument, InvalidRequest

EMPTY_SHA256 = hashlib.sha256(b"").hexdigest()
STREAMS = [kind for kind in PayloadKind if kind.chunked]


@pytest.mark.parametrize("kind", STREAMS)
def test_a_stream_is_recognised_and_signed_chunks_begin_at_the_request(kind: PayloadKind) -> None:
    sent = presign("PUT", headers=[("x-amz-content-sha256", kind.value)])
    payload = sent.verified().payload
    assert payload.kind is kind and (payload.chain is not None) == kind.signed_chunks
    if payload.chain is not None:
        assert payload.chain.seed in sent.query
        key = signing_key(SECRET, Scope.of("20130524", "us-east-1"))
        assert payload.chain.key == key and repr(key)[2:-1] not in repr(payload)


@pytest.mark.parametrize("declared", ["", "abc", "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD", EMPTY_SHA256[:-1], "é"])
def test_an_invalid_digest_is_refused(declared: str) -> None:
    sent = presign("PUT", headers=[("x-amz-content-sha256", declared)] if declared else ())
    if declared:
        with pytest.raises(InvalidArgument, match="x-amz-content-sha256"):
            sent.verified()
    else:
        assert sent.verified().payload.kind is PayloadKind.UNSIGNED


def test_an_unsigned_request_may_have_unsigned_chunks_but_no_signed_ones() -> None:
    sent = Sent("PUT", "/b/k", "", {b"host": b"h", b"content-encoding": b"aws-chunked"})
    assert sent.verified().payload.kind is PayloadKind.UNSIGNED_CHUNKS_TRAILER
    with pytest.raises(InvalidRequest, match="not signed"):
        sent.with_headers(x_amz_content_sha256=b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD").verified()
