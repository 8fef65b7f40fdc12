"""The requests and responses of S3 Control, of which only the operations on the tags of buckets are offered. Pure."""

from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qs

from impl.access.names import S3_ARN
from impl.api.s3.wire.metadata import BUCKET_TAGS_MAX
from impl.api.s3.wire.names import S3Resource, decode_path
from impl.base.s3_errors import InvalidArgument, NotImplementedByS3
from impl.services.rules.bucket import check_bucket_name

ACCOUNT_ID: Final = "x-amz-account-id"
LEVEL: Final = "control"
"""The level under which the table of operations lists those of S3 Control, next to "bucket" and "object"."""
_START: Final = "/v20180820/"
_TAGS: Final = f"{_START}tags/"


def is_request(path: str, headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a request is for the S3 Control API.

    The header x-amz-account-id distinguishes it from a request for a bucket or a key named `v20180820`.
    """
    return path.startswith(_START) and ACCOUNT_ID.encode() in headers


def target(path: str) -> S3Resource:
    """Return the bucket whose ARN is in the path of an S3 Control request.

    The Host header names no bucket here, because SDKs prefix it with the account id.

    Raises:
        NotImplementedByS3: The path does not address the tags of a bucket.
        InvalidURI, InvalidBucketName: The path or the bucket's name is malformed.
    """
    arn = decode_path(path.removeprefix(_TAGS))
    if not arn.startswith(S3_ARN):
        raise NotImplementedByS3(f"Of S3 Control, only {_TAGS}{S3_ARN}BUCKET is offered, not {path[:200]}")
    return S3Resource(check_bucket_name(arn.removeprefix(S3_ARN)))


def tag_keys(query: str) -> tuple[str, ...]:
    """Return the tag names in the query of an UntagResource. Raise InvalidArgument unless there are 1 to 50."""
    try:
        keys = parse_qs(query, errors="strict").get("tagKeys", [])
    except UnicodeDecodeError:
        raise InvalidArgument("The query is not valid UTF-8", ArgumentName="tagKeys") from None
    if not 1 <= len(keys) <= BUCKET_TAGS_MAX:
        raise InvalidArgument(f"There are {len(keys)} tagKeys; give 1 to {BUCKET_TAGS_MAX}", ArgumentName="tagKeys")
    return tuple(keys)


def error_response(document: bytes) -> bytes:
    """Wrap an S3 error document in the ErrorResponse element that clients of S3 Control expect."""
    return document.replace(b"<Error>", b"<ErrorResponse><Error>", 1) + b"</ErrorResponse>"
