"""A client's requests and their results, in the same form for all APIs, and how responses are interpreted.

Definite responses become `ok` or `failed`. In case of doubt, Lost is raised, or the outcome is `unknown` if the node
reports that. A response outside the API is `unknown`, too, and is recorded as `unexpected` for the run's summary.

A body's bytes depend on seed, client and operation, so a digest identifies a write.
"""

import hashlib
import re
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from checker.operations import Outcome
from checker.systems.amberio.operations import ListedVersion, OperationKind
from tracegen.core.cluster import Connection, Response

OUTCOME: Final = b"x-amberio-outcome"
CONTENT_RANGE: Final = re.compile(r"bytes (\d+)-(\d+)/(\d+)")
NO_RANGE: Final = re.compile(r"bytes \*/(\d+)")
NOTE: Final = "x-amz-meta-note"
"""The user metadata that S3 clients write with each object: the write id that they send."""
NULL_VERSION: Final = 0
"""The id used here for S3's `null` version."""
_NOTHING_DONE: Final = frozenset({400, 401, 403, 404, 405, 408, 409, 410, 412, 413, 416, 429, 431, 501, 507})
_MAY_BE_DONE: Final = frozenset({424, 503})
"""The error statuses for which the header `x-amberio-outcome` says whether the write may have taken effect.

424 means that the object is written in the cluster, but the origin refuses it.
"""
_EXPECTED: Final = frozenset({404, 409, 410, 412, 429, 503, 507})
LIST_LIMIT: Final = 1000
REQUEST_ID: Final = "x-amberio-client-request-id"


@dataclass(frozen=True)
class Piece:
    """Part of a body, from the byte `start` on, as a range request returned it."""

    start: int
    content: bytes


@dataclass(frozen=True)
class Result:
    """The interpreted response to a read or write, in the same form for all APIs.

    Attributes:
        outcome: "ok", "failed" if the request had no effect, or "unknown".
        status: The HTTP status, or 0 if the write was not sent.
        generation: The generation (change counter) of the path that was read or written.
        note: The user metadata that was read or written.
        modified: The Last-Modified header.
        paths: The (path, generation) pairs of a native listing.
        listed: The (path, ETag) pairs of an S3 listing.
        version: The id of the version that was read or created.
        is_replay: Whether the node recognized the write id, and returned the write's first outcome.
        unexpected: A message for the run's summary, if the API does not allow the response.
    """

    outcome: Outcome
    status: int
    generation: int | None = None
    etag: str | None = None
    deleted: bool | None = None
    size_bytes: int | None = None
    sha256: str | None = None
    note: str | None = None
    modified: str | None = None
    paths: list[tuple[str, int]] | None = None
    listed: list[tuple[str, str]] | None = None
    versions: list[ListedVersion] | None = None
    version: int | None = None
    piece: Piece | None = None
    is_replay: bool = False
    unexpected: str | None = None


@dataclass(frozen=True)
class Condition:
    """The precondition of a read or write.

    `kind` is named as in the history: "none", "absent" (If-None-Match: *), "exists" (If-Match: *), "etag_is"
    (If-Match), "etag_is_not" (If-None-Match), or "generation_is", which is only for writes.
    """

    kind: str = "none"
    etag: str | None = None
    generation: int | None = None

    def headers(self) -> tuple[tuple[str, str], ...]:
        match self.kind:
            case "absent":
                return (("if-none-match", "*"),)
            case "etag_is":
                return (("if-match", f'"{self.etag}"'),)
            case "etag_is_not":
                return (("if-none-match", f'"{self.etag}"'),)
            case "exists":
                return (("if-match", "*"),)
            case "generation_is":
                return (("x-amberio-if-generation", str(self.generation)),)
            case _:
                return ()


UNCONDITIONAL: Final = Condition()


def read_headers(condition: Condition, span: tuple[int, int] | None) -> tuple[tuple[str, str], ...]:
    """Return the conditional and Range headers of a GET.

    `span` has the first and last byte, both inclusive, or is None for the whole body. Negative offsets count from the
    end: (-5, -1) means the last five bytes.
    """
    headers = condition.headers()
    if span is None:
        return headers
    first, last = span
    return (*headers, ("range", f"bytes={first}" if first < 0 else f"bytes={first}-{last}"))


