"""An S3 request and its reply, as they are recorded. Bodies are described, not kept."""

import hashlib
import math
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from checker.history.history import Operation, Outcome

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
    """The bytes that `yes LABEL | head -c SIZE` prints."""

    label: str
    size_bytes: Annotated[int, msgspec.Meta(ge=0, le=PIECE_BYTES_MAX)]


Body = tuple[Piece, ...]


def content(body: Body) -> bytes:
    """The bytes of a body."""
    return b"".join((f"{label}\n".encode() * (size // (len(label) + 1) + 1))[:size] for label, size in body)


def digest(payload: bytes) -> str:
    """What a history keeps of bytes that were received: their SHA-256, in hex."""
    return hashlib.sha256(payload).hexdigest()


@lru_cache(maxsize=4096)
def body_digest(body: Body) -> str:
    """The digest that a read of this body has."""
    return digest(content(body))


class Request(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request. `key` is the prefix of a list. ETags have no quotes."""

    action: Action
    key: str = ""
    body: Body = ()
    """What is sent; for a copy or a completion, what the result must be. No body is written to a key twice."""
    if_match: str = ""
    if_none_match: bool = False
    range: Annotated[str, msgspec.Meta(pattern=r"^(\d+-\d*|-[1-9]\d*)?$")] = ""
    version: str = ""
    source: str = ""
    keys: tuple[str, ...] = ()
    """Of DeleteObjects."""
    upload: str = ""
    part: int = 0
    parts: tuple[str, ...] = ()
    """The ETags of parts 1, 2 and so on."""
    metadata: dict[str, str] = {}
    checksum: Literal["", "md5", "sha256"] = ""
    """The checksum that a write carries, or that a read asks for."""
    delivery: Literal["normal", "slow", "damaged", "cut", "unheard"] = "normal"
    """A pause in the body; a checksum of other bytes; a connection closed in mid-body; one closed before the reply."""
    limit: int = 0
    delimiter: str = ""
    after: str = ""
    """The name after which a page begins, even if only `token` is sent."""
    token: str = ""
    """Of any page but the first: the continuation token, the marker, or the id that goes with `after`."""
    after_faults: bool = False
    """Whether this read comes after injected faults have been healed."""

    @property
    def is_conditional(self) -> bool:
        return bool(self.if_match) or self.if_none_match


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A listed object, version or upload. `id` is the version id or the upload id."""

    key: str
    etag: str = ""
    id: str = ""
    is_marker: bool = False
    is_latest: bool = False


class Reply(msgspec.Struct, frozen=True, omit_defaults=True):
    """A reply. `code` is S3's error code, which a 200 may have, too; with NO_REPLY it says what happened instead."""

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
    entries: tuple[Entry, ...] = ()
    prefixes: tuple[str, ...] = ()
    is_truncated: bool = False
    next_after: str = ""
    next_token: str = ""


class Call(msgspec.Struct, frozen=True, eq=False):
    """A request and its reply. `url` is that of the bucket. All clients share one clock."""

    id: int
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
        """Does the store say that there is no such object? Another 404 may come from a proxy, or be an outage."""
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
        """Only errors that the request provokes count as refusals. Any other may have come after the effect."""
        if self.request.delivery == "cut":
            return "refused"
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
        return "refused" if is_refused else "unknown"

    @property
    def latest_us(self) -> float:
        """The last moment at which it can take effect."""
        return math.inf if self.outcome == "unknown" else self.return_us

    @property
    def folder(self) -> str:
        """The first two segments of its key. No request touches two folders, so each has a history of its own."""
        return "/".join((self.request.keys or (self.request.key,))[0].split("/")[:-1][:2])

    def precedes(self, other: "Call") -> bool:
        """Was it certainly over before the other was sent?"""
        return self.return_us < other.invoke_us and self.outcome != "unknown"

    def overlaps(self, other: "Call") -> bool:
        """May the store have worked on both at the same time?"""
        return self is not other and not self.precedes(other) and not other.precedes(self)


def grouped(calls: Iterable[Call], by: Callable[[Call], str]) -> dict[str, list[Call]]:
    """The calls by some name, in their order."""
    groups: dict[str, list[Call]] = defaultdict(list)
    for call in calls:
        groups[by(call)].append(call)
    return dict(groups)


def as_operation(call: Call) -> Operation:
    """The call in the history format of all models."""
    argument = msgspec.to_builtins(call.request)
    return Operation(
        id=call.id,
        client=call.client,
        function=argument.pop("action"),
        key=argument.pop("key", ""),
        argument=argument or None,
        result=msgspec.to_builtins(call.reply),
        outcome=call.outcome,
        invoke_us=call.invoke_us,
        return_us=call.return_us,
        node=call.url,
        error="" if call.is_ok else f"{call.reply.status or ''} {call.reply.code}".strip(),
    )


def as_call(operation: Operation) -> Call:
    """The inverse of `as_operation`. Raises msgspec.ValidationError."""
    argument = msgspec.convert(operation.argument or {}, dict[str, object])
    request = msgspec.convert({**argument, "action": operation.function, "key": operation.key}, Request)
    has_reply = operation.result is not None and operation.return_us is not None
    reply = msgspec.convert(operation.result, Reply) if has_reply else Reply(NO_REPLY)
    return_us = operation.return_us or operation.invoke_us
    return Call(operation.id, operation.client, operation.node, request, reply, operation.invoke_us, return_us)
