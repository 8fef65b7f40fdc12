"""A version that was imported from its record is checked against the record's digests when it is read."""

import asyncio
import hashlib
from collections.abc import AsyncGenerator
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.errors import OriginCorrupted
from impl.base.model import version_path
from impl.origin.exclusive.reading.importer import _import_of
from impl.origin.exclusive.reading.paged import PagedBodies
from impl.origin.remote.bucket.records import Record
from impl.protocol.change import apply


async def read(parts: list[bytes], at_origin: bytes) -> bytes:
    """Import a version with these parts, and read all of it from an origin that has the bytes `at_origin`."""

    async def pages(*_: object) -> AsyncGenerator[bytes, None]:
        yield at_origin

    record = Record(
        path="bucket/key",
        id=1,
        position=1,
        stamp=1,
        marker=False,
        etag="e",
        size_bytes=len(at_origin),
        content_type="",
        updated_at_ms=1,
        attributes=(),
        digests=tuple((len(part), hashlib.sha256(part).hexdigest()) for part in parts),
    )
    head = apply(_import_of(record, None), None).head
    assert head is not None
    bodies = PagedBodies(Mock(), Mock(find=AsyncMock(return_value=Mock())), Mock(), Mock(), AsyncMock(read=pages))
    return b"".join([piece async for piece in bodies.read(version_path(record.path, 1), head, 0, len(at_origin))])


@pytest.mark.parametrize("parts", [[b"abcde"], [b"abc", b"de"]])
@pytest.mark.parametrize("corrupt", [b"Xbcde", b"abcdX"])
def test_corruption_in_any_part_fails_a_whole_read(parts: list[bytes], corrupt: bytes) -> None:
    assert asyncio.run(read(parts, b"abcde")) == b"abcde"
    with pytest.raises(OriginCorrupted):
        asyncio.run(read(parts, corrupt))
