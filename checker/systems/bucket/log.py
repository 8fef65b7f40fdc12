"""The records of a bucket's log: what clients sent, what the store did, and what clients received, in the true order.

A call is one HTTP request, so each retry of an SDK is a new call. The events of a call show what happened to it:

    no fault                         Invoke, Execute, Return
    applied, but the reply is lost   Invoke, Execute, GiveUp
    not applied                      Invoke, GiveUp
    applied late                     Invoke, GiveUp, ..., Execute
    409                              Invoke, Return
    denied                           Invoke, GiveUp

The file bucket.ndjson has one record a line. Each log in it begins with a `Start`.
"""

from collections.abc import Iterable
from itertools import zip_longest
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.errors import CannotCheck

BUCKET_FILE: Final = "bucket.ndjson"
OBJECT_WRITES: Final = frozenset(
    {"PutObject", "CopyObject", "CompleteMultipartUpload", "DeleteObject", "DeleteObjects"}
)
"""The operations that change which objects a bucket holds."""
LIFECYCLE: Final = "lifecycle"
"""The name of the client in whose name the bucket itself aborts an upload, as a lifecycle rule does."""


class _Record(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class Request(_Record, frozen=True):
    """An S3 request. ETags have no quotes, and keys are not URL-encoded.

    Attributes:
        operation: The name in the S3 API Reference, except that ListObjectsV2 is also "ListObjects".
        key: The object's key, or the prefix of a list.
        keys: The keys of a DeleteObjects.
        versions: The version id that the request names for `key`, or for each of `keys`. An entry without one has "".
            The tuple is empty if the request names no version.
        source: The key that a copy reads.
        range: The value of the Range header.
        parts: The number and ETag of each part of a CompleteMultipartUpload.
        after: The marker or start-after of a list.
        token: The continuation token of a list.
        limit: The max-keys of a list.
        digest: The MD5 of the body of a PutObject or UploadPart.
        body: The body of a PutObject, if it is a short text.
        unspecified: The feature of this request that the specification of S3 leaves out, if there is one.
    """

    operation: str
    key: str = ""
    keys: tuple[str, ...] = ()
    versions: tuple[str, ...] = ()
    if_match: str = ""
    if_none_match: str = ""
    source: str = ""
    source_if_match: str = ""
    source_if_none_match: str = ""
    range: str = ""
    upload: str = ""
    part: int = 0
    parts: tuple[tuple[int, str], ...] = ()
    delimiter: str = ""
    after: str = ""
    token: str = ""
    limit: int = 1000
    digest: str = ""
    body: str = ""
    unspecified: str = ""

    @property
    def is_conditional(self) -> bool:
        """Whether the request has an If-Match or If-None-Match header."""
        return bool(self.if_match or self.if_none_match)

    @property
    def is_read(self) -> bool:
        """Whether the request's operation changes nothing, not even an upload or a tag."""
        return self.operation.startswith(("Get", "Head", "List"))

    @property
    def targets(self) -> tuple[tuple[str, str], ...]:
        """Each key that the request names, with its version id or "", without duplicates."""
        return tuple(dict.fromkeys(zip_longest(self.keys or (self.key,), self.versions, fillvalue="")))

    @property
    def written_keys(self) -> tuple[str, ...]:
        """The keys whose objects the request would create, replace or delete."""
        if self.operation not in OBJECT_WRITES:
            return ()
        return self.keys if self.operation == "DeleteObjects" else (self.key,)


class Reply(_Record, frozen=True):
    """An S3 response.

    Attributes:
        code: The error code, such as "NoSuchKey". A response with the status 200 can have one too.
        upload: The id that a CreateMultipartUpload has issued.
        entries: The key and ETag of each listed object.
        prefixes: The common prefixes of a list with a delimiter.
        token: The continuation token or marker for the next page.
        failed: The keys that a DeleteObjects has not deleted.
        versions: The key and id of each version or delete marker that a write has created or deleted.
        digest: The MD5 of the body, if a GetObject returned a whole object.
        body: The body of a GetObject, if it is a short text.
    """

    status: int
    code: str = ""
    etag: str = ""
    upload: str = ""
    entries: tuple[tuple[str, str], ...] = ()
    prefixes: tuple[str, ...] = ()
    is_truncated: bool = False
    token: str = ""
    failed: tuple[str, ...] = ()
    versions: tuple[tuple[str, str], ...] = ()
    digest: str = ""
    body: str = ""

    @property
    def is_ok(self) -> bool:
        """Whether the response reports success."""
        return self.status < 300 and not self.code


class _Event(_Record, frozen=True, kw_only=True, tag_field="event"):
    time_us: int = 0
    """The time on the clock of the clients' history."""
    fault: str = ""
    """The name of the injected fault that caused or altered this event."""


class Invoke(_Event, frozen=True, tag="invoke"):
    """The arrival of a client's request. The number `call` is positive, and unique in the log."""

    call: int
    client: str
    request: Request


class Execute(_Event, frozen=True, tag="execute"):
    """The execution of a request by the store, with the store's own reply."""

    call: int
    reply: Reply


class Return(_Event, frozen=True, tag="return"):
    """The delivery of a whole response to the client."""

    call: int
    reply: Reply


class GiveUp(_Event, frozen=True, tag="give-up"):
    """The end of a call without the store's reply. With the cause "error", `reply` has what the client got instead."""

    call: int
    cause: Literal["error", "reset", "timeout", "truncated", "killed"]
    reply: Reply | None = None


class Signal(_Event, frozen=True, tag="signal"):
    """The killing, pausing or resuming of a client's processes."""

    client: str
    effect: Literal["killed", "paused", "resumed"]


Event = Invoke | Execute | Return | GiveUp | Signal


class BucketLog(msgspec.Struct):
    """Everything that happened at a bucket during one schedule.

    Attributes:
        name: The text form of the schedule.
        objects: The ETag of each object that existed at the start, by key.
        is_versioned: Whether the bucket has versioning. No request in a log can change that.
    """

    name: str
    objects: dict[str, str] = {}
    events: list[Event] = []
    is_versioned: bool = False


class Start(_Record, frozen=True, tag_field="event", tag="start"):
    """The first line of a log in a file."""

    name: str
    objects: dict[str, str]
    is_versioned: bool = False


def write_logs(logs: Iterable[BucketLog], file: Path) -> None:
    """Write logs to a file, and replace its content."""
    records = (record for log in logs for record in (Start(log.name, log.objects, log.is_versioned), *log.events))
    file.write_bytes(msgspec.json.Encoder().encode_lines(records))


def read_logs(file: Path) -> list[BucketLog]:
    """Read the logs of a file. Raises CannotCheck if the file is unreadable or malformed."""
    logs: list[BucketLog] = []
    try:
        records = msgspec.json.Decoder(Start | Event).decode_lines(file.read_bytes())
    except (OSError, msgspec.DecodeError) as error:
        raise CannotCheck(f"{file}: {error}") from error
    for record in records:
        if isinstance(record, Start):
            logs.append(BucketLog(record.name, record.objects, is_versioned=record.is_versioned))
        elif logs:
            logs[-1].events.append(record)
        else:
            raise CannotCheck(f'{file}: the first line must have the event "start"')
    return logs
