"""A head's lineage, against the definition in TieringMC.tla, which sees all earlier bodies."""

import hashlib
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.model import ORIGIN_ETAG, Head
from impl.protocol.change import apply, is_attempt_of
from impl.protocol.etags import legacy_etag
from impl.protocol.lineage import DELETE, FORMER_MAX, earlier_operations, is_first, lineage_of, only_creates
from impl.protocol.operations import Admit, Amend, Change, Delete, Evict, Forget, Import, Put, with_terms
from impl.protocol.origin_fields import OriginTerms, inline_part

BODIES = st.sampled_from([b"aaaa", b"bbbb", b"cccc", b"longer"])


def put(body: bytes, cut: int = 0) -> Put:
    """Return a put of a body: inline, or in two parts that are split at offset `cut` if that is not 0."""
    change = Put(etag=hashlib.md5(body).hexdigest(), size_bytes=len(body), body=body, terms=OriginTerms(origin="o"))
    parts = inline_part(body[:cut]), inline_part(body[cut:])
    return replace(change, etag=f"{change.etag}{cut}-2", body=None, parts=parts) if cut else change


def imported(body: bytes, cut: int = 0) -> Change:
    return Import(etag=put(body, cut).etag, size_bytes=len(body), terms=OriginTerms("o"))


def after(*changes: Change) -> Head:
    head = None
    for change in changes:
        head = apply(change, head).head
    assert head is not None
    return head


def has_returned(bodies: list[bytes | None]) -> bool:
    return any(first == bodies[-1] != between for first, between in combinations(bodies[:-1], 2))


@given(BODIES, st.booleans(), st.lists(st.none() | BODIES, max_size=6), BODIES, st.data())
def test_repeated_content_is_detected_however_it_is_stored(
    first: bytes, is_imported: bool, between: list[bytes | None], last: bytes, data: st.DataObject
) -> None:
    cuts = st.integers(0, 2)
    changes: list[Change] = [(imported if is_imported else put)(first, data.draw(cuts))]
    for body in (*between, last):
        changes.append(put(body, data.draw(cuts)) if body else Delete())
        if body:
            for evicts in data.draw(st.lists(st.booleans(), max_size=2)):
                changes.append(Evict(after(*changes).generation) if evicts else Amend())
    head = after(*changes)
    assert lineage_of(head).has_returned >= has_returned([first, *between, last])
    assert (DELETE in earlier_operations(head)) == (None in between)


@given(st.lists(BODIES, min_size=1, max_size=30), st.integers(0, 1))
def test_repeated_content_is_detected_exactly_among_bodies_with_the_same_layout(bodies: list[bytes], cut: int) -> None:
    assert lineage_of(after(*(put(body, cut) for body in bodies))).has_returned == has_returned([*bodies])


def test_a_legacy_etag_is_not_taken_for_the_md5_of_other_bytes() -> None:
    etag = legacy_etag(b"a")
    assert lineage_of(after(imported(b"a"), put(b"b"), replace(put(b"a"), etag=etag))).has_returned
    labelled = Import(
        etag=etag, size_bytes=1, terms=OriginTerms("o"), attributes=((ORIGIN_ETAG, put(b"a").etag or ""),)
    )
    assert lineage_of(after(labelled, put(b"b"), put(b"a"))).has_returned


def test_a_retry_is_recognised_whichever_cluster_version_computed_the_etag() -> None:
    new = replace(put(b"a"), write_id="w")
    old = replace(new, etag=legacy_etag(b"a"))
    assert is_attempt_of(new, after(old).recent[-1]) and is_attempt_of(old, after(new).recent[-1])
    assert not is_attempt_of(put(b"b"), after(old).recent[-1])


def test_a_lineage_is_bounded_and_forgets_no_body() -> None:
    lineage = lineage_of(after(*(put(b"%d" % number) for number in (*range(3 * FORMER_MAX), 0))))
    assert lineage.has_returned and len(lineage.former) <= FORMER_MAX


@given(BODIES, st.lists(BODIES, min_size=2, max_size=4))
def test_an_admitted_object_counts_as_the_first_body(theirs: bytes, ours: list[bytes]) -> None:
    admit = Admit(hashlib.md5(theirs).hexdigest())
    head = after(with_terms(put(ours[0]), is_blind=True), admit, *map(put, ours[1:]))
    assert lineage_of(head).has_returned == has_returned([theirs, *ours])


def test_an_admitted_object_whose_etag_is_no_md5_may_have_any_bytes() -> None:
    assert lineage_of(after(put(b"a"), Admit("theirs"), put(b"b"))).has_returned


def test_after_eviction_a_put_counts_as_a_first_write_and_a_delete_does_not() -> None:
    again = put(b"a"), Forget(), imported(b"a")
    assert only_creates(after(put(b"a"))) and not only_creates(after(*again, put(b"b")))
    assert is_first(after(*again, put(b"b")))
    assert not is_first(after(*again, Delete())) and not is_first(after(*again, put(b"b"), put(b"c")))
