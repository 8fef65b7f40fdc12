"""Reads the keys from S3's event notifications. Pure.

Events may be lost, late, repeated or forged, so their ETags, sizes, times and sequence numbers are not even parsed. An
event is only a reason to ask the origin about a key.
"""

from collections.abc import Iterator
from typing import Annotated, Final
from urllib.parse import unquote_plus

import msgspec

from impl.base.errors import InvalidArgument
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.definition.origin import Location, is_hidden

NOTIFICATION_BYTES_MAX: Final = 1024 * 1024
RECORDS_MAX: Final = 1000


class _Bucket(msgspec.Struct, frozen=True):
    name: str


class _Object(msgspec.Struct, frozen=True):
    key: str = ""


class _Subject(msgspec.Struct, frozen=True):
    bucket: _Bucket
    object: _Object = _Object()


class _Record(msgspec.Struct, frozen=True, rename="camel"):
    s3: _Subject
    event_name: str = ""


class _Notification(msgspec.Struct, frozen=True, rename="pascal"):
    """The union of all formats: S3's and MinIO's `records`, SNS's `message`, EventBridge's `detail`, a test `event`."""

    records: Annotated[list[_Record], msgspec.Meta(max_length=RECORDS_MAX)] | None = None
    message: str | None = None
    detail: _Subject | None = msgspec.field(name="detail", default=None)
    event: str = ""


def changed_keys(document: bytes, location: Location) -> list[str]:
    """Return the keys at `location` that a notification names, sorted and without the location's prefix.

    Test events, events about reads, and events about other buckets or prefixes name no keys.

    Raises:
        InvalidArgument: The document is not a notification of S3, MinIO or EventBridge, nor an SNS envelope with one.
    """
    keys = {
        key.removeprefix(location.prefix)
        for bucket, key in _objects_in(_decoded(document))
        if bucket == location.bucket and key.startswith(location.prefix) and len(key.encode()) <= KEY_BYTES_MAX
    }
    return sorted(key for key in keys if key and not is_hidden(key))


def _decoded(document: bytes) -> _Notification:
    try:
        found = msgspec.json.decode(document, type=_Notification)
        if found.message is not None:
            found = msgspec.json.decode(found.message, type=_Notification)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidArgument(f"the event is invalid: {str(error)[:200]}; send an S3 event notification") from None
    if found.records is None and found.detail is None and found.event != "s3:TestEvent":
        raise InvalidArgument("the event has neither `Records` nor `detail`; send an S3 event notification")
    return found


def _objects_in(notification: _Notification) -> Iterator[tuple[str, str]]:
    for record in notification.records or ():
        if "ObjectAccessed" not in record.event_name:  # MinIO can report reads, so each revalidation would undo itself
            yield record.s3.bucket.name, unquote_plus(record.s3.object.key)
    if detail := notification.detail:  # the key may or may not be encoded, and naming one too many does no harm
        yield detail.bucket.name, detail.object.key
        yield detail.bucket.name, unquote_plus(detail.object.key)
