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
"""The level of these operations in the table of operations."""
_START: Final = "/v20180820/"
_TAGS: Final = f"{_START}tags/"


def is_request(path: str, headers: Mapping[bytes, bytes]) -> bool:
    """Whether a request is for S3 Control. The header tells it from one for a bucket or a key named `v20180820`."""
    return path.startswith(_START) and ACCOUNT_ID.encode() in headers


def target(path: str) -> S3Resource:
    """The bucket in the path. The host names none: SDKs prefix it with the account id.

    Raises NotImplementedByS3, InvalidURI, InvalidBucketName.
    """
    arn = decode_path(path.removeprefix(_TAGS))
    if not arn.startswith(S3_ARN):
        raise NotImplementedByS3(f"Of S3 Control, only {_TAGS}{S3_ARN}BUCKET is offered, not {path[:200]}")
    return S3Resource(check_bucket_name(arn.removeprefix(S3_ARN)))


def tag_keys(query: str) -> tuple[str, ...]:
    """The names of the tags that UntagResource removes. Raises InvalidArgument."""
    keys = parse_qs(query).get("tagKeys", [])
    if not 1 <= len(keys) <= BUCKET_TAGS_MAX:
        raise InvalidArgument(f"There are {len(keys)} tagKeys; give 1 to {BUCKET_TAGS_MAX}", ArgumentName="tagKeys")
    return tuple(keys)


def error_response(document: bytes) -> bytes:
    """An error document of S3 in the envelope that the clients of S3 Control expect."""
    return document.replace(b"<Error>", b"<ErrorResponse><Error>", 1) + b"</ErrorResponse>"
