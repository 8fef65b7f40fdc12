"""An origin's labels give an object nothing that a PUT could not, and no ACL that the site has not signed."""

import pytest
from msgspec.structs import replace

from impl.origin.bucket.labels import Imported
from impl.origin.bucket.signatures import ACL, is_signed, signature_of
from impl.origin.shared.misses import object_headers
from impl.origin.validation import TAGS_LOST, valid_attributes

VALID = (
    ("expires", "0"),
    ("x-amz-meta-a", "caf\xe9"),
    ("part-sizes", "5*2,1*1"),
    (":lock", ",0,ON"),
    ("x-amz-checksum-crc32", "AAAAAA==-3"),
    (":envelope", ""),
)
HOSTILE_HEADERS = [
    ("set-cookie", "a=b"),
    ("content-type:text/html;x", "1"),
    ("x-amz-meta-b: c", "d"),
    ("x-amz-meta-b", "c\r\nset-cookie: a=b"),
    ("x-amz-meta-b", "c" * 2048),
    ("cache-control", "c" * 8193),
    ("cache-control", "\u20ac"),
]
MALFORMED = [
    ("content-type", "text/html"),
    ("part-sizes", "1*99999"),
    ("x-amz-checksum-type", "OTHER"),
    ("x-amz-checksum-sha1", "AAAAAA=="),
    (":original-ms", "soon"),
    (":replication", "a\r\nb: c"),
]


@pytest.mark.parametrize("pair", HOSTILE_HEADERS + MALFORMED)
def test_an_import_leaves_out_only_the_invalid_attribute(pair: tuple[str, str]) -> None:
    others = tuple(each for each in VALID if each[0] != pair[0])
    assert valid_attributes((pair, *others)) == others


@pytest.mark.parametrize("pair", HOSTILE_HEADERS)
def test_shared_mode_leaves_out_only_the_invalid_header(pair: tuple[str, str]) -> None:
    assert object_headers(dict((pair, *VALID[:2]))) == VALID[:2]


def test_a_signature_is_valid_for_one_site_path_body_and_acl() -> None:
    version = Imported("etag", 5, ((ACL, "public-read"),))
    signature = signature_of(b"key", "b/k", version)
    assert is_signed(b"key", "b/k", version, signature)
    assert not is_signed(b"other", "b/k", version, signature)
    assert not is_signed(b"key", "b/other", version, signature)
    assert not is_signed(b"", "b/k", version, signature_of(b"", "b/k", version))
    for change in ({"etag": "other"}, {"size_bytes": 6}, {"attributes": ((ACL, "public-read-write"),)}):
        assert not is_signed(b"key", "b/k", replace(version, **change), signature)


def test_tags_that_no_response_could_carry_count_as_lost() -> None:
    assert valid_attributes((("x-amz-tagging", "a=%00"),)) == ((TAGS_LOST, "true"),)
