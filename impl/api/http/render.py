"""Renders the status line and headers. Pure."""

import re
from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

STATUS_LINES: Final = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n" for status in HTTPStatus}
BODILESS: Final = frozenset({204, 304})
HEADER_NAME: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A token of RFC 9110, section 5.6.2."""


def head_bytes(
    status: int,
    headers: Iterable[tuple[str, str]],
    length: int | None,
    common: str,
    request_id: str,
    connection: str | None,
) -> bytes:
    """The head of an answer. `length` None: no Content-Length. `connection`: that header's value, if any.

    Line ends in headers are refused on input. If one was stored all the same, its header is left out: it could end the
    head early, before the headers that protect a browser.
    """
    lines = [STATUS_LINES[status], common, "x-amberio-request-id: ", request_id, "\r\n"]
    for name, value in headers:
        line = f"{name}: {value}"
        if "\n" not in line and "\r" not in line:
            lines += (line, "\r\n")
    if length is not None and status not in BODILESS:
        lines += ("Content-Length: ", str(length), "\r\n")
    if connection is not None:
        lines += ("Connection: ", connection, "\r\n")
    lines.append("\r\n")
    return "".join(lines).encode("latin-1", "replace")
