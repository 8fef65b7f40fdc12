"""The memory caches, of registers and of pieces of parts, keep within their bounds."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import UNPROMISED, PartRef, Version, head_of
from impl.storage.hot_pieces import COUNTED_BYTES_MIN, HotPieces
from impl.storage.register_cache import RegisterCache

SPANS = st.sampled_from([range(1), range(COUNTED_BYTES_MIN), range(1, 3 * COUNTED_BYTES_MIN)])


@given(st.integers(1, 50), st.integers(0, 5000), st.integers(0, 50), st.integers(0, 5000))
def test_a_cache_entry_is_charged_at_least_its_encoded_size(
    versions: int, body_bytes: int, parts: int, note_bytes: int
) -> None:
    refs, attributes = (PartRef("0" * 64, 1),) * parts, (("note", "x" * note_bytes),)
    version = Version(1, False, "0" * 32, 1, "text/plain", 0, bytes(body_bytes), refs, attributes)
    register = msgspec.structs.replace(UNPROMISED, head=head_of(versions, (version,) * versions, (), 0))
    cache = RegisterCache(0)
    cache.put("path", register)
    assert cache.size[1] >= len(msgspec.msgpack.encode(register))


@given(st.lists(st.tuples(st.sampled_from("abc"), SPANS), min_size=20), st.integers(0, 6 * COUNTED_BYTES_MIN))
def test_hot_pieces_stay_within_their_limit(reads: list[tuple[str, range]], bytes_max: int) -> None:
    hot = HotPieces(bytes_max)
    for name in reads:
        hot.offer(name, repr(name).encode())
    kept = [name for name in set(reads) if hot.get(name) is not None]
    assert all(hot.get(name) == repr(name).encode() for name in kept)
    assert sum(max(len(span), COUNTED_BYTES_MIN) for _, span in kept) <= bytes_max


def test_repeated_scans_of_more_than_fits_displace_nothing() -> None:
    hot, span = HotPieces(4 * COUNTED_BYTES_MIN), range(COUNTED_BYTES_MIN)
    for digest in "aa" + 3 * "bcdef":
        hot.offer((digest, span), b"piece")
    assert [digest for digest in "abcdef" if hot.get((digest, span))] == ["a"]


def test_the_memory_of_a_deleted_part_goes_to_others() -> None:
    hot, first, second = HotPieces(3 * COUNTED_BYTES_MIN), range(1), range(1, 2)
    for name in (("a", first), ("b", first), ("b", second)):
        hot.offer(name, b"piece")
        hot.offer(name, b"piece")
    hot.forget("b")
    for name in 2 * [("c", first), ("d", first)]:
        hot.offer(name, b"piece")
    assert [digest for digest in "abcd" if hot.get((digest, first))] == ["a", "c", "d"]