def read_result(response: Response, condition: Condition, span: tuple[int, int] | None) -> Result | None:
    """Interpret the response to a GET of an existing object, and check it against the condition and byte range.

    Returns:
        The result for the status 200, 206, 304, 412 or 416, marked as unexpected if the range is wrong. None is
        returned for a response that the caller must interpret, such as a 404 or one that contradicts the condition.
    """
    number, etag = generation(response), bare(header(response, b"etag"))
    modified = header(response, b"last-modified") or None
    match response.status:
        case 200 if number is not None and is_met(condition, etag):
            return Result(
                outcome="ok",
                status=200,
                generation=number,
                etag=etag,
                deleted=False,
                size_bytes=len(response.body),
                sha256=hashlib.sha256(response.body).hexdigest(),
                modified=modified,
            )
        case 206 if number is not None and span is not None:
            return _piece(response, span, Result("ok", 206, number, etag, deleted=False, modified=modified))
        case 304 | 412 if number is not None and _may_refuse(response.status, condition, etag):
            return Result("ok", response.status, number, etag, deleted=False)
        case 416 if span is not None:
            return _unsatisfiable(response, span)
        case 412 if condition == UNCONDITIONAL:
            return unexpected(response, "for a read without a condition")
    return None


def is_met(condition: Condition, etag: str | None) -> bool:
    """Return whether an object with this ETag satisfies the precondition of a read."""
    match condition.kind:
        case "etag_is":
            return etag == condition.etag
        case "etag_is_not":
            return etag != condition.etag
        case _:
            return True


def _may_refuse(status: int, condition: Condition, etag: str | None) -> bool:
    """Return whether a failed If-None-Match explains a 304, or a failed If-Match a 412 (RFC 9110, section 13.2.2)."""
    return condition.kind == ("etag_is_not" if status == 304 else "etag_is") and not is_met(condition, etag)


def _piece(response: Response, span: tuple[int, int], result: Result) -> Result:
    """Add the bytes of a 206 response to `result`, or report them as unexpected if the range is not as requested."""
    content_range = header(response, b"content-range")
    found = CONTENT_RANGE.fullmatch(content_range)
    if found is None:
        return unexpected(response, f"Content-Range is {content_range!r}")
    first, last, size_bytes = map(int, found.groups())
    is_from_end = span[0] < 0
    wanted = (max(0, size_bytes + span[0]), size_bytes - 1) if is_from_end else (span[0], min(span[1], size_bytes - 1))
    if first > last or (first, last) != wanted or len(response.body) != last - first + 1:
        received = f"{len(response.body)} bytes as {content_range!r} for bytes {span[0]} to {span[1]}"
        return replace(result, unexpected=f"a range that was not asked for: {received}")
    return replace(result, piece=Piece(first, response.body))


def _unsatisfiable(response: Response, span: tuple[int, int]) -> Result:
    """Interpret a 416 response, which is valid only if the body has no byte in the requested range."""
    found = NO_RANGE.fullmatch(header(response, b"content-range"))
    if found is None or (0 if span[0] < 0 else span[0]) < int(found[1]):
        return unexpected(response, f"{header(response, b'content-range')!r} for bytes {span[0]} to {span[1]}")
    return Result("ok", 416)


def refused(response: Response) -> Result:
    """Interpret an error response: the outcome is "failed" if the request had no effect, and else "unknown".

    A status that the workload should not provoke is also reported in `Result.unexpected`.
    """
    if response.status in _MAY_BE_DONE:
        outcome = response.headers.get(OUTCOME, b"failed")
        return Result(outcome="unknown" if outcome == b"unknown" else "failed", status=response.status)
    if response.status in _NOTHING_DONE:
        note = None if response.status in _EXPECTED else _describe(response, "")
        return Result(outcome="failed", status=response.status, unexpected=note)
    return unexpected(response, "")


def unexpected(response: Response, why: str) -> Result:
    """Return the result for a response that the API does not allow: an unknown outcome, with `why` in its message."""
    return Result(outcome="unknown", status=response.status, unexpected=_describe(response, why))


def _describe(response: Response, why: str) -> str:
    return " ".join((str(response.status), why, response.body[:200].decode("utf-8", "backslashreplace"))).replace(
        "  ", " "
    )


def content_type(of: str) -> str:
    """Derive an object's Content-Type from the string `of`, such as its write id, so that a mix-up is noticed.

    There are only four types, so that the type alone does not tell all writes apart.
    """
    return f"text/x.{zlib.crc32(of.encode()) % 4}"


def other_type(response: Response, of: str) -> str:
    """Return an error message if a response's Content-Type differs from `content_type(of)`, and otherwise ""."""
    received = header(response, b"content-type")
    return "" if received == content_type(of) else f"Content-Type is {received!r}, and {content_type(of)!r} was written"


