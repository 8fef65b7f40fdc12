"""The defects of lists that docs/known-issues.md describes. Each test states the right behaviour."""

from unittest.mock import patch

import pytest

from impl.origin.client import cursors
from integration.origin.listed_store import Store

pytestmark = pytest.mark.gate


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A long listing can be older than the TTL")
def test_a_late_page_of_a_long_listing_is_no_older_than_its_reader_allows() -> None:
    store = Store("lists_snapshots", "abcdeghijk")
    store.max_age_s = 0
    with patch.object(cursors, "PASSED_MAX", 3):
        store.page("", 3)
        store.put("f")
        assert [*store.page("c", 3).names] == [*"def"]


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Some lists read far more names than they return")
def test_the_first_page_of_an_untested_origin_costs_the_same_whatever_its_first_folder_holds() -> None:
    stores = [Store("lists_snapshots", (f"a/{key}" for key in range(count)), is_tested=False) for count in (10, 40)]
    for store in stores:
        store.page("", 2)
    assert len(stores[0].queries) == len(stores[1].queries)
