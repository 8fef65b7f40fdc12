"""An S3 request and its reply, as they are recorded. Bodies are described, not kept."""

import hashlib
import math
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from checker.operations import Operation, Outcome

Action = Literal[
    "PutObject",
    "GetObject",
    "HeadObject",
    "DeleteObject",
    "DeleteObjects",
    "CopyObject",
    "CreateMultipartUpload",
    "UploadPart",
    "UploadPartCopy",
    "CompleteMultipartUpload",
    "AbortMultipartUpload",
    "ListObjects",
    "ListObjectsV2",
    "ListObjectVersions",
    "ListMultipartUploads",
    "CreateBucket",
    "DeleteBucket",
    "PutBucketVersioning",
]
PUTS: Final = frozenset(("PutObject", "CopyObject", "CompleteMultipartUpload"))
DELETES: Final = frozenset(("DeleteObject", "DeleteObjects"))
WRITES: Final = PUTS | DELETES
READS: Final = frozenset(("GetObject", "HeadObject"))
LISTS: Final = frozenset(("ListObjects", "ListObjectsV2"))
NO_REPLY: Final = 0
NOT_SENT: Final = "NotSent"
"""The error code of a request for which there was no connection."""
PIECE_BYTES_MAX: Final = 64 * 1024 * 1024


class Piece(NamedTuple):
    """A piece of a test body: a label and a newline, repeated to a size, as by `yes LABEL | head -c SIZE`."""

    label: str
    size_bytes: Annotated[int, msgspec.Meta(ge=0, le=PIECE_BYTES_MAX)]


Body = tuple[Piece, ...]


