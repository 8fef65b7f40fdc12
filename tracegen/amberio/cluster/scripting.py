"""Assertions, waiting and S3 XML documents for scripted tests: incidents, sequences and operator procedures."""

import asyncio
from collections.abc import Callable, Iterable
from inspect import isawaitable
from typing import Final
from xml.etree import ElementTree

from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError

TIMEOUT_S: Final = 90.0
"""The default time that a script waits for a condition. It exceeds any back-off or origin timeout of a node."""
POLL_S: Final = 0.25


class BrokenPromise(HarnessError):
    """The server did not behave as a test script expected from its guarantees."""


def expect(what: str, found: object, promised: object) -> None:
    """Raise `BrokenPromise` unless `found` equals `promised`. `what` names the value in the error's message."""
    if found != promised:
        raise BrokenPromise(f"{what}: {found!r:.300}, and not {promised!r:.300}")


async def until(what: str, holds: Callable[[], object], every_s: float = POLL_S, timeout_s: float = TIMEOUT_S) -> None:
    """Wait until `holds`, a function or coroutine function that is called every `every_s`, returns a true value.

    Raises:
        BrokenPromise: The condition is still false after `timeout_s`. `what` describes the condition in the message.
    """
    for _ in range(int(timeout_s / every_s)):
        result = holds()
        if await result if isawaitable(result) else result:
            return
        await asyncio.sleep(every_s)
    raise BrokenPromise(f"it takes more than {timeout_s:g} s until {what}")


def versioning(status: str) -> str:
    """Return the XML body of a PutBucketVersioning request with a status such as "Enabled" or "Suspended"."""
    return xml(VersioningConfiguration=xml(Status=status))


def tagging(key: str, value: str) -> str:
    """Return the XML body of an S3 tagging request that sets a single tag."""
    return xml(Tagging=xml(TagSet=xml(Tag=xml(Key=key, Value=value))))


def completion(parts: Iterable[tuple[int, str | None]]) -> str:
    """Return the XML body of a CompleteMultipartUpload request, given the number and the ETag of each part."""
    named = "".join(xml(Part=xml(PartNumber=number, ETag=etag)) for number, etag in parts)
    return xml(CompleteMultipartUpload=named)


def xml(**elements: object) -> str:
    """Return an XML element for each keyword, without escaping: `xml(A=1, B=2)` is "<A>1</A><B>2</B>"."""
    return "".join(f"<{name}>{content}</{name}>" for name, content in elements.items())


def texts(response: Response, name: str) -> list[str]:
    """Return the text of each element with this name in a response's XML body, in any namespace and at any depth."""
    return [each.text or "" for each in ElementTree.fromstring(response.body).iterfind(f".//{{*}}{name}")]
