"""All signatures that the harness makes for S3 and IAM (Amazon S3 API Reference, "Authenticating Requests").

awscrt signs requests with Signature Version 4, as botocore cannot sign for a simulated time. The other functions cover
what awscrt does not offer: chunks, forms, and Signature Version 2.
"""

import base64
import hmac
from collections.abc import Mapping
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final, NamedTuple
from urllib.parse import unquote

from awscrt import auth, http

REGION: Final = "us-east-1"
UNSIGNED_PAYLOAD: Final = "UNSIGNED-PAYLOAD"
PRESIGNED_S: Final = 900
ALGORITHM: Final = "AWS4-HMAC-SHA256"
CHUNKED: Final = {
    "signed-chunks": f"STREAMING-{ALGORITHM}-PAYLOAD",
    "signed-trailer": f"STREAMING-{ALGORITHM}-PAYLOAD-TRAILER",
    "trailer": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
}
"""The header x-amz-content-sha256, for each way to send a body in chunks."""
CHUNK_BYTES: Final = 30_000


class AccessKey(NamedTuple):
    """Credentials. `session_token` is None for a permanent key."""

    id: str
    secret: str
    session_token: str | None = None


def sign_request(
    key: AccessKey,
    method: str,
    target: str,
    headers: Mapping[str, str],
    now_s: float,
    *,
    payload: str = UNSIGNED_PAYLOAD,
    region: str = REGION,
    service: str = "s3",
    in_query: bool = False,
) -> tuple[str, dict[str, str]]:
    """Return the target and the headers of a request with Signature Version 4. Header names come back in lower case.

    `headers` must include `host`. `now_s` is in seconds since 1970, and `payload` is the value of the header
    x-amz-content-sha256. If `in_query` is true, the result is a presigned URL that is valid for PRESIGNED_S.
    """
    types = auth.AwsSignatureType
    config = auth.AwsSigningConfig(
        signature_type=types.HTTP_REQUEST_QUERY_PARAMS if in_query else types.HTTP_REQUEST_HEADERS,
        credentials_provider=auth.AwsCredentialsProvider.new_static(*key),
        region=region,
        service=service,
        date=datetime.fromtimestamp(now_s, UTC),
        use_double_uri_encode=False,
        should_normalize_uri_path=False,
        signed_body_value=UNSIGNED_PAYLOAD if in_query else payload,
        signed_body_header_type=auth.AwsSignedBodyHeaderType(not in_query),
        expiration_in_seconds=PRESIGNED_S,
    )
    request = http.HttpRequest(method, target, http.HttpHeaders(list(headers.items())))
    signed = auth.aws_sign_request(request, config).result()
    return signed.path, {name.lower(): value for name, value in signed.headers}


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
