"""The rules by which a request's body is checked, according to its header x-amz-content-sha256."""

import hmac
import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final

import msgspec

from impl.access.auth.signing import ChunkChain
from impl.base.s3_errors import InvalidArgument, InvalidRequest, XAmzContentSHA256Mismatch

UNSIGNED: Final = "UNSIGNED-PAYLOAD"
_SHA256: Final = re.compile(r"[0-9a-fA-F]{64}")


class PayloadKind(StrEnum):
    """The ways in which a body can be signed, by the value of x-amz-content-sha256. `EXACT` stands for any digest."""

    EXACT = "sha256"
    UNSIGNED = UNSIGNED
    SIGNED_CHUNKS = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
    SIGNED_CHUNKS_TRAILER = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
    UNSIGNED_CHUNKS_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"

    @property
    def chunked(self) -> bool:
        """Whether the body is aws-chunked (decoded by `impl/api/s3/wire/chunked.py`)."""
        return self not in (PayloadKind.EXACT, PayloadKind.UNSIGNED)

    @property
    def signed_chunks(self) -> bool:
        """Whether every chunk is signed."""
        return self in (PayloadKind.SIGNED_CHUNKS, PayloadKind.SIGNED_CHUNKS_TRAILER)


class Payload(msgspec.Struct, frozen=True):
    """The checks that the body of a request must pass.

    `sha256` is the expected digest in lower-case hexadecimal if `kind` is `EXACT`, and otherwise "". `chain` verifies
    the signatures of the chunks, and is None if they are not signed.
    """

    kind: PayloadKind
    sha256: str = ""
    chain: ChunkChain | None = None

    def check_digest(self, sha256: str) -> None:
        """Raise `XAmzContentSHA256Mismatch` if the request declared a digest other than the body's `sha256` (hex)."""
        if self.kind is PayloadKind.EXACT and not hmac.compare_digest(self.sha256.encode(), sha256.lower().encode()):
            raise XAmzContentSHA256Mismatch(
                "the body does not have the digest of x-amz-content-sha256; nothing was written",
                ClientComputedContentSHA256=self.sha256,
                S3ComputedContentSHA256=sha256,
            )


_STREAMING: Final = {kind.value: kind for kind in PayloadKind if kind.chunked}
_UNSIGNED_BODY: Final = Payload(PayloadKind.UNSIGNED)
_UNSIGNED_CHUNKS: Final = Payload(PayloadKind.UNSIGNED_CHUNKS_TRAILER)


def declared_payload(headers: Mapping[bytes, bytes]) -> str:
    """Return the value of the header x-amz-content-sha256, or "" if it is missing or empty."""
    return headers.get(b"x-amz-content-sha256", b"").strip().decode("latin-1")


def payload_of(declared: str, content_encoding: bytes, chain: ChunkChain | None) -> Payload:
    """Return the checks that a request's body must pass, according to its x-amz-content-sha256.

    Args:
        declared: The value of that header, or "" if it is missing. In that case the body is unsigned, and is chunked if
            `content_encoding` includes aws-chunked.
        chain: The verifier for signed chunks, or None if the request has no version 4 signature.

    Raises:
        InvalidArgument: `declared` is neither a digest nor a known keyword.
        InvalidRequest: `declared` announces signed chunks, but `chain` is None.
    """
    if _SHA256.fullmatch(declared):
        return Payload(PayloadKind.EXACT, declared.lower())
    if declared == UNSIGNED:
        return _UNSIGNED_BODY
    if not declared:
        return _UNSIGNED_CHUNKS if b"aws-chunked" in content_encoding.lower() else _UNSIGNED_BODY
    kind = _STREAMING.get(declared)
    if kind is None:
        raise InvalidArgument(
            f"x-amz-content-sha256 must be {UNSIGNED}, {', '.join(_STREAMING)} or a SHA-256 in hex",
            ArgumentName="x-amz-content-sha256",
            ArgumentValue=declared[:100],
        )
    if not kind.signed_chunks:
        return _UNSIGNED_CHUNKS
    if chain is None:
        raise InvalidRequest(
            f"x-amz-content-sha256 is {declared}, but the request itself is not signed; sign it with SigV4"
        )
    return Payload(kind, chain=chain)
