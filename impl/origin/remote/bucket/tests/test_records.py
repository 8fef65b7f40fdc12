"""A recovered site gets each version and each object back as it was, or an error."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import OriginCorrupted
from impl.base.model import NULL_VERSION, VERSION_ID_MAX, Applied, Head, site_name
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.bucket.native import extended
from impl.protocol.retention import NO_CLEARANCE, ObjectLock, may_relock, with_lock

NAMES = ("x-amz-meta-a", "x-amz-meta-amberio-exact", "x-amz-tagging", "expires", "x-amz-acl", ":state", "part-sizes")
texts = st.text(max_size=20) | st.sampled_from(("", "a=b", "public-read", "x" * 1000))


@st.composite
def heads(draw: st.DrawFn) -> Head:
    attributes = tuple(draw(st.dictionaries(st.sampled_from(NAMES), texts)).items())
    attributes = with_lock(attributes, ObjectLock(hold=draw(st.sampled_from((None, None, "ON")))))
    body, time_ms, recent = draw(st.binary()), draw(st.integers(0, 2**45)), (Applied("w", 7, "e-2", 0, False),)
    version = draw(st.sampled_from((NULL_VERSION, 7)))
    return Head(7, False, "e-2", len(body), draw(texts), time_ms, body, (), recent, attributes, version)


@given(heads(), st.integers(0), st.integers(0, 7))
def test_a_record_comes_back_unless_a_bit_has_changed_or_its_end_is_missing(head: Head, at: int, bit: int) -> None:
    content = bytearray(records.encode(record := records.record_of("b/k\n", head), head.body or b""))
    assert records.decode("key", bytes(content)) == (record, head.body)
    content[at % len(content)] ^= 1 << bit
    for damaged in (content, content[: at % len(content)]):
        with pytest.raises(OriginCorrupted):
            records.decode("key", bytes(damaged))


@given(st.sets(st.integers(1, VERSION_ID_MAX)))
def test_a_list_of_records_begins_with_the_null_version_and_the_newest(ids: set[int]) -> None:
    keys = sorted(f"key/{records.suffix_of(each)}" for each in (*ids, NULL_VERSION))
    assert [*map(records.id_in, keys)] == [NULL_VERSION, *sorted(ids, reverse=True)]


@given(heads())
def test_an_object_is_recovered_exactly_from_its_label_and_its_record(head: Head) -> None:
    sent = labels.label(head, "old", "n1.1.1", key="k")
    about = OriginObject("k", head.size_bytes, "E", 1, sent.content_type, {**sent.metadata}, None, {**sent.headers})
    seen = labels.seen(about, site_name("new", 1))
    assert seen.is_inherited
    assert not seen.record or (seen.record == labels.record_name(head) and labels.needs_record(head, "old", False))
    found = labels.Imported("E", head.size_bytes, labels.attributes(about))
    back = labels.as_shipped(found, about, records.record_of("b/k", head) if seen.record else None)
    assert {pair for pair in back.attributes if pair[0] not in records.LOCAL} == set(head.attributes)
    for field in ("etag", "content_type", "updated_at_ms", "version"):
        assert getattr(back, field) == getattr(head, field)


retentions = st.builds(ObjectLock, st.sampled_from(("GOVERNANCE", "COMPLIANCE")), st.integers(1, 3))


@given(retentions, retentions)
def test_the_retention_at_an_origin_covers_ours_and_is_never_weakened(theirs: ObjectLock, ours: ObjectLock) -> None:
    after = extended(theirs, ours) or theirs
    for lock in (theirs, ours):
        assert may_relock(lock, after, NO_CLEARANCE) or (after.mode == "COMPLIANCE" and after.until_ms >= lock.until_ms)
