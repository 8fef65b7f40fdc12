"""What incidents, sequences and operators are written with: expectations and XML."""

import asyncio
from collections.abc import Callable, Iterable
from inspect import isawaitable
from typing import Final
from xml.etree import ElementTree

from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError

TIMEOUT_S: Final = 90.0
"""Longer than any back-off, and than a node waits for the origin."""
POLL_S: Final = 0.25


class BrokenPromise(HarnessError):
    """The server has not kept a promise."""


def expect(what: str, found: object, promised: object) -> None:
    """Raises BrokenPromise unless the two are equal."""
    if found != promised:
        raise BrokenPromise(f"{what}: {found!r:.300}, and not {promised!r:.300}")


async def until(what: str, holds: Callable[[], object], every_s: float = POLL_S, timeout_s: float = TIMEOUT_S) -> None:
    """Raises BrokenPromise unless this comes true in time. `holds` may be a coroutine function."""
    for _ in range(int(timeout_s / every_s)):
        result = holds()
        if await result if isawaitable(result) else result:
            return
        await asyncio.sleep(every_s)
    raise BrokenPromise(f"it takes more than {timeout_s:g} s until {what}")


def versioning(status: str) -> str:
    """The document that gives a bucket's versioning this status."""
    return xml(VersioningConfiguration=xml(Status=status))


def tagging(key: str, value: str) -> str:
    """The document that sets one tag."""
    return xml(Tagging=xml(TagSet=xml(Tag=xml(Key=key, Value=value))))


def completion(parts: Iterable[tuple[int, str | None]]) -> str:
    """The document that completes an upload with the parts of these numbers and ETags."""
    named = "".join(xml(Part=xml(PartNumber=number, ETag=etag)) for number, etag in parts)
    return xml(CompleteMultipartUpload=named)


def xml(**elements: object) -> str:
    """Elements with this content, one after the other."""
    return "".join(f"<{name}>{content}</{name}>" for name, content in elements.items())


def texts(response: Response, name: str) -> list[str]:
    """The text of each element of this name."""
    return [each.text or "" for each in ElementTree.fromstring(response.body).iterfind(f".//{{*}}{name}")]
