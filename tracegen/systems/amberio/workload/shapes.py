"""The result of a request, in the same form for all APIs, and the interpretation of answers that all APIs share.

Definite answers become `ok` or `failed`. In case of doubt, Lost is raised, or the outcome is `unknown` if the node
reports that. An answer outside the API is `unknown`, too, and is recorded as `unexpected` for the run's summary.
"""

import hashlib
import re
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from checker.history.amberio.operations import ListedVersion
from checker.operations import Outcome
from tracegen.core.cluster import Response

OUTCOME: Final = b"x-amberio-outcome"
CONTENT_RANGE: Final = re.compile(r"bytes (\d+)-(\d+)/(\d+)")
NO_RANGE: Final = re.compile(r"bytes \*/(\d+)")
NOTE: Final = "x-amz-meta-note"
"""The user metadata that S3 clients write with each object: the write id that they send."""
NULL_VERSION: Final = 0
"""The id used here for S3's `null` version."""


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
    - `unexpected`: a line for the summary, if the answer is outside the API.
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


def read_result(answer: Response, condition: Condition, span: tuple[int, int] | None) -> Result | None:
    """The result of a get if its answer shows an existing object; None for any other answer."""
    number, etag = generation(answer), bare(header(answer, b"etag"))
    modified = header(answer, b"last-modified") or None
    match answer.status:
        case 200 if number is not None and is_met(condition, etag):
            return Result(
                outcome="ok",
                status=200,
                generation=number,
                etag=etag,
                deleted=False,
                size_bytes=len(answer.body),
                sha256=hashlib.sha256(answer.body).hexdigest(),
                modified=modified,
            )
        case 206 if number is not None and span is not None:
            return _piece(answer, span, Result("ok", 206, number, etag, deleted=False, modified=modified))
        case 304 | 412 if number is not None and _may_refuse(answer.status, condition, etag):
            return Result("ok", answer.status, number, etag, deleted=False)
        case 416 if span is not None:
            return _unsatisfiable(answer, span)
        case 412 if condition == UNCONDITIONAL:
            return unexpected(answer, "for a read without a condition")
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


def _piece(answer: Response, span: tuple[int, int], result: Result) -> Result:
    """The result of a partial answer, which must have exactly the requested range."""
    content_range = header(answer, b"content-range")
    found = CONTENT_RANGE.fullmatch(content_range)
    if found is None:
        return unexpected(answer, f"Content-Range is {content_range!r}")
    first, last, size_bytes = map(int, found.groups())
    is_from_end = span[0] < 0
    wanted = (max(0, size_bytes + span[0]), size_bytes - 1) if is_from_end else (span[0], min(span[1], size_bytes - 1))
    if first > last or (first, last) != wanted or len(answer.body) != last - first + 1:
        received = f"{len(answer.body)} bytes as {content_range!r} for bytes {span[0]} to {span[1]}"
        return replace(result, unexpected=f"a range that was not asked for: {received}")
    return replace(result, piece=Piece(first, answer.body))


def _unsatisfiable(answer: Response, span: tuple[int, int]) -> Result:
    """The result of a refused range, of which the body must have no byte."""
    found = NO_RANGE.fullmatch(header(answer, b"content-range"))
    if found is None or (0 if span[0] < 0 else span[0]) < int(found[1]):
        return unexpected(answer, f"{header(answer, b'content-range')!r} for bytes {span[0]} to {span[1]}")
    return Result("ok", 416)


# nothing was done. 404: a delete of a path that was never written; 410: the condition's target is deleted
_NOTHING_DONE: Final = frozenset({400, 401, 403, 404, 405, 408, 409, 410, 412, 413, 416, 429, 431, 501, 507})
_MAY_BE_DONE: Final = frozenset({424, 503})
"""A header says whether it is. 424: it is written, but the archive refuses it."""
_EXPECTED: Final = frozenset({404, 409, 410, 412, 429, 503, 507})


def refused(answer: Response) -> Result:
    """An answer other than the requested result: either nothing was done, or the outcome is unknown."""
    if answer.status in _MAY_BE_DONE:
        outcome = answer.headers.get(OUTCOME, b"failed")
        return Result(outcome="unknown" if outcome == b"unknown" else "failed", status=answer.status)
    if answer.status in _NOTHING_DONE:
        note = None if answer.status in _EXPECTED else _describe(answer, "")
        return Result(outcome="failed", status=answer.status, unexpected=note)
    return unexpected(answer, "")


def unexpected(answer: Response, why: str) -> Result:
    """An answer outside the API."""
    return Result(outcome="unknown", status=answer.status, unexpected=_describe(answer, why))


def _describe(answer: Response, why: str) -> str:
    return " ".join((str(answer.status), why, answer.body[:200].decode("utf-8", "replace"))).replace("  ", " ")


def content_type(of: str) -> str:
    """The media type that a client sends with a body. It depends on `of`, so that a mix-up is noticed.

    There are only a few, so that the type alone does not tell all writes apart.
    """
    return f"text/x.{zlib.crc32(of.encode()) % 4}"


def other_type(answer: Response, of: str) -> str:
    """What is wrong with the media type of an answer; "" if it is right."""
    received = header(answer, b"content-type")
    return "" if received == content_type(of) else f"Content-Type is {received!r}, and {content_type(of)!r} was written"


def header(answer: Response, name: bytes) -> str:
    """The header with this lower-case name, or ""."""
    return answer.headers.get(name, b"").decode("latin-1")


def generation(answer: Response) -> int | None:
    """The generation in an answer; None if there is none."""
    value: Sequence[int] = answer.headers.get(b"x-amberio-generation", b"")
    text = bytes(value)
    return int(text) if text.isdigit() else None


def bare(etag: str | None) -> str | None:
    """An ETag without quotes; None if there is none."""
    return etag.strip('"') if etag else None