def header(response: Response, name: bytes) -> str:
    """Return the value of the response header with this lower-case name, or "" if it is missing."""
    return response.headers.get(name, b"").decode("latin-1")


def generation(response: Response) -> int | None:
    """Return the number in a response's header `x-amberio-generation`, or None if there is none."""
    value: Sequence[int] = response.headers.get(b"x-amberio-generation", b"")
    text = bytes(value)
    return int(text) if text.isdigit() else None


def bare(etag: str | None) -> str | None:
    """Return an ETag without its quotes, or None if the ETag is missing or empty."""
    return etag.strip('"') if etag else None


@dataclass(frozen=True)
class Version:
    """A version that a client has seen: its id (0: the null version), and `client/op` of the write that made it."""

    id: int
    made_by: str = ""


NULL: Final = Version(NULL_VERSION)


@dataclass(frozen=True)
class Write:
    """A put, copy, delete or change of tags that a client sends, in the same form for all APIs.

    Attributes:
        op: The operation's number among those of its client.
        bound: The result of `Window.begin`, which limits how long the write may be retried.
        version: The version to delete or tag, or None for the current version.
        source: The path to copy from.
        source_version: The version to copy, or None for the current version.
        source_etag: The ETag that `source` must have if the upload's parts are copied from it, or "" if they are sent.
        parts: The number of parts of a multipart upload, or 0 for a simple put.
        hold_s: The pause between the last part and the completion of the upload.
        upload: The upload id, or "" before the upload has begun.
        part_etags: The number and ETag of each part.
        used_id: An earlier write's id to send instead of `write_id`, imitating a client that reuses ids, or "".
        like: The client and number (`c/1`) of the operation whose body is repeated, or "" for a new body.
        begun_us: The time of the run's clock at which the write was drawn.
    """

    op: int
    kind: OperationKind
    path: str
    write_id: str
    body: bytes
    condition: Condition
    bound: int
    sha256: str | None
    version: Version | None = None
    source: str | None = None
    source_version: Version | None = None
    source_etag: str = ""
    parts: int = 0
    hold_s: float = 0.0
    upload: str = ""
    part_etags: tuple[tuple[int, str], ...] = ()
    used_id: str = ""
    like: str = ""
    begun_us: int = 0

    @property
    def sent_id(self) -> str:
        """The write id that is sent to the node: a reused id if there is one, and otherwise the write's own."""
        return self.used_id or self.write_id

    @property
    def is_late_retry(self) -> bool:
        """Whether this write repeats the id and body of a finished write, which nodes may forget at any time."""
        return bool(self.used_id and self.like)


@dataclass(frozen=True)
class Read:
    """A get or a listing that a client sends, in the same form for all APIs.

    Attributes:
        path: The object's path, or the prefix of a listing.
        deadline_s: The timeout of each request.
        span: The first and last byte to get (see `read_headers`), or None for the whole body.
        page: The maximum number of entries on each page of a listing.
        version: The version to get, or None for the current version.
    """

    client: str
    op: int
    kind: OperationKind
    path: str
    node: str
    deadline_s: float
    condition: Condition = UNCONDITIONAL
    span: tuple[int, int] | None = None
    page: int = LIST_LIMIT
    version: Version | None = None


def request_id(client: str, op: int) -> str:
    """Return the id `client/op` that is sent with an operation's requests, and is its `request` in the history."""
    return f"{client}/{op}"


@dataclass(frozen=True)
class TaggedConnection:
    """A wrapper of a `Connection` that sends `id` in the header `x-amberio-client-request-id` of each request."""

    connection: Connection
    id: str

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        return await self.connection.request(method, target, (*headers, (REQUEST_ID, self.id)), body, deadline_s)

    def close(self) -> None:
        self.connection.close()


class Sizes:
    """The size of each body that clients have written, by ETag, for checking the sizes in listings."""

    def __init__(self) -> None:
        self._known: dict[str, int] = {}

    def learn(self, etag: str | None, size_bytes: int) -> None:
        if etag is not None:
            self._known[etag] = size_bytes

    def fault(self, path: str, etag: str | None, size_bytes: int) -> str:
        """Return an error message if a listed size differs from the known size for its ETag, and otherwise ""."""
        known = self._known.get(etag or "", size_bytes)
        return "" if size_bytes == known else f"{path} is listed with {size_bytes} bytes, and has {known}"
