"""A list looks up the entries of an origin after it has read the registers, which may have changed meanwhile."""

from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.model import Head
from impl.node.interface import Listing
from impl.node.tests.rig import context_of
from impl.origin.exclusive.reading.overlay import Overlay
from impl.tests.waiting import run_in_idle_time

PATH = "photos/cat"
TOMBSTONE = Head(6, True, "", 0, "", 0, None, (), (), ())


@pytest.mark.parametrize("include_deleted", [True, False])
def test_a_path_that_is_deleted_before_its_lookup_is_listed_like_any_deleted_path(
    monkeypatch: pytest.MonkeyPatch, include_deleted: bool
) -> None:
    tier = Mock(bucket="")
    overlay = Overlay(context_of(), Mock(), Mock(listed=AsyncMock(return_value=TOMBSTONE)), Mock())
    only_at_origin = (Listing([], None, ()), {PATH: (tier, Mock())}, None)
    monkeypatch.setattr(overlay, "_sources", AsyncMock(return_value=[tier]))
    monkeypatch.setattr(overlay, "_range", AsyncMock(return_value=only_at_origin))

    async def scenario() -> None:
        page = await overlay.page("photos/", 10, None, include_deleted, with_older=False, is_abridged=False)
        assert page is not None
        assert page.items == ([(PATH, TOMBSTONE)] if include_deleted else [])

    run_in_idle_time(scenario())
