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
    """Yield a body that may come from the origin, and have `report` find out why if that does not have it.

    Raises ReplacedMeanwhile after a write of this cluster. If someone else has replaced the object, raises
    OriginConflict, and if deleted, NotAtOrigin.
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
    """Raise ChecksumMismatch if only the origin had the missing body of a version's register."""
    if head.is_imported and await reader.head(path) == head:
        log.error("a body is lost: its origin no longer has it", path=object_of(path), version=version_id_of(path))
        raise ChecksumMismatch(f"the origin has lost a version of {object_of(path)!r}; delete that version")


def replaced_meanwhile(path: str) -> ReplacedMeanwhile:
    """Return the error for a read whose object this cluster has overwritten in the meantime."""
    return ReplacedMeanwhile(f"{path!r} was replaced while its body was read; try again")
