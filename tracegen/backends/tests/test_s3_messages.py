"""The decoding of the requests that arrive at the proxy."""

import pytest

from tracegen.backends.s3.messages import Message, decode
from tracegen.clients.signatures import CHUNKED, AccessKey, chunks, sign_request


@pytest.mark.parametrize("payload", CHUNKED.values())
def test_the_store_gets_neither_chunks_nor_a_signature_nor_the_id_of_a_retry(payload: str) -> None:
    body, checksum = b"0\r\n" * 20_000, "x-amz-checksum-crc32"
    headers = {"host": "h", "content-encoding": "aws-chunked", "amz-sdk-invocation-id": "1", "if-none-match": "*"}
    target, signed = sign_request(AccessKey("a", "s"), "PUT", "/bucket/a%20b", headers, 0, payload=payload)
    message = decode("PUT", target, signed, chunks("s", signed, body, f"{checksum}:AAAA"))
    assert message == Message("PUT", "a b", {}, {"if-none-match": "*", checksum: "AAAA"}, body)


@pytest.mark.parametrize("path", ["/", "/other/key", "/bucket2/key", "/bucket/%2e%2e/other/key"])
def test_no_request_reaches_another_bucket(path: str) -> None:
    assert decode("GET", path, {}, b"") is None
    assert decode("PUT", "/bucket/key", {"X-Amz-Copy-Source": path}, b"") is None
