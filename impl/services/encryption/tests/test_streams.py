"""Any range of an encrypted body can be decrypted, and any tampering is detected."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.tests.double import NodeDouble
from impl.base.errors import BadSeal
from impl.base.model import Head
from impl.services.encryption import frames
from impl.services.encryption.envelope import DataKey, Envelope, Method
from impl.services.encryption.streams import Content, Encrypting

FRAME_BYTES = 8
STORED_FRAME_BYTES = FRAME_BYTES + frames.OVERHEAD_BYTES


@pytest.fixture(autouse=True, scope="module")
def small_frames() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(frames, "FRAME_BYTES", FRAME_BYTES)
        yield


class Trickle(NodeDouble):
    """Bytes that come a few at a time, as a request body or from a node."""

    def __init__(self, content: bytes, step: int) -> None:
        self.size_bytes: int | None = len(content)
        self.content, self.step, self.read_bytes = content, step, 0

    async def read(self) -> bytes:
        self.read_bytes += self.step
        return self.content[self.read_bytes - self.step : self.read_bytes]

    async def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes]:
        self.read_bytes += end - start
        for at in range(start, end, self.step):
            yield self.content[at : min(at + self.step, end)]


async def stored(parts: Sequence[tuple[int, bytes]], step: int) -> tuple[Trickle, Content]:
    envelope = Envelope(Method("AES256"), "", frames.runs_of((number, len(part)) for number, part in parts))
    key, node = DataKey(envelope, bytes(32)), Trickle(b"", step)
    for number, part in parts:
        encrypting = Encrypting(Trickle(part, step), key, number, (number << 32) - 1)
        while piece := await encrypting.read():
            node.content += piece
    head = Head(1, False, "e", envelope.size_bytes, "", 0, None, (), (), envelope.attributes)
    return node, Content(node, "p", head, key)


PARTS = st.dictionaries(st.integers(0, 5), st.binary(max_size=30) | st.binary(min_size=16, max_size=16))


@given(PARTS, st.integers(1, 90), st.data())
def test_any_range_comes_back(parts: dict[int, bytes], step: int, drawn: st.DataObject) -> None:
    whole = b"".join(part for _, part in sorted(parts.items()))
    start, end = sorted(drawn.draw(st.integers(0, len(whole))) for _ in range(2))
    node, content = asyncio.run(stored(sorted(parts.items()), step))
    assert len(node.content) == content.head.stored_bytes
    assert asyncio.run(content.read(start, end)) == whole[start:end]


def test_a_range_reads_only_its_own_frames() -> None:
    node, content = asyncio.run(stored([(0, bytes(800))], 50))
    asyncio.run(content.read(399, 401))
    assert node.read_bytes == 2 * STORED_FRAME_BYTES


def test_no_flipped_bit_moved_frame_or_missing_end_goes_unnoticed() -> None:
    node, content = asyncio.run(stored([(1, bytes(16)), (2, bytes(16))], 50))
    right = node.content
    a, b, c, d = (right[at : at + STORED_FRAME_BYTES] for at in range(0, len(right), STORED_FRAME_BYTES))
    assert len({frame[: frames.NONCE_BYTES] for frame in (a, b, c, d)}) == 4
    flipped = [right[:at] + bytes([right[at] ^ 1]) + right[at + 1 :] for at in range(len(right))]
    for wrong in (*flipped, b + a + c + d, c + d + a + b, a + b + c):
        node.content = wrong
        with pytest.raises(BadSeal):
            asyncio.run(content.read(0, 32))
