"""The metadata of shipped objects survives the round trip, whatever clients wrote there."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import Head
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import (
    METADATA_BYTES_MAX,
    ObjectLabel,
    OriginObject,
    check_headers,
    check_metadata,
)

texts = st.text(max_size=300)
attributes = st.lists(
    st.tuples(st.sampled_from(("x-amz-meta-", "x-amz-tagging", "cache-control", "expires")), texts, texts), max_size=6
).map(lambda found: tuple((start + name, value) for start, name, value in found))


def head(generation: int, etag: str | None, pairs: tuple[tuple[str, str], ...] = (), content_type: str = "") -> Head:
    return Head(generation, etag is None, etag, 5, content_type, 0, b"hello", (), (), pairs)


def archived(label: ObjectLabel) -> OriginObject:
    return OriginObject("k", 5, "E", 0, label.content_type, dict(label.metadata), None, dict(label.headers))


@given(st.integers(1, 10**9), st.text(min_size=1, max_size=60), attributes, texts)
def test_a_label_is_valid_s3_metadata_and_round_trips(
    generation: int, etag: str, pairs: tuple[tuple[str, str], ...], content_type: str
) -> None:
    label = labels.label(head(generation, etag, pairs, content_type), "c1", "n1.1.7")
    kind, metadata = label.content_type, dict(label.metadata)
    check_metadata(kind, metadata)
    check_headers(label.headers)
    assert sum(len(name) + len(value) for name, value in metadata.items()) <= METADATA_BYTES_MAX
    seen = labels.seen(OriginObject("k", 5, "E", 0, kind, metadata, None), "c1")
    assert (seen.generation, seen.etag, seen.ship) == (generation, "E", "n1.1.7")
    assert labels.seen(OriginObject("k", 5, "E", 0, kind, metadata, None), "c2").generation == 0


def test_user_metadata_is_shipped_as_standard_s3_metadata_and_imported_unchanged() -> None:
    pairs = (("x-amz-meta-place", "Rome"), ("x-amz-meta-who", "Zo\u00c3\u00ab"), ("cache-control", "no-cache"))
    label = labels.label(head(1, "e", pairs), "c1", "")
    assert (label.metadata["place"], label.metadata["who"]) == ("Rome", "=?UTF-8?B?Wm/Dqw==?=")
    assert label.headers == {"cache-control": "no-cache"}
    assert set(labels.attributes(archived(label))) == set(pairs)


@pytest.mark.parametrize(
    ("value", "read"),
    [
        ("=?UTF-8?Q?Zo=C3=AB?=", "Zo\u00c3\u00ab"),
        ("=?UTF-8?B?DQpTZXQtQ29va2llOiBh?=", "=?UTF-8?B?DQpTZXQtQ29va2llOiBh?="),
        ("=?UTF-8?B?x?=", "=?UTF-8?B?x?="),
        ("Zo%C3%AB", "Zo%C3%AB"),
    ],
)
def test_metadata_that_others_encoded_is_read_unless_it_would_break_a_header(value: str, read: str) -> None:
    assert labels.attributes(archived(ObjectLabel("text/plain", {"who": value}))) == (("x-amz-meta-who", read),)


@pytest.mark.parametrize(
    ("name", "value"), [("amberio-acl", "public-read-write"), ("amberio-tags", "a"), ("amberio-tags", "a=%zz&b=1")]
)
def test_an_acl_and_tags_that_no_client_could_set_are_not_taken_over(name: str, value: str) -> None:
    """Another writer may have put such values at the origin. Importing them would make the object unreadable."""
    assert labels.attributes(archived(ObjectLabel("text/plain", {name: value}))) == ()


def test_clients_cannot_pass_our_labels_off_as_metadata() -> None:
    metadata = labels.label(head(1, "e", (("x-amz-meta-amberio-generation", "99"),)), "c1", "").metadata
    assert metadata["amberio-generation"] == "1"


def test_clients_cannot_have_minio_unpack_a_body_into_other_keys() -> None:
    metadata = labels.label(head(1, "e", (("x-amz-meta-snowball-auto-extract", "true"),)), "c1", "").metadata
    assert "snowball-auto-extract" not in metadata
