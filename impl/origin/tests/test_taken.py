"""A note of `take-theirs` lets only later writes replace only the chosen object."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from impl.origin.exclusive.taken import note_taken, was_taken_before
from impl.protocol.tiering import Seen


@pytest.mark.parametrize(
    ("etag", "modified_at_ms", "written_at_ms", "may_replace"),
    [
        pytest.param("chosen", 1000, 5001, True, id="a later write"),
        pytest.param("chosen", 1000, 5000, False, id="the discarded write"),
        pytest.param("other", 1000, 5001, False, id="other bytes"),
        pytest.param("chosen", 2000, 5001, False, id="the same bytes again"),
    ],
)
def test_a_note_admits_only_its_object_for_later_writes(
    etag: str, modified_at_ms: int, written_at_ms: int, may_replace: bool
) -> None:
    tier = Mock(origin=Mock(is_read_only=False), origin_bucket=AsyncMock())
    asyncio.run(note_taken(tier, "photos/a", Mock(etag="chosen", modified_at_ms=1000), 5000))
    tier.find_unexpected = AsyncMock(return_value=Mock(**tier.origin_bucket.put.call_args.kwargs))
    seen, head = Seen(True, etag=etag, modified_at_ms=modified_at_ms), Mock(updated_at_ms=written_at_ms)
    assert asyncio.run(was_taken_before(tier, "photos/a", seen, head)) == may_replace
