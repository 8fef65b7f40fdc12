"""An in-memory model of the native API, which predicts a server's responses without using `impl`."""

import re
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

PATH_BYTES_MAX = 1024
REMEMBERED_WRITES = 16


def normal(raw: str) -> str | None:
    """Return the canonical spelling of a path, or None if the path cannot name an object.

    The canonical spelling is in Unicode NFC, and has no leading or repeated slashes.
    """
    text = unicodedata.normalize("NFC", raw)
    path = re.sub("/+", "/", text).removeprefix("/")
    is_bad = any(unicodedata.category(character) == "Cc" for character in path)
    is_bad |= any(segment in (".", "..") for segment in path.split("/"))
    return path if path and not is_bad and len(path.encode()) <= PATH_BYTES_MAX else None


@dataclass
class Written:
    """The record of an applied write: its response and the body that it sent.

    For a delete, `etag` and `body` are None.
    """

    write_id: str | None
    generation: int
    etag: str | None
    body: bytes | None = field(repr=False)


@dataclass
class Stored:
    """The model's state of one path. Generation 0 means that the path has never been written."""

    generation: int = 0
    is_live: bool = False
    etag: str | None = None
    body: bytes = b""
    content_type: str = ""
    recent: list[Written] = field(default_factory=list)
    attempts: set[tuple[str | None, bytes | None]] = field(default_factory=set, repr=False)

    def earlier(self, write_id: str | None) -> Written | None:
        """Return the earlier write with this idempotency key, or None if no remembered write has the key."""
        found = [written for written in self.recent if write_id is not None and written.write_id == write_id]
        return found[-1] if found else None

    def write(self, write_id: str | None, etag: str | None, body: bytes | None, content_type: str) -> Written:
        """Apply a write as the object's next generation, and return its record.

        If `etag` is None, the write is a delete and leaves a tombstone.
        """
        self.generation += 1
        self.is_live, self.etag, self.body, self.content_type = etag is not None, etag, body or b"", content_type
        written = Written(write_id, self.generation, etag, body)
        self.attempts.add((write_id, body))
        self.recent = [*self.recent, written][-REMEMBERED_WRITES:]
        return written


class Stores(dict[str, Stored]):
    """The model's objects, keyed by path. Looking up a missing path adds an entry with generation 0."""

    def __missing__(self, path: str) -> Stored:
        return self.setdefault(path, Stored())

    def listed(self, prefix: str, after: str, include_deleted: bool) -> list[tuple[str, Stored]]:
        """Return the (path, object) pairs under `prefix` that sort after `after`, in byte order of their paths."""
        return [
            (path, stored)
            for path, stored in sorted(self.items(), key=lambda item: item[0].encode())
            if path.startswith(prefix) and path.encode() > after.encode() and stored.generation
            if stored.is_live or include_deleted
        ]


@dataclass(frozen=True)
class Guard:
    """The precondition headers of a write, with the outcome that the model expects.

    Attributes:
        headers: The (name, value) pairs. `ETAG`, `BARE` and `GENERATION` are placeholders, which `filled` replaces.
        holds: A function that returns whether an object meets the precondition, or None if the headers are invalid.
        refusal: The HTTP status that is expected if the precondition is not met.
    """

    headers: tuple[tuple[str, str], ...]
    holds: Callable[[Stored], bool] | None = field(repr=False)
    refusal: int = 412


GUARDS = (
    *(Guard((), lambda stored: True),) * 8,
    Guard((("If-None-Match", "*"),), lambda stored: not stored.is_live),
    Guard((("If-None-Match", "ETAG"),), lambda stored: not stored.is_live),
    Guard((("If-None-Match", "W/ETAG"),), lambda stored: not stored.is_live),
    Guard((("If-None-Match", '"other"'),), lambda stored: True),
    Guard((("If-Match", "*"),), lambda stored: stored.is_live),
    Guard((("If-Match", "ETAG"),), lambda stored: stored.is_live),
    Guard((("If-Match", "BARE"),), lambda stored: stored.is_live),
    Guard((("If-Match", '"other"'),), lambda stored: False),
    Guard((("x-amberio-if-generation", "GENERATION"),), lambda stored: True, 409),
    Guard((("x-amberio-if-generation", "0"),), lambda stored: stored.generation == 0, 409),
    Guard((("x-amberio-if-generation", "3"),), lambda stored: stored.generation == 3, 409),
    Guard((("x-amberio-if-generation", "-1"),), None),
    Guard((("If-Match", "W/ETAG"),), None),
    Guard((("If-Match", '"one", "two"'),), None),
    Guard((("If-Match", "*"), ("If-None-Match", "*")), None),
)

Verdict = Literal["serve", "not modified", "failed"]


@dataclass(frozen=True)
class ReadCondition:
    """The conditional headers of a read of an existing object, with the outcome that the model expects.

    If `ranged` is false, the server must ignore a Range header in the same request.
    """

    headers: tuple[tuple[str, str], ...]
    verdict: Verdict = "serve"
    ranged: bool = True


READ_CONDITIONS = (
    *(ReadCondition(()),) * 4,
    ReadCondition((("If-Match", "ETAG"),)),
    ReadCondition((("If-Match", '"other", ETAG'),)),
    ReadCondition((("If-Match", "*"),)),
    ReadCondition((("If-Match", "W/ETAG"),), "failed"),
    ReadCondition((("If-Match", '"other"'),), "failed"),
    ReadCondition((("If-None-Match", "ETAG"),), "not modified"),
    ReadCondition((("If-None-Match", '"other", W/ETAG'),), "not modified"),
    ReadCondition((("If-None-Match", "*"),), "not modified"),
    ReadCondition((("If-None-Match", '"other"'),)),
    ReadCondition((("If-Match", '"other"'), ("If-None-Match", "ETAG")), "failed"),
    ReadCondition((("If-Range", "ETAG"),)),
    ReadCondition((("If-Range", "W/ETAG"),), ranged=False),
    ReadCondition((("If-Range", '"other"'),), ranged=False),
    ReadCondition((("If-Modified-Since", "Fri, 01 Jan 2100 00:00:00 GMT"),), "not modified"),
    ReadCondition((("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT"),), "failed"),
)


def filled(headers: tuple[tuple[str, str], ...], stored: Stored) -> dict[str, str]:
    """Return the headers with their placeholders replaced by the object's values.

    `ETAG` becomes the quoted ETag, `BARE` the ETag without quotes, and `GENERATION` the generation.
    """
    etag = stored.etag or '"none"'
    return {
        name: value.replace("ETAG", etag).replace("BARE", etag.strip('"')).replace("GENERATION", str(stored.generation))
        for name, value in headers
    }


@dataclass(frozen=True)
class Span:
    """The value of a Range header, with the bytes that it selects.

    `slice` maps an object's size to the start and the exclusive end of the range. It is None if the header is invalid,
    in which case the server must ignore the header.
    """

    header: str
    slice: Callable[[int], tuple[int, int]] | None = field(repr=False)


def spans(first: int, last: int) -> tuple[Span, ...]:
    """Return three forms of Range header built from two numbers, and two more that a server must ignore."""
    return (
        Span(f"bytes={first}-{last}", (lambda size: (first, min(last + 1, size))) if first <= last else None),
        Span(f"bytes={first}-", lambda size: (first, size)),
        Span(f"bytes=-{last}", lambda size: (max(0, size - last), size)),
        Span(f"bytes={first}-{last},0-0", None),
        Span(f"lines={first}-{last}", None),
    )
