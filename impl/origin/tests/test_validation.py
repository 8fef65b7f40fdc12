"""An origin's labels give an object nothing that a PUT could not, and no rights that the site has not signed."""

import asyncio
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from impl.base.errors import NewerFormat, OriginCorrupted
from impl.base.model import ENVELOPE, Attributes, Head
from impl.origin.exclusive.reading.importer import checked
from impl.origin.exclusive.site import SignedSince, SiteRegister
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import records
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.bucket.labels import CLUSTER, GENERATION, SIGNATURE, Imported
from impl.origin.remote.bucket.signatures import ACL, is_signed, signature_of, with_doubt
from impl.origin.remote.validation import TAGS_LOST, valid_attributes
from impl.origin.shared.misses import object_headers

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


@pytest.mark.parametrize("right", [(ACL, "public-read"), (":lock", ",0,ON")])
def test_a_label_gives_a_right_only_if_it_is_signed_and_on_the_same_bytes(right: tuple[str, str]) -> None:
    def is_imported(signed: Imported, origin_etag: str, encryption: str = "") -> bool:
        metadata = {SIGNATURE: signature_of(b"key", "b/k", signed)}
        about = OriginObject("k", 5, origin_etag, 0, "", metadata, None, encryption=encryption)
        return right in asyncio.run(checked(site, tier, "b/k", about, labelled)).attributes

    site = Mock(_read_label_key=AsyncMock(return_value=b"key"), signed_since=AsyncMock(return_value=SignedSince()))
    site.authenticated = partial(SiteRegister.authenticated, site)
    tier = OriginTier(Mock(may_have_md5_etags=True), "b", Mock(), Mock(), Mock())
    labelled = Imported("a" * 32, 5, (right,))
    assert is_imported(labelled, labelled.etag)
    assert not is_imported(replace(labelled, attributes=()), labelled.etag)
    assert not is_imported(labelled, "b" * 32)
    assert is_imported(labelled, "b" * 32, "aws:kms")


UNBOUND = (ENVELOPE, '{"method":{"mode":"AES256"},"wrapped_key":"key"}')
DOUBTED = (ENVELOPE, '{"method":{"mode":"AES256"},"wrapped_key":"key","doubted_ms":2000}')
LOCK = (":lock", ",0,ON")


@pytest.mark.parametrize(
    ("written_ms", "is_own", "signed", "expected"),
    [
        (999, True, None, (LOCK, UNBOUND)),
        (999, False, None, (UNBOUND,)),
        (1000, True, None, (UNBOUND,)),
        (2000, True, None, (DOUBTED,)),
        (0, True, None, ((ENVELOPE, DOUBTED[1].replace("2000", "1")),)),
        (2000, True, (LOCK,), (LOCK, DOUBTED)),
        (1000, True, (LOCK,), (LOCK, UNBOUND)),
        (2000, False, (LOCK, UNBOUND), (LOCK, UNBOUND)),
    ],
)
def test_a_lock_or_an_unbound_envelope_counts_only_if_it_is_signed_or_older_than_signing(
    written_ms: int, is_own: bool, signed: Attributes | None, expected: Attributes
) -> None:
    since = SignedSince(rights_ms=1000, envelopes_ms=2000)
    site = Mock(_read_label_key=AsyncMock(return_value=b"key"), signed_since=AsyncMock(return_value=since))
    signature = signature_of(b"key", "b/k", Imported("etag", 5, signed)) if signed else ""
    version = Imported("etag", 5, (LOCK, UNBOUND))
    assert (
        asyncio.run(SiteRegister.authenticated(site, "b/k", version, signature, written_ms, is_own=is_own)) == expected
    )


def test_a_writer_at_the_origin_cannot_choose_the_time_of_a_doubted_envelope() -> None:
    assert with_doubt(with_doubt((UNBOUND,), 5), 2000) == (DOUBTED,)


def test_a_label_whose_record_was_rewritten_is_as_new_as_that_record() -> None:
    site = Mock(signed_since=AsyncMock(return_value=SignedSince(1000, 1000)))
    site.name, site.authenticated = "site", partial(SiteRegister.authenticated, site)
    tier = OriginTier(Mock(exclusive_since_ms=0), "b", Mock(), Mock(), Mock())
    about = OriginObject("k", 5, "etag", 500, "", {CLUSTER: "site", GENERATION: "1"}, None)
    for recorded_at_ms, expected in ((500, (LOCK,)), (1000, ())):
        found = Imported("etag", 5, (LOCK,), recorded_at_ms=recorded_at_ms)
        assert asyncio.run(checked(site, tier, "b/k", about, found)).attributes == expected


def test_a_record_of_a_later_release_is_not_called_damaged() -> None:
    record = records.record_of("b/k", Head(1, False, "etag", 4, "", 0, b"body", (), ()))
    with pytest.raises(NewerFormat):
        records.decode("k", records.encode(replace(record, format=records.FORMAT + 1)))


def test_the_signature_of_a_record_covers_all_of_it_and_its_body() -> None:
    record = records.record_of("b/k", Head(1, False, "etag", 4, "", 0, b"body", (), (), ((ACL, "public-read"),)))
    record = replace(record, signature=signature_of(b"key", "b/k", record), link="native")
    assert is_signed(b"key", "b/k", records.decode("k", records.encode(record, b"body"))[0], record.signature)
    tagged = (*record.attributes, ("x-amz-tagging", "a=b"))
    for forged in (replace(record, attributes=tagged), replace(record, digests=()), replace(record, id=7)):
        assert not is_signed(b"key", "b/k", forged, record.signature)
    with pytest.raises(OriginCorrupted, match="another body"):
        records.decode("k", records.encode(record, b"evil"))
