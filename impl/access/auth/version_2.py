"""AWS Signature Version 2 as S3 defines it ("Signing and authenticating REST requests", Amazon S3 User Guide). Pure.

AWS is retiring it, but boto3 still uses it to presign URLs for endpoints other than AWS, as do older tools. It covers
less than version 4: neither the host nor the body, and only those query arguments that select the resource. So every
argument that matters here and could be added to a signed URL is on our list, even if a client's list is shorter.
"""

import base64
import hmac
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from impl.base.s3_errors import AccessDenied, InvalidArgument

ALGORITHM: Final = "AWS"
SCHEME: Final = b"AWS "
_SUB_RESOURCES: Final = """
    abac accelerate acl analytics annotation append attributes cors defaultObjectAcl delete encryption
    encryptionConfiguration intelligent-tiering inventory legal-hold lifecycle location logging metadataAnnotationTable
    metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable metrics notification object-lock
    ownershipControls partNumber policy policyStatus publicAccessBlock renameObject replication requestPayment restore
    retention select select-type session storageClass tagging torrent uploadId uploads versionId versioning versions
    website
"""
_OVERRIDES: Final = "content-type content-language content-disposition content-encoding cache-control expires"
SIGNED_ARGUMENTS: Final = frozenset((*_SUB_RESOURCES.split(), *(f"response-{name}" for name in _OVERRIDES.split())))
"""The names of the query arguments that a version 2 signature covers as part of the resource."""
_QUERY: Final = ("AWSAccessKeyId", "Signature", "Expires")


class Version2Credentials(msgspec.Struct, frozen=True):
    """The access key id and the version 2 signature of a request, parsed but not yet verified.

    `expires_s` is the time at which a presigned URL expires, in seconds since 1970, or None for a signed header.
    """

    access_key_id: str
    signature: str
    expires_s: int | None = None


def header_claim(authorization: bytes) -> Version2Credentials:
    """Parse the Authorization header `AWS KEY:SIGNATURE`. Raise `InvalidArgument` if it is malformed."""
    access_key_id, colon, signature = authorization[len(SCHEME) :].decode("latin-1").strip().rpartition(":")
    if not colon or not access_key_id:
        raise InvalidArgument(
            "AWS authorization header is invalid. Expected AwsAccessKeyId:signature", ArgumentName="Authorization"
        )
    return Version2Credentials(access_key_id, signature)


def is_presigned(arguments: Mapping[str, str]) -> bool:
    """Return whether decoded query arguments belong to a URL that is presigned with Signature Version 2."""
    return "AWSAccessKeyId" in arguments and "Signature" in arguments


def query_claim(arguments: Mapping[str, str]) -> Version2Credentials:
    """Parse the signature parameters of a presigned URL. Raise `AccessDenied` if one is missing or invalid."""
    missing = [name for name in _QUERY if not arguments.get(name)]
    if missing:
        raise AccessDenied(
            "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters; "
            f"{', '.join(missing)} is missing"
        )
    expires = arguments["Expires"]
    if not (expires.isascii() and expires.isdigit() and len(expires) <= 12):
        raise AccessDenied(f"Invalid date (should be seconds since epoch): {expires[:40]}")
    return Version2Credentials(arguments["AWSAccessKeyId"], arguments["Signature"].replace(" ", "+"), int(expires))


def arguments_of(query: str) -> dict[str, str]:
    """Decode a query into its values by name, with one character for each byte. The first of repeated names wins."""
    arguments: dict[str, str] = {}
    for pair in query.split("&") if query else ():
        name, _, value = pair.partition("=")
        arguments.setdefault(_decoded(name).decode("latin-1"), _decoded(value).decode("latin-1"))
    return arguments


def spellings(resource: str) -> tuple[str, ...]:
    """Return the forms of a resource that a client may have signed.

    A bucket has two forms, "/bucket" and "/bucket/". Any other resource has only the given form.
    """
    bucket = resource.rstrip("/")
    return (bucket, f"{bucket}/") if bucket.count("/") == 1 and len(resource) - len(bucket) <= 1 else (resource,)


def string_to_sign(
    method: str, resource: str, query: str, headers: Mapping[bytes, bytes], claim: Version2Credentials
) -> bytes:
    """Return the "string to sign" of Signature Version 2 for a request.

    `resource` is the path as it was sent, including the bucket even if the host names it. A presigned URL may carry
    headers in its query, and these are signed like real headers. If a header is in both places, the real one is used.
    """
    moved = {name.lower().encode("latin-1"): value for name, value in arguments_of(query).items()}
    named = {name: value.encode("latin-1") for name, value in moved.items() if _is_signed(name)} | dict(headers)
    date = b"" if b"x-amz-date" in headers else headers.get(b"date", b"")
    if claim.expires_s is not None:
        date = str(claim.expires_s).encode()
    lines = [method.encode(), named.get(b"content-md5", b""), named.get(b"content-type", b""), date]
    lines += [name + b":" + named[name].strip() for name in sorted(named) if name.startswith(b"x-amz-")]
    return b"\n".join((*lines, _resource(resource, query)))


def _is_signed(name: bytes) -> bool:
    return name.startswith(b"x-amz-") or name in (b"content-md5", b"content-type")


def _resource(path: str, query: str) -> bytes:
    signed = []
    for pair in query.split("&") if query else ():
        name, equals, value = pair.partition("=")
        decoded = _decoded(name).decode("latin-1")
        if decoded in SIGNED_ARGUMENTS:
            signed.append((decoded, equals.encode() + _decoded(value)))
    arguments = b"&".join(name.encode("latin-1") + value for name, value in sorted(signed))
    return path.encode("latin-1") + (b"?" + arguments if arguments else b"")


def _decoded(encoded: str) -> bytes:
    return unquote_to_bytes(encoded.replace("+", " ").encode("latin-1"))


def fits(secret: str, text: bytes, signature: str) -> bool:
    """Return whether `signature` is the correct version 2 signature of a text. The comparison takes constant time."""
    right = base64.b64encode(hmac.digest(secret.encode(), text, "sha1"))
    return hmac.compare_digest(right, signature.encode(errors="surrogatepass"))
