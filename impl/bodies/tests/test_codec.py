"""Every erasure backend decodes each decodable set of shards, and any corruption of a shard is detected."""

import random
from collections.abc import Collection
from importlib.util import find_spec
from itertools import chain, combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import ChecksumMismatch
from impl.base.model import Code, PartRef
from impl.bodies import codec, shard
from impl.bodies.backends import BACKENDS
from impl.protocol.striping import is_decodable, sources
from impl.storage.parts import sha256

XOR_FIRST = ("isa_l_vandermonde", "liberasurecode")
CODES = [
    *(Code(k, 0, m, backend) for k, m in ((4, 2), (6, 3), (8, 4)) for backend in BACKENDS),
    *(Code(k, local, m, backend) for k, local, m in ((6, 2, 2), (6, 3, 1), (2, 2, 1)) for backend in XOR_FIRST),
    Code(1, 0, 0, ""),
    Code(1, 0, 2, ""),
]
MISSING = () if find_spec("zfec") else ("zfec",)
INSTALLED_CODES = [code for code in CODES if code.backend not in MISSING]
PARITIES = {
    "isa_l_cauchy": "374f3f18",
    "isa_l_vandermonde": "1e402f0b",
    "liberasurecode": "1e40e112",
    "zfec": "1a5860e0",
}


def need(backend: str) -> None:
    if backend in MISSING:
        pytest.skip(f"{backend} is not installed; it is optional, and has no wheel for this Python or processor")


def rebuilt(shards: list[shard.Shard], wanted: Collection[int]) -> list[shard.Shard]:
    pieces = {each.number: shard.Piece(each.digests, bytes(each.content)) for each in shards}
    return shard.rebuilt(shards[0].stripe, pieces, wanted)


def stripe_of(code: Code, content: bytes) -> PartRef:
    return PartRef(sha256([content]), len(content), code)


@pytest.mark.deep
@pytest.mark.parametrize("code", CODES, ids=lambda code: f"{code} {code.backend}")
def test_any_shards_give_all_others_exactly_if_the_rules_call_them_decodable(code: Code) -> None:
    need(code.backend)
    every = range(code.width)
    shards = [bytes(each) for each in codec.encode(code, random.Random(0).randbytes(1001))]
    for left in chain.from_iterable(combinations(every, count) for count in range(code.k - 1, code.width + 1)):
        known = {index: shards[index] for index in left}
        if is_decodable(code, left):
            assert [bytes(each) for each in codec.rebuild(code, known, every).values()] == shards, left
        else:
            with pytest.raises(ValueError, match="too few"):
                codec.rebuild(code, known, every)
    assert codec.undecodable(code) is None


@given(st.sampled_from(INSTALLED_CODES), st.binary(min_size=1, max_size=300), st.data())
def test_any_range_is_read_from_the_sources_that_the_rules_choose(code: Code, body: bytes, data: st.DataObject) -> None:
    shards = shard.split(stripe_of(code, body), [body])
    start = data.draw(st.integers(0, len(body) - 1))
    span = range(start, data.draw(st.integers(start + 1, len(body))))
    available = set(range(code.width)) - data.draw(st.sets(st.integers(0, code.width - 1), max_size=5))
    wanted = codec.covering(code, len(body), span)
    chosen = sources(code, wanted, available)
    if chosen is None:
        assert not is_decodable(code, available)
        return
    assert chosen <= available
    joined = b"".join(each.content for each in rebuilt([shards[index] for index in chosen], wanted))
    offset = wanted.start * codec.shard_bytes(code, len(body))
    assert joined[span.start - offset : span.stop - offset] == body[span.start : span.stop]


@pytest.mark.parametrize(("writer", "reader"), [XOR_FIRST, XOR_FIRST[::-1]])
@pytest.mark.parametrize("k", [2, 4, 9])
def test_backends_of_the_same_code_decode_each_others_shards(writer: str, reader: str, k: int) -> None:
    """Both backends use XOR for a single parity shard. No other two backends have a code in common."""
    shards = codec.encode(Code(k, 0, 1, writer), random.Random(k).randbytes(999))
    for lost in range(k + 1):
        left = {index: each for index, each in enumerate(shards) if index != lost}
        assert codec.rebuild(Code(k, 0, 1, reader), left, [lost]) == {lost: shards[lost]}


@pytest.mark.parametrize("backend", BACKENDS)
def test_the_parities_of_each_backend_never_change(backend: str) -> None:
    """Parity shards are stored on disks, so a library update that changed them would lose data."""
    need(backend)
    assert b"".join(codec.encode(Code(4, 0, 2, backend), b"amberio!")[4:]).hex() == PARITIES[backend]


@pytest.mark.parametrize("code", [Code(6, 0, 5, "isa_l_vandermonde"), Code(6, 2, 2, "zfec")], ids=str)
def test_the_decodability_check_finds_a_code_that_its_backend_cannot_decode(code: Code) -> None:
    need(code.backend)
    assert codec.undecodable(code) is not None


@given(st.sampled_from(INSTALLED_CODES), st.binary(min_size=1, max_size=50), st.data())
def test_a_shard_with_any_bit_flipped_or_any_end_cut_is_refused(code: Code, body: bytes, data: st.DataObject) -> None:
    one = data.draw(st.sampled_from(shard.split(stripe_of(code, body), [body])))
    file = b"".join(one.chunks())
    assert shard.parse(one.name, file) == one
    bit = data.draw(st.integers(0, 8 * len(file) - 1))
    flipped = (int.from_bytes(file) ^ 1 << bit).to_bytes(len(file))
    for damaged in (flipped, file[: bit // 8], file + b"\0"):
        with pytest.raises(ChecksumMismatch):
            shard.parse(one.name, damaged)


def test_a_shard_under_the_name_of_another_is_refused() -> None:
    first, second, *_ = shard.split(stripe_of(CODES[0], bytes(64)), [bytes(64)])
    assert first.content == second.content
    with pytest.raises(ChecksumMismatch):
        shard.parse(second.name, b"".join(first.chunks()))


def test_a_rebuilt_shard_is_checked_against_the_checksum_from_its_write() -> None:
    shards = shard.split(stripe_of(CODES[0], b"a" * 64), [b"a" * 64])
    lying = shards[4]._replace(content=bytes(16))
    with pytest.raises(ChecksumMismatch, match="do not decode to what was written"):
        rebuilt([*shards[1:4], lying], [0])


def test_shards_of_different_writes_are_not_combined() -> None:
    stripe = stripe_of(CODES[0], b"a" * 64)
    right, forged = shard.split(stripe, [b"a" * 64]), shard.split(stripe, [b"b" * 64])
    with pytest.raises(ChecksumMismatch, match="different writes"):
        rebuilt([forged[0], *right[1:4]], range(4))


@pytest.mark.parametrize(
    "end", ["4-0-2-other.0", "4-0-2-zfec.6", "4-0-2-zfec.01", "0-0-2-.0", "5-2-2-zfec.0", "1-0-2-zfec.0"]
)
def test_a_shard_name_with_an_invalid_code_or_index_is_not_recognised(end: str) -> None:
    assert shard.named(f"{'0' * 64}.9.4-0-2-zfec.5") and not shard.named(f"{'0' * 64}.9.{end}")
