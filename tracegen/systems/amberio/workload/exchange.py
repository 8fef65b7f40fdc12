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

from checker.history.amberio.operations import ListedVersion, OperationKind
from checker.operations import Outcome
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
"""A header says whether it is. 424: it is written, but the origin refuses it."""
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
    """The result of an operation. `is_replay`: the node recognised the write id, and returned its first outcome.

    - `generation`: of the path's head that was read or written.
    - `version`: the id of the version that was read or made.
    - `note`: the user metadata that was read or written.
    - `modified`: the Last-Modified header.
    - `listed`: paths and ETags, for listings without generations.
    - `unexpected`: a line for the summary, if the response is outside the API.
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
    """A precondition, with the history's names.

    none, absent (If-None-Match: *), exists (If-Match: *), etag_is (If-Match), etag_is_not (If-None-Match), and
    generation_is, which is only for writes.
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
    """The headers of a get. `span` has the first and the last byte wanted, both inclusive.

    Negative numbers count from the end: (-5, -1) are the last five bytes.
    """
    headers = condition.headers()
    if span is None:
        return headers
    first, last = span
    return (*headers, ("range", f"bytes={first}" if first < 0 else f"bytes={first}-{last}"))


def read_result(response: Response, condition: Condition, span: tuple[int, int] | None) -> Result | None:
    """The result of a get if its response shows an existing object; None for any other response."""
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
    """May a read with this precondition return an object with this ETag?"""
    match condition.kind:
        case "etag_is":
            return etag == condition.etag
        case "etag_is_not":
            return etag != condition.etag
        case _:
            return True


def _may_refuse(status: int, condition: Condition, etag: str | None) -> bool:
    """RFC 9110 section 13.2.2: a failed If-None-Match is answered with 304, a failed If-Match with 412."""
    return condition.kind == ("etag_is_not" if status == 304 else "etag_is") and not is_met(condition, etag)


def _piece(response: Response, span: tuple[int, int], result: Result) -> Result:
    """The result of a partial response, which must have exactly the requested range."""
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
    """The result of a refused range, of which the body must have no byte."""
    found = NO_RANGE.fullmatch(header(response, b"content-range"))
    if found is None or (0 if span[0] < 0 else span[0]) < int(found[1]):
        return unexpected(response, f"{header(response, b'content-range')!r} for bytes {span[0]} to {span[1]}")
    return Result("ok", 416)


# nothing was done. 404: a delete of a path that was never written; 410: the condition's target is deleted


def refused(response: Response) -> Result:
    """A response other than the requested result: either nothing was done, or the outcome is unknown."""
    if response.status in _MAY_BE_DONE:
        outcome = response.headers.get(OUTCOME, b"failed")
        return Result(outcome="unknown" if outcome == b"unknown" else "failed", status=response.status)
    if response.status in _NOTHING_DONE:
        note = None if response.status in _EXPECTED else _describe(response, "")
        return Result(outcome="failed", status=response.status, unexpected=note)
    return unexpected(response, "")


def unexpected(response: Response, why: str) -> Result:
    """A response outside the API."""
    return Result(outcome="unknown", status=response.status, unexpected=_describe(response, why))


def _describe(response: Response, why: str) -> str:
    return " ".join((str(response.status), why, response.body[:200].decode("utf-8", "replace"))).replace("  ", " ")


def content_type(of: str) -> str:
    """The media type that a client sends with a body. It depends on `of`, so that a mix-up is noticed.

    There are only a few, so that the type alone does not tell all writes apart.
    """
    return f"text/x.{zlib.crc32(of.encode()) % 4}"


def other_type(response: Response, of: str) -> str:
    """What is wrong with the media type of a response; "" if it is right."""
    received = header(response, b"content-type")
    return "" if received == content_type(of) else f"Content-Type is {received!r}, and {content_type(of)!r} was written"


def header(response: Response, name: bytes) -> str:
    """The header with this lower-case name, or ""."""
    return response.headers.get(name, b"").decode("latin-1")


def generation(response: Response) -> int | None:
    """The generation in a response; None if there is none."""
    value: Sequence[int] = response.headers.get(b"x-amberio-generation", b"")
    text = bytes(value)
    return int(text) if text.isdigit() else None


def bare(etag: str | None) -> str | None:
    """An ETag without quotes; None if there is none."""
    return etag.strip('"') if etag else None


@dataclass(frozen=True)
class Version:
    """A version that a client has seen: its id (0: the null version), and `client/op` of the write that made it."""

    id: int
    made_by: str = ""


NULL: Final = Version(NULL_VERSION)


@dataclass(frozen=True)
class Write:
    """A write. `bound` comes from the window (see Window.begin).

    - `version`: the version to delete or tag; None for the current one.
    - `source`, `source_version`: the path and version to copy.
    - `source_etag`: the parts of the upload are copied from `source`, which must have this ETag; "" if they are sent.
    - `parts`: the number of parts of the upload, 0 for a simple put. It is completed `hold_s` after the last of them.
    - `upload`: the node's id of the upload; "" before it has begun.
    - `part_etags`: the number and ETag of each part.
    - `used_id`: the write id of an earlier write, sent again for this one, as a client would that reuses ids; "" to
      send its own.
    - `like`: client and number (`c/1`) of the operation whose bytes it sends; "" for its own.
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

    @property
    def sent_id(self) -> str:
        return self.used_id or self.write_id

    @property
    def is_late_retry(self) -> bool:
        """Does it repeat a finished write, whose id nodes may forget at any time?"""
        return bool(self.used_id and self.like)


@dataclass(frozen=True)
class Read:
    """A get of `path`, or of a `version` or a `span` of it; or a listing of everything below it, in pages of `page`."""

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
    """What the history has as `request`."""
    return f"{client}/{op}"


@dataclass(frozen=True)
class TaggedConnection:
    """See `Connection`."""

    connection: Connection
    id: str

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        return await self.connection.request(method, target, (*headers, (REQUEST_ID, self.id)), body, deadline_s)

    def close(self) -> None:
        self.connection.close()


class Sizes:
    """The size of the bytes behind each ETag that clients of a run were told for a write."""

    def __init__(self) -> None:
        self._known: dict[str, int] = {}

    def learn(self, etag: str | None, size_bytes: int) -> None:
        if etag is not None:
            self._known[etag] = size_bytes

    def fault(self, path: str, etag: str | None, size_bytes: int) -> str:
        """What is wrong with an entry of a list; "" if nothing is, or nobody knows its size."""
        known = self._known.get(etag or "", size_bytes)
        return "" if size_bytes == known else f"{path} is listed with {size_bytes} bytes, and has {known}"
