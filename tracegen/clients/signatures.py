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
    """The AWS credentials with which requests are signed. `session_token` is None for a permanent key."""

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
    """Sign a request with Signature Version 4, and return its (target, headers), with lower-case header names.

    Args:
        target: The path and the query, already URL-encoded.
        headers: The headers to sign, which must include `host`.
        now_s: The time of signing, in seconds since 1970.
        payload: The value of the header x-amz-content-sha256. It is ignored for a presigned URL.
        in_query: Whether to put the signature in the query, making a presigned URL that is valid for `PRESIGNED_S`.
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
    """Return the credential scope of Signature Version 4 for S3 at this time.

    For example, "20250102T030405Z" gives "20250102/us-east-1/s3/aws4_request".
    """
    return f"{timestamp[:8]}/{REGION}/s3/aws4_request"


def version_4(secret: str, timestamp: str, text: str) -> str:
    """Return the Signature Version 4 of a string to sign, in hex, for S3 in us-east-1.

    `secret` is the secret access key, and `timestamp` has the form "20250102T030405Z".
    """
    key = f"AWS4{secret}".encode()
    for part in (*scope(timestamp).split("/"), text):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def version_2(secret: str, text: str) -> str:
    """Return the Signature Version 2 of a string to sign: its HMAC-SHA1 under the secret key, in base64."""
    return base64.b64encode(hmac.digest(secret.encode(), text.encode(), "sha1")).decode()


def text_of_version_2(method: str, target: str, headers: Mapping[str, str], date: str) -> str:
    """Return a request's string to sign for Signature Version 2.

    `target` is the path with its query, header names must be in lower case, and `date` is the text of the date line.
    """
    path, _, query = target.partition("?")
    selecting = ("versionId=", "partNumber=", "uploadId=", "select-type=", "response-")
    arguments = [unquote(each) for each in query.split("&") if "=" not in each or each.startswith(selecting)]
    lines = [f"{name}:{value}" for name, value in sorted(headers.items()) if name.startswith("x-amz-")]
    resource = f"{path}?{'&'.join(sorted(arguments))}".removesuffix("?")
    return "\n".join([method, headers.get("content-md5", ""), headers.get("content-type", ""), date, *lines, resource])


def chunks(secret: str, signed: Mapping[str, str], body: bytes, trailer: str) -> bytes:
    """Return a body in the aws-chunked encoding, with signed chunks if x-amz-content-sha256 calls for them.

    Args:
        secret: The secret access key.
        signed: The request's headers as `sign_request` returned them. Their signature seeds that of the first chunk.
        trailer: A trailing header as "name:value", such as a checksum, or "" for none.
    """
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