def content(body: Body) -> bytes:
    """Return the bytes of a body, by expanding and concatenating its pieces."""
    return b"".join((f"{label}\n".encode() * (size // (len(label) + 1) + 1))[:size] for label, size in body)


def digest(payload: bytes) -> str:
    """Return the SHA-256 of the bytes in hex, which histories record in place of a received body."""
    return hashlib.sha256(payload).hexdigest()


@lru_cache(maxsize=4096)
def body_digest(body: Body) -> str:
    """Return the SHA-256, in hex, of the bytes that a body's pieces expand to."""
    return digest(content(body))


class Request(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An S3 request as a history records it. In a list request, `key` is the prefix. ETags have no quotes."""

    action: Action
    key: str = ""
    body: Body = ()
    """The body to send, or the expected result of a copy or completion. No body is written to a key twice."""
    if_match: str = ""
    if_none_match: bool = False
    range: Annotated[str, msgspec.Meta(pattern=r"^(\d+-\d*|-[1-9]\d*)?$")] = ""
    version: str = ""
    source: str = ""
    keys: tuple[str, ...] = ()
    """The keys that a DeleteObjects request deletes."""
    upload: str = ""
    part: int = 0
    parts: tuple[str, ...] = ()
    """The ETags of the parts with which a multipart upload is completed, from part 1 on."""
    metadata: dict[str, str] = {}
    checksum: Literal["", "md5", "sha256"] = ""
    """The kind of checksum that a write carries or a read asks for, or "" for none."""
    delivery: Literal["normal", "slow", "damaged", "cut", "unheard"] = "normal"
    """The way in which the client deliberately disturbs the request.

    "slow" pauses in the body, "damaged" sends the checksum of other bytes, "cut" closes the connection in the middle of
    the body, and "unheard" closes it before the reply.
    """
    limit: int = 0
    delimiter: str = ""
    after: str = ""
    """The name after which a page of a list begins. It is recorded even if only `token` is sent."""
    token: str = ""
    """The continuation token, the marker, or the id that goes with `after`. It is "" for a list's first page."""
    after_faults: bool = False
    """Whether this read comes after injected faults have been healed."""

    @property
    def is_conditional(self) -> bool:
        return bool(self.if_match) or self.if_none_match


class ListedItem(msgspec.Struct, frozen=True, omit_defaults=True):
    """A listed object, version or upload. `id` is the version id or the upload id."""

    key: str
    etag: str = ""
    id: str = ""
    is_marker: bool = False
    is_latest: bool = False


class Reply(msgspec.Struct, frozen=True, omit_defaults=True):
    """An S3 reply as a history records it, with a digest in place of the body.

    `code` is S3's error code, which even the status 200 may have. If `status` is `NO_REPLY`, `code` says what happened
    instead.
    """

    status: int
    code: str = ""
    etag: str = ""
    version: str = ""
    upload: str = ""
    digest: str = ""
    size_bytes: int = 0
    labels: tuple[str, ...] = ()
    """The labels at the start and at the end of the bytes received."""
    content_range: str = ""
    sha256: str = ""
    """The checksum that the store reports, in hex."""
    metadata: dict[str, str] = {}
    entries: tuple[ListedItem, ...] = ()
    prefixes: tuple[str, ...] = ()
    is_truncated: bool = False
    next_after: str = ""
    next_token: str = ""


class S3Exchange(msgspec.Struct, frozen=True, eq=False):
    """An S3 request and its reply, with the client and the times. `url` is the URL of the bucket."""

    id: int | str
    client: str
    url: str
    request: Request
    reply: Reply
    invoke_us: int
    return_us: int

    @property
    def is_ok(self) -> bool:
        return 200 <= self.reply.status < 300 and not self.reply.code

    @property
    def is_unsupported(self) -> bool:
        return self.reply.status == 501 or self.reply.code == "NotImplemented"

    @property
    def is_missing(self) -> bool:
        """Whether the store replied that there is no such object or version.

        A 404 with another error code does not count, because it may come from a proxy or an outage.
        """
        is_bare = self.request.action == "HeadObject" and not self.reply.code
        return self.reply.status == 404 and (is_bare or self.reply.code in ("NoSuchKey", "NoSuchVersion"))

    @property
    def is_condition_false(self) -> bool:
        is_412 = self.reply.status == 412 or self.reply.code == "PreconditionFailed"
        return (self.request.is_conditional and is_412) or (bool(self.request.if_match) and self.is_missing)

    @property
    def is_conflict(self) -> bool:
        return self.request.is_conditional and self.reply.status == 409

    @property
    def outcome(self) -> Outcome:
        """The outcome of the request: "ok", "failed" if it must have had no effect, or "unknown".

        Only errors that the request itself provokes, such as a false condition, count as "failed". Any other error may
        have occurred after the request took effect.
        """
        if self.request.delivery == "cut":
            return "failed"
        if self.is_ok:
            return "ok"
        is_refused = (
            self.is_condition_false
            or self.is_conflict
            or self.is_unsupported
            or (self.is_missing and self.request.action not in WRITES)
            or self.reply.code in (NOT_SENT, "NoSuchUpload")
            or (self.request.delivery == "damaged" and self.reply.status == 400)
        )
        return "failed" if is_refused else "unknown"

    @property
    def latest_us(self) -> float:
        """The last time at which the request can take effect: its return, or infinity if the outcome is unknown."""
        return math.inf if self.outcome == "unknown" else self.return_us

    @property
    def folder(self) -> str:
        """The first two directories of the request's key, such as "run/1" for "run/1/a".

        No request touches two folders, so each folder has an independent history.
        """
        return "/".join((self.request.keys or (self.request.key,))[0].split("/")[:-1][:2])

    @staticmethod
    def of(operation: Operation) -> "S3Exchange":
        """Decode a generic operation from a history. This is the inverse of `as_operation`.

        Raises:
            CannotCheck: The operation is not a well-formed S3 request and reply.
        """
        request = operation.decode(Request, operation.argument, {"action": operation.function, "key": operation.key})
        has_reply = operation.result is not None and operation.return_us is not None
        reply = operation.decode(Reply, operation.result) if has_reply else Reply(NO_REPLY)
        return_us = operation.return_us or operation.invoke_us
        return S3Exchange(
            operation.id, operation.client, operation.node, request, reply, operation.invoke_us, return_us
        )

    def as_operation(self) -> Operation:
        """Convert to the generic `Operation` that histories store."""
        argument = msgspec.to_builtins(self.request)
        is_expected = self.is_ok or self.is_missing or self.is_condition_false or self.is_conflict
        return Operation(
            id=self.id,
            client=self.client,
            function=argument.pop("action"),
            key=argument.pop("key", ""),
            argument=argument or None,
            result=msgspec.to_builtins(self.reply),
            outcome=self.outcome,
            invoke_us=self.invoke_us,
            return_us=self.return_us,
            node=self.url,
            error="" if is_expected else f"{self.reply.status or ''} {self.reply.code}".strip(),
        )

    def __str__(self) -> str:
        return f"{_describe_request(self)} -> {_describe_reply(self)}"

    def precedes(self, other: "S3Exchange") -> bool:
        """Return whether this request ended with a known outcome before the other was sent."""
        return self.return_us < other.invoke_us and self.outcome != "unknown"

    def overlaps(self, other: "S3Exchange") -> bool:
        """Return whether the store may have worked on both requests at once. A request does not overlap itself."""
        return self is not other and not self.precedes(other) and not other.precedes(self)


def grouped(calls: Iterable[S3Exchange], by: Callable[[S3Exchange], str]) -> dict[str, list[S3Exchange]]:
    """Group calls by the result of the function `by`, keeping their order within each group."""
    groups: dict[str, list[S3Exchange]] = defaultdict(list)
    for call in calls:
        groups[by(call)].append(call)
    return dict(groups)


def _describe_request(call: S3Exchange) -> str:
    """Return a one-line summary of the request, such as "PutObject a, body000017, If-None-Match: *"."""
    request = call.request
    details = (
        f"{request.action} {_short(call, request.key)}".strip(),
        "+".join(piece.label for piece in request.body),
        request.if_match and f"If-Match: {request.if_match}",
        request.if_none_match and "If-None-Match: *",
        request.range and f"bytes {request.range}",
        request.version and f"version {request.version}",
        request.after and f"after {_short(call, request.after)}",
        request.delivery != "normal" and request.delivery,
    )
    return ", ".join(detail for detail in details if detail)


def _describe_reply(call: S3Exchange) -> str:
    """Return a one-line summary of the reply, such as "200, ETag 9b2c…, 100 bytes of body000017"."""
    reply = call.reply
    names = [
        _short(call, each.key) if call.request.action in LISTS else each.id + " (latest)" * each.is_latest
        for each in reply.entries
    ]
    names += [_short(call, prefix) for prefix in reply.prefixes]
    details = (
        f"{reply.status or 'no reply:'} {reply.code}".strip(),
        reply.etag and f"ETag {reply.etag}",
        reply.version and f"version {reply.version}",
        reply.upload and f"upload {reply.upload}",
        reply.content_range,
        reply.digest and f"{reply.size_bytes:,} bytes of {' and '.join(reply.labels) or 'no known body'}",
        call.is_ok and call.request.action.startswith("List") and str(names),
        reply.is_truncated and "truncated",
    )
    return ", ".join(detail for detail in details if detail)


def _short(call: S3Exchange, key: str) -> str:
    return key.removeprefix(f"{call.folder}/")
