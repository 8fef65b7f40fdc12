"""Decides which error a reader gets when the origin no longer has the body that a head names."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing

import structlog

from impl.base.errors import (
    ChecksumMismatch,
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    RangeNotSatisfiable,
    ReplacedMeanwhile,
)
from impl.base.model import (
    Head,
    object_of,
    version_id_of,
)
from impl.node.coordinator.reader import Reader

Body = AsyncGenerator[bytes | memoryview, None]

log = structlog.get_logger(__name__)


async def watching(path: str, head: Head, body: Body, report: Callable[[str, Head], Awaitable[None]]) -> Body:
    """Yield the pieces of a body that may come from the origin, and explain the failure if the origin lacks it.

    `report` is called with the path and the head to find the cause, and may raise a more precise error.

    Raises:
        ReplacedMeanwhile: This cluster has written the path again.
        OriginConflict: Another writer has replaced the origin's object.
        NotAtOrigin: Another writer has deleted the origin's object.
    """
    try:
        async with aclosing(body):
            async for piece in body:
                yield piece
    except (OriginChanged, NotAtOrigin, RangeNotSatisfiable, ReplacedMeanwhile) as error:
        if head.is_imported:
            await report(path, head)
        raise replaced_meanwhile(path) from error
    except (ChecksumMismatch, OriginCorrupted):
        await report(path, head)
        raise


async def report_lost_version(reader: Reader, path: str, head: Head) -> None:
    """Log the loss and raise ChecksumMismatch if only the origin had a version's body. Call it after a failed read.

    Does nothing if the version was not imported, or if its register has changed since `head` was read.
    """
    if head.is_imported and await reader.head(path) == head:
        log.error("a body is lost: its origin no longer has it", path=object_of(path), version=version_id_of(path))
        raise ChecksumMismatch(f"the origin has lost a version of {object_of(path)!r}; delete that version")


def replaced_meanwhile(path: str) -> ReplacedMeanwhile:
    """Return the error for a read whose object this cluster has overwritten in the meantime."""
    return ReplacedMeanwhile(f"{path!r} was replaced while its body was read; try again")
