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
"""The query arguments that are signed."""
_QUERY: Final = ("AWSAccessKeyId", "Signature", "Expires")


class Version2Credentials(msgspec.Struct, frozen=True):
    """A signature and the key it claims to be from. A URL is valid until `expires_s` (since 1970); for a header this is
    None.
    """

    access_key_id: str
    signature: str
    expires_s: int | None = None


def header_claim(authorization: bytes) -> Version2Credentials:
    """Parse `AWS KEY:SIGNATURE`. Raises InvalidArgument."""
    access_key_id, colon, signature = authorization[len(SCHEME) :].decode("latin-1").strip().rpartition(":")
    if not colon or not access_key_id:
        raise InvalidArgument(
            "AWS authorization header is invalid. Expected AwsAccessKeyId:signature", ArgumentName="Authorization"
        )
    return Version2Credentials(access_key_id, signature)


def is_presigned(arguments: Mapping[str, str]) -> bool:
    """Whether this decoded query is that of a URL presigned with version 2."""
    return "AWSAccessKeyId" in arguments and "Signature" in arguments


def query_claim(arguments: Mapping[str, str]) -> Version2Credentials:
    """Parse a presigned URL. Raises AccessDenied."""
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
    """Decode the arguments of a query, each character one byte. If a name is repeated, the first value counts."""
    arguments: dict[str, str] = {}
    for pair in query.split("&") if query else ():
        name, _, value = pair.partition("=")
        arguments.setdefault(_decoded(name).decode("latin-1"), _decoded(value).decode("latin-1"))
    return arguments


def spellings(resource: str) -> tuple[str, ...]:
    """The forms of the resource that clients may have signed: a bucket with and without a trailing slash."""
    bucket = resource.rstrip("/")
    return (bucket, f"{bucket}/") if bucket.count("/") == 1 and len(resource) - len(bucket) <= 1 else (resource,)


def string_to_sign(
    method: str, resource: str, query: str, headers: Mapping[bytes, bytes], claim: Version2Credentials
) -> bytes:
    """The string to sign. `resource` is the path as sent, including the bucket even if the host names it.

    Presigned URLs may carry headers in the query, which are signed like headers. If one is in both places, the header
    counts.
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
    """Whether this is the signature of the text, in constant time."""
    right = base64.b64encode(hmac.digest(secret.encode(), text, "sha1"))
    return hmac.compare_digest(right, signature.encode("latin-1", "replace"))
