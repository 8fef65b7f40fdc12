"""Variants of Tornado's `HTTPHeaders`, and the head of a response as bytes. Pure.

`HTTPHeaders` validates each field and rewrites its name, which is most of the cost of a small request. It would also
turn `x-amz-meta-a` into `X-Amz-Meta-A`, and S3 clients keep such names as they receive them.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from http import HTTPStatus
from itertools import chain
from typing import Final

from tornado.httputil import HTTPHeaders, ResponseStartLine

STATUS_LINES: Final = {each.value: ResponseStartLine("HTTP/1.1", each.value, each.phrase) for each in HTTPStatus}
BODILESS: Final = frozenset({204, 304})
HEADER_NAME: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""The pattern of a valid header name, which is a token (RFC 9110 section 5.6.2)."""

Field = tuple[str, str]


class HeaderList(HTTPHeaders):
    """Headers that keep their order and spelling. Lookups ignore case, and take linear time."""

    def __init__(self, fields: list[Field]) -> None:
        self._fields = fields

    def get_all(self) -> Iterable[Field]:
        return self._fields

    def get_list(self, name: str) -> list[str]:
        return [value for each, value in self._fields if each.lower() == name.lower()]

    def add(self, name: str, value: str, **_: object) -> None:
        self._fields.append((name, value))

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and bool(self.get_list(name))

    def __getitem__(self, name: str) -> str:
        if values := self.get_list(name):
            return ",".join(values)
        raise KeyError(name)

    def __setitem__(self, name: str, value: str) -> None:
        del self[name]
        self.add(name, value)

    def __delitem__(self, name: str) -> None:
        self._fields[:] = [field for field in self._fields if field[0].lower() != name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(dict(self._fields))

    def __len__(self) -> int:
        return len(dict(self._fields))


class ParsedHeaders(HeaderList):
    """An `HTTPHeaders` view of raw header values by lower-case name, which are decoded only on first use."""

    def __init__(self, raw: dict[bytes, bytes]) -> None:
        self.raw = raw

    @cached_property
    def _fields(self) -> list[Field]:  # type: ignore[override]
        return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in self.raw.items()]


def raw_headers(headers: HTTPHeaders) -> dict[bytes, bytes]:
    """Convert headers to the form of `Request.headers`: a dict of Latin-1 bytes with lower-case names."""
    if type(headers) is ParsedHeaders:
        return headers.raw
    return {name.lower().encode("latin-1"): value.encode("latin-1") for name, value in headers.items()}


def sendable(fields: Sequence[Field]) -> Sequence[Field]:
    """Return the header fields that are safe to send, with a backslash escape for each character outside Latin-1.

    Fields that contain a line end are dropped. Line ends are refused on input, but one that was stored nevertheless
    could end the response's head early, before the headers that protect a browser.
    """
    text = "".join(chain.from_iterable(fields))
    if text.isascii() and "\n" not in text and "\r" not in text:
        return fields
    return [(_latin_1(name), _latin_1(value)) for name, value in fields if not re.search("[\r\n]", name + value)]


def head_bytes(start_line: ResponseStartLine, headers: HTTPHeaders) -> bytes:
    """Serialize a response's status line, headers and blank line. The headers must have passed `sendable`."""
    lines = (f"HTTP/1.1 {start_line.code} {start_line.reason}", *map(": ".join, headers.get_all()), "\r\n")
    return "\r\n".join(lines).encode("latin-1")


def _latin_1(text: str) -> str:
    return text.encode("latin-1", "backslashreplace").decode("latin-1")
