"""Property tests of the rules for shipping, confirming and evicting in impl/protocol/tiering.py."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import NO_BALLOT, Ballot, Head, Lineage, Register
from impl.protocol.change import apply
from impl.protocol.operations import Import, Put
from impl.protocol.tiering import (
    NOTHING,
    Seen,
    as_ours,
    holds,
    is_conflict,
    may_evict,
    on_confirm,
    on_finalize,
    on_invalidate,
    way_of,
    write_of,
)

generations = st.integers(1, 5)
heads = st.builds(
    lambda generation, etag, version: Head(
        generation, etag is None, etag, 1, "text/plain", 0, None, (), (), (), version if etag else 0
    ),
    generations,
    st.sampled_from(("a", "b", None)),
    st.sampled_from((0, 3)),
)
seen_ones = st.just(NOTHING) | st.builds(
    Seen, st.just(True), st.integers(0, 5), st.sampled_from(("A", "B")), st.just(""), st.sampled_from(("a", "b"))
)
registers = st.builds(
    lambda head, archived, is_finalized: Register(Ballot(1, "n1"), Ballot(1, "n1"), head, archived, is_finalized),
    heads,
    st.integers(0, 5),
    st.booleans(),
)


@given(heads, seen_ones)
def test_shipping_never_overwrites_a_current_object_or_deletes_a_missing_one(head: Head, seen: Seen) -> None:
    way = way_of(head, seen)
    if seen.is_present and seen.generation >= head.generation:
        assert way == "nothing"
    if way == "delete":
        assert head.deleted and seen.is_present
    assert (way == "nothing") == holds(head, seen)


def written(times: int, by: str = "w") -> list[Head]:
    """Return the successive heads of a path that is imported with the ETag "found" and then written `times` times."""
    made = [apply(Import("lookup", etag="found"), None).head]
    for number in range(times):
        made.append(apply(Put(f"{by}{number}", etag="same", body=b""), made[-1]).head)
    return list(filter(None, made))


def shipped(head: Head) -> Seen:
    return Seen(True, head.generation, "same", "", write_of(head.recent[-1]), labelled=head.generation)


@given(st.integers(1, 40))
def test_only_an_object_that_was_neither_looked_up_nor_shipped_is_a_conflict(times: int) -> None:
    _, *own = written(times)
    for seen in (NOTHING, Seen(True, 0, "found"), *map(shipped, own)):
        assert not is_conflict(own[-1], as_ours(own[-1], seen))
    assert is_conflict(own[-1], as_ours(own[-1], Seen(True, 0, "same")))


@given(st.integers(1, 40))
def test_an_object_with_the_label_of_another_key_is_a_conflict_at_any_generation(times: int) -> None:
    head = written(times)[-1]
    for other in written(times, by="other")[1:]:
        assert is_conflict(head, as_ours(head, msgspec.structs.replace(shipped(other), labelled=0)))


def test_an_object_shipped_by_an_earlier_release_is_recognised_as_our_own() -> None:
    head = msgspec.structs.replace(written(2)[-1], blind_since=1_700_000_000_000)
    assert as_ours(head, shipped(head)).generation == head.generation


@given(generations, generations)
def test_an_object_of_another_cluster_with_the_same_name_is_a_conflict(ours: int, theirs: int) -> None:
    head = written(ours)[-1]
    assert is_conflict(head, as_ours(head, shipped(written(theirs, by="other")[-1])))


@given(registers, generations, st.booleans())
def test_the_shipped_generation_only_rises_until_it_is_invalidated(
    register: Register, generation: int, finalized: bool
) -> None:
    step = on_confirm(register, "p", generation, "learned", "", finalized)
    after = step.register
    assert (after.archived, after.is_finalized) >= (register.archived, register.is_finalized)
    assert (after.promised, after.accepted, after.head) == (register.promised, register.accepted, register.head)
    assert step.taken == (after != register) == (step.event is not None)
    if step.taken:
        assert after.is_finalized == finalized
    invalidated = on_invalidate(after, "p", after.archived, "")
    assert (invalidated.register.archived, invalidated.register.is_finalized) == (0, False)
    assert on_confirm(invalidated.register, "p", generation, "ship", "").taken


@given(registers, generations)
def test_only_the_generation_recorded_as_shipped_can_be_finalized(register: Register, generation: int) -> None:
    step = on_finalize(register, "p", generation, 1.0, 1.0, "")
    assert step.taken == (register.archived == generation and not register.is_finalized)
    assert step.register.archived == register.archived


@given(registers, st.booleans())
def test_only_the_shipped_null_version_is_evicted_and_bytes_that_have_returned_only_once_finalized(
    register: Register, has_returned: bool
) -> None:
    assert register.head is not None
    head = msgspec.structs.replace(register.head, lineage=Lineage(has_returned=has_returned))
    is_held = register.archived >= head.generation and head.version == 0
    must_wait = has_returned and not register.is_finalized
    assert may_evict(msgspec.structs.replace(register, head=head)) == (is_held and not must_wait)
    written = msgspec.structs.replace(register, head=msgspec.structs.replace(head, generation=register.archived + 1))
    assert not may_evict(written), "a newer head is not in the origin yet"


def test_a_register_without_a_head_cannot_be_evicted() -> None:
    assert not may_evict(Register(NO_BALLOT, NO_BALLOT, None, 3, True))
