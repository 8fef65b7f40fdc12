"""The signatures that awscrt does not make: of version 2, of chunks and of forms (Amazon S3 API Reference). Pure."""

import base64
import hmac
from collections.abc import Mapping
from hashlib import sha256
from typing import Final
from urllib.parse import unquote

from tracegen.systems.amberio.model.state import REGION

ALGORITHM: Final = "AWS4-HMAC-SHA256"
CHUNKED: Final = {
    "signed-chunks": f"STREAMING-{ALGORITHM}-PAYLOAD",
    "signed-trailer": f"STREAMING-{ALGORITHM}-PAYLOAD-TRAILER",
    "trailer": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
}
"""The header x-amz-content-sha256, by a step's `via`."""
CHUNK_BYTES: Final = 30_000


def scope(timestamp: str) -> str:
    """What a signature of version 4 at this time is valid for."""
    return f"{timestamp[:8]}/{REGION}/s3/aws4_request"


def version_4(secret: str, timestamp: str, text: str) -> str:
    """The signature of a text."""
    key = f"AWS4{secret}".encode()
    for part in (*scope(timestamp).split("/"), text):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def version_2(secret: str, text: str) -> str:
    """The signature of a text."""
    return base64.b64encode(hmac.digest(secret.encode(), text.encode(), "sha1")).decode()


def text_of_version_2(method: str, target: str, headers: Mapping[str, str], date: str) -> str:
    """What is signed of a request."""
    path, _, query = target.partition("?")
    selecting = ("versionId=", "partNumber=", "uploadId=", "select-type=", "response-")
    arguments = [unquote(each) for each in query.split("&") if "=" not in each or each.startswith(selecting)]
    lines = [f"{name}:{value}" for name, value in sorted(headers.items()) if name.startswith("x-amz-")]
    resource = f"{path}?{'&'.join(sorted(arguments))}".removesuffix("?")
    return "\n".join([method, headers.get("content-md5", ""), headers.get("content-type", ""), date, *lines, resource])


def chunks(secret: str, signed: Mapping[str, str], body: bytes, trailer: str) -> bytes:
    """A body in the encoding aws-chunked, for a request with these `signed` headers."""
    timestamp, previous, lines = signed["x-amz-date"], signed["authorization"][-64:], []
    is_signed = ALGORITHM in signed["x-amz-content-sha256"]

    def sign(kind: str, *contents: bytes) -> str:
        digests = (sha256(each).hexdigest() for each in contents)
        return version_4(
            secret, timestamp, "\n".join([f"{ALGORITHM}-{kind}", timestamp, scope(timestamp), previous, *digests])
        )

    for chunk in (*(body[at : at + CHUNK_BYTES] for at in range(0, len(body), CHUNK_BYTES)), b""):
        previous = sign("PAYLOAD", b"", chunk)
        lines += [(f"{len(chunk):x}" + (f";chunk-signature={previous}" if is_signed else "")).encode(), chunk]
    if trailer and is_signed:
        trailer += "\r\nx-amz-trailer-signature:" + sign("TRAILER", f"{trailer}\n".encode())
    return b"\r\n".join(filter(None, [*lines, trailer.encode()])) + b"\r\n\r\n"
