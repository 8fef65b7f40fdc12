"""How the body of a request must be checked, according to its x-amz-content-sha256."""

import hmac
import re
from collections.abc import Mapping
from enum import Enum
from typing import Final

import msgspec

from impl.access.auth.signing import ChunkChain
from impl.base.s3_errors import InvalidArgument, InvalidRequest, XAmzContentSHA256Mismatch

UNSIGNED: Final = "UNSIGNED-PAYLOAD"
_SHA256: Final = re.compile(r"[0-9a-fA-F]{64}")


class PayloadKind(Enum):
    """The possible values of x-amz-content-sha256; EXACT stands for a digest."""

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
    """What the body must match. `sha256` is lower-case hex for EXACT, else ""; `chain` is set if chunks are signed."""

    kind: PayloadKind
    sha256: str = ""
    chain: ChunkChain | None = None

    def check_digest(self, sha256: str) -> None:
        """Raises XAmzContentSHA256Mismatch if `sha256`, the hex digest of the whole body, is not the signed one."""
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
    """The value of x-amz-content-sha256, "" if it is missing or empty."""
    return headers.get(b"x-amz-content-sha256", b"").strip().decode("latin-1")


def payload_of(declared: str, content_encoding: bytes, chain: ChunkChain | None) -> Payload:
    """How to check the body, given x-amz-content-sha256 (`declared`, "" if it is missing).

    `chain` is None if the request has no signature; its chunks cannot be signed then. Without the header the body is
    unsigned, and aws-chunked if its content encoding includes that. Raises InvalidArgument, InvalidRequest.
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
