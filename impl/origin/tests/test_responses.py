"""Every response of an origin is bounded, and is classified in the same way for all modes."""

import asyncio
import itertools
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from impl.base.environment import RealClock
from impl.base.errors import (
    NotAtOrigin,
    ObjectArchived,
    ObjectRefused,
    OriginChanged,
    OriginCorrupted,
    OriginDenied,
    OriginError,
    OriginOutcomeUnknown,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
    RangeNotAtOrigin,
)
from impl.origin.remote.client.link import OriginLink
from impl.origin.remote.client.requests import OriginRequest, parse
from impl.origin.remote.client.responses import DOCUMENT_BYTES_MAX, OriginResponse, receive

RESPONSES = (
    (503, "SlowDown", OriginThrottled),
    (429, "", OriginThrottled),
    (409, "ConditionalRequestConflict", OriginThrottled),
    (500, "InternalError", OriginUnavailable),
    (503, "ServiceUnavailable", OriginUnavailable),
    (502, "", OriginUnavailable),
    (504, "Whatever", OriginUnavailable),
    (400, "RequestTimeout", OriginUnavailable),
    (404, "NoSuchKey", NotAtOrigin),
    (404, "", OriginUnavailable),
    (404, "NoSuchAccessPoint", OriginUnusable),
    (404, "NoSuchUpload", NotAtOrigin),
    (404, "NoSuchBucket", OriginUnusable),
    (412, "PreconditionFailed", OriginChanged),
    (412, "", OriginChanged),
    (416, "InvalidRange", RangeNotAtOrigin),
    (400, "BadDigest", OriginCorrupted),
    (400, "KeyTooLongError", ObjectRefused),
    (400, "EntityTooLarge", ObjectRefused),
    (400, "XMinioInvalidObjectName", ObjectRefused),
    (403, "AccessDenied", OriginDenied),
    (403, "RequestTimeTooSkewed", OriginUnusable),
    (400, "ExpiredToken", OriginUnusable),
    (403, "InvalidAccessKeyId", OriginUnusable),
    (400, "", OriginUnavailable),
    (403, "", OriginUnavailable),
    (407, "", OriginUnavailable),
    (401, "Unauthorized", OriginUnusable),
    (429, "ServiceUnavailable", OriginThrottled),
    (403, "InvalidObjectState", ObjectArchived),
    (200, "EntityTooSmall", OriginRefused),
    (200, "NoSuchUpload", NotAtOrigin),
    (200, "AccessDenied", OriginDenied),
    (200, "ConditionalRequestConflict", OriginThrottled),
    (200, "SlowDown", OriginUnavailable),
    (500, "NoSuchKey", OriginUnavailable),
    (200, "InternalError", OriginUnavailable),
    (200, "PreconditionFailed", OriginChanged),
    (501, "NotImplemented", OriginRefused),
)


@dataclass
class Arriving:
    status: int
    headers: dict[str, str]
    pieces: Iterator[bytes]
    is_closed: bool = False

    async def read(self) -> bytes:
        return next(self.pieces, b"")

    def close(self) -> None:
        self.is_closed = True


def error_of(request: OriginRequest, arriving: Arriving) -> OriginError:
    with pytest.raises(OriginError) as raised:
        asyncio.run(receive(request, OriginResponse(request, arriving, OriginLink(RealClock()), 0), is_streamed=False))
    assert arriving.is_closed
    return raised.value


def refusal(status: int, code: str, retry_after: str = "") -> Arriving:
    document = f"<Error><Code>{code}</Code><Message>not for AKIAOURS</Message></Error>" if code else ""
    return Arriving(
        status,
        {
            "retry-after": retry_after,
            "last-modified": "Wed, 01 Jan 2025 00:00:00 GMT",
            "etag": "e",
            "content-length": str(len(document)),
        },
        iter([document.encode()]),
    )


@pytest.mark.parametrize(("status", "code", "kind"), RESPONSES)
def test_a_response_has_one_meaning_except_that_a_failed_write_has_an_unknown_outcome(
    status: int, code: str, kind: type[OriginError]
) -> None:
    for operation in ("", "OwnOperation"):
        read, write = (OriginRequest(method, "k", operation=operation) for method in ("GET", "PUT"))
        assert type(error_of(read, refusal(status, code))) is kind
        assert type(error_of(write, refusal(status, code))) is (
            OriginOutcomeUnknown if kind is OriginUnavailable else kind
        )


@pytest.mark.parametrize("status", [301, 307])
def test_a_redirect_is_an_outage_without_effect(status: int) -> None:
    assert error_of(OriginRequest("PUT", "k"), refusal(status, "PermanentRedirect")).classification == "outage"


@pytest.mark.parametrize("status", [200, 404])
def test_an_endless_document_is_an_outage(status: int) -> None:
    pieces = itertools.repeat(bytes(DOCUMENT_BYTES_MAX // 2), 10)
    assert error_of(OriginRequest("GET"), Arriving(status, {}, pieces)).classification == "outage"
    assert len(list(pieces)) == 7


@pytest.mark.parametrize("body", [b"", b"<html>Please sign in</html>"])
def test_a_success_that_does_not_confirm_a_write_leaves_its_outcome_unknown(body: bytes) -> None:
    assert error_of(OriginRequest("PUT", "k"), Arriving(200, {}, iter([body]))).classification == "unknown"


@pytest.mark.parametrize(("header", "after_s"), [("7", 7.0), ("", None), ("Fri, 31 Dec 1999 23:59:59 GMT", None)])
def test_a_503_to_a_head_is_throttling_with_the_delay_that_it_names(header: str, after_s: float | None) -> None:
    error = error_of(OriginRequest("HEAD", "k"), refusal(503, "", header))
    assert isinstance(error, OriginThrottled) and error.after_s == after_s


def test_a_denial_does_not_disclose_the_access_key_id_of_the_origin() -> None:
    error = error_of(OriginRequest("GET", "k"), refusal(403, "AccessDenied"))
    assert "AKIAOURS" not in f"{error} {error.reply}"


def test_the_spaces_that_s3_sends_during_a_long_copy_exceed_no_limit() -> None:
    assert parse(b'<?xml version="1.0"?>' + b" " * 100_000 + b'<a xmlns="s3"><b>c</b></a>').findtext("b") == "c"
