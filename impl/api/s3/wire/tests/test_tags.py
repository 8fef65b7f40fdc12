"""The tagging header has the format of a query, and round-trips."""

from urllib.parse import quote, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.s3.wire.metadata import tags_of_header
from impl.base.s3_errors import BadRequest, InvalidArgument, InvalidTag, S3Error
from impl.services.rules.bucket import Tag

NAMES = st.text("aé1 +-=._:/@", min_size=1, max_size=20)


@given(st.dictionaries(NAMES, NAMES | st.just(""), max_size=10), st.booleans())
def test_tags_come_out_of_the_header_as_they_were_put_in(tags: dict[str, str], plus: bool) -> None:
    header = urlencode(tags) if plus else "&".join(f"{quote(key)}={quote(value)}" for key, value in tags.items())
    assert tags_of_header(header) == tuple(Tag(key, value) for key, value in tags.items())


@pytest.mark.parametrize(
    "header, error",
    [
        ("a=1&a=2", InvalidTag),
        ("=1", InvalidTag),
        ("a=%3C", InvalidTag),
        ("aws%3Aa=1", InvalidTag),
        ("&".join(f"{place}=" for place in range(11)), BadRequest),
        ("a=%ff", InvalidArgument),
        ("a=%", InvalidArgument),
        ("a=é", InvalidArgument),
    ],
)
def test_tags_that_s3_would_not_keep_are_refused(header: str, error: type[S3Error]) -> None:
    with pytest.raises(error):
        tags_of_header(header)


def test_a_tag_may_have_no_value() -> None:
    assert tags_of_header("a&b=") == (Tag("a", ""), Tag("b", ""))


def test_empty_pairs_are_skipped_as_in_a_query() -> None:
    assert tags_of_header("&a=1&&b=2&") == (Tag("a", "1"), Tag("b", "2"))
