"""A checkpoint that would make a site believe unsigned labels is not taken on an origin's word alone."""

import asyncio
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.errors import Unrecoverable
from impl.services.recovery.store import SiteStore
from impl.services.recovery.verification import CLOCK_SKEW_MS_MAX, require_no_copy


@pytest.mark.parametrize(("late_ms", "is_refused"), [(-1000, False), (1000, False), (CLOCK_SKEW_MS_MAX + 1, True)])
def test_a_checkpoint_of_an_earlier_release_is_refused_if_it_was_put_back(late_ms: int, is_refused: bool) -> None:
    checkpoint = Mock(signed_since=None, manifest=Mock(written_ms=5000))
    origin_bucket = Mock(head=AsyncMock(return_value=Mock(modified_at_ms=5000 + late_ms)))
    with pytest.raises(Unrecoverable, match="--trust-unsigned") if is_refused else nullcontext():
        asyncio.run(require_no_copy(checkpoint, SiteStore(origin_bucket, "")))
    origin_bucket.head.assert_awaited_once()
