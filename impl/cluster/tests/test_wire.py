"""Frames are decoded whole and in order however the stream is split, and forged frames are refused."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import PART_BYTES
from impl.cluster import wire
from impl.cluster.wire import (
    HEADER,
    RECORD,
    BadFrame,
    Forged,
    Frame,
    FrameDecoder,
    FrameKind,
    Seal,
    frame,
    record,
    records,
)

KEY = bytes(32)
WITH_PART = (FrameKind.PUT_PART, FrameKind.PART_FOLLOWS)
request_ids = st.integers(0, 0xFFFF_FFFF)
plain = st.tuples(
    st.sampled_from([kind for kind in FrameKind if kind not in WITH_PART]),
    request_ids,
    st.binary(max_size=60),
    st.none(),
)
parts = st.tuples(st.sampled_from(WITH_PART), request_ids, st.just(b""), st.binary(max_size=300))
sent_frames = st.lists(st.one_of(plain, parts), max_size=12)

Sent = tuple[FrameKind, int, bytes, bytes | None]


def as_sent(sent: list[Sent]) -> tuple[list[bytes], list[tuple[FrameKind, int, bytes, bytes]]]:
    """Encode frames, and return the sealed records and the frames that a decoder must produce from them.

    Each record includes the part that follows it. An expected frame is (kind, request id, payload, whole part). A frame
    with an odd id and no part shares its record with the next frame.
    """
    seal, out, frames, expected = Seal(KEY), [], [], []
    for kind, request_id, payload, part in sent:
        if part is not None:
            payload = wire.encode(wire.PartHeader(7, "d" * 64, len(part)))
        frames.append(frame(kind, request_id, payload))
        expected.append((kind, request_id, payload, part or b""))
        if part is not None or request_id % 2 == 0:
            out.append(records(seal, frames, 2**18) + (part or b""))
            frames = []
    if frames:
        out.append(records(seal, frames, 2**18))
    return out, expected


def joined(received: list[Frame]) -> list[tuple[FrameKind, int, bytes, bytes]]:
    return [(kind, request_id, payload, b"".join(chunks)) for kind, request_id, payload, chunks in received]


@given(sent_frames, st.lists(st.integers(1, 400), max_size=60), st.integers(1, 50))
def test_frames_come_out_as_they_were_sent_however_they_are_cut(sent: list[Sent], cuts: list[int], rest: int) -> None:
    sealed, expected = as_sent(sent)
    stream = b"".join(sealed)
    frames, received, at = FrameDecoder(Seal(KEY)), [], 0
    for size_bytes in [*cuts, *[rest] * len(stream)]:
        if at >= len(stream):
            break
        received += list(frames.feed(stream[at : at + size_bytes]))
        at += size_bytes
    assert joined(received) == expected


@given(sent_frames, st.data())
def test_frames_come_out_with_the_last_byte_of_their_record_and_not_before(
    sent: list[Sent], data: st.DataObject
) -> None:
    sealed, expected = as_sent(sent)
    stream = b"".join(sealed)
    cut = data.draw(st.integers(0, len(stream)))
    frames = FrameDecoder(Seal(KEY))
    before = joined(list(frames.feed(stream[:cut])))
    whole = FrameDecoder(Seal(KEY))
    at = 0
    complete = []
    for each in sealed:
        at += len(each)
        if at <= cut:
            complete += joined(list(whole.feed(each)))
    assert before[: len(complete)] == complete
    assert all(kind not in WITH_PART for kind, *_ in before[len(complete) :]), "a part that is not all there"
    assert before + joined(list(frames.feed(stream[cut:]))) == expected


@given(sent_frames.filter(bool), st.data())
def test_any_change_of_any_record_is_found_before_a_frame_of_it_comes_out(
    sent: list[Sent], data: st.DataObject
) -> None:
    """Corrupt, drop, repeat, reorder or substitute a record. The frames before it must still be decoded."""
    sealed, _ = as_sent([each for each in sent if each[3] is None] or [(FrameKind.PING, 1, b"", None)])
    at = data.draw(st.integers(0, len(sealed) - 1))
    change = data.draw(st.sampled_from(("flip", "leave out", "repeat", "exchange", "other session")))
    changed, is_longer = list(sealed), False
    if change == "flip":
        altered = bytearray(changed[at])
        altered[data.draw(st.integers(0, len(altered) - 1))] ^= 1 << data.draw(st.integers(0, 7))
        changed[at] = bytes(altered)
        is_longer = altered[:4] > sealed[at][:4]
    elif change == "leave out":
        del changed[at]
    elif change == "repeat":
        changed.insert(at, changed[at])
        at += 1
    elif change == "exchange":
        changed.insert(0, changed.pop(at))
        at = 0 if at else len(changed)
    else:
        changed[at] = record(Seal(b"1" * 32), changed[at][RECORD.size :])
    changed.append(bytes(RECORD.size))  # a record that nobody sealed
    frames, received, is_found = FrameDecoder(Seal(KEY)), [], False
    try:
        for each in changed:
            received += joined(list(frames.feed(each)))
    except BadFrame:
        is_found = True
    assert is_found or is_longer, "only one that claims to be longer may keep us waiting, until the link is silent"
    intact = FrameDecoder(Seal(KEY))
    assert received == [each for one in sealed[:at] for each in joined(list(intact.feed(one)))]


def test_a_record_that_is_reflected_to_its_sender_is_refused() -> None:
    with pytest.raises(Forged):
        list(
            FrameDecoder(Seal(b"there".ljust(32))).feed(record(Seal(b"back".ljust(32)), frame(FrameKind.PING, 1, b"")))
        )


@pytest.mark.parametrize(
    "frames",
    [
        HEADER.pack(1, 1, FrameKind.RESPONSE),
        HEADER.pack(0, 1, 99),
        b"short",
        frame(FrameKind.PUT_PART, 1, wire.encode(wire.PartHeader(1, "d", PART_BYTES + 1))),
        frame(FrameKind.PART_FOLLOWS, 1, wire.encode(wire.PartHeader(1, "d", -1))),
        frame(FrameKind.PUT_PART, 1, wire.encode(wire.PartHeader(1, "d", 1))) + frame(FrameKind.PING, 1, b""),
    ],
    ids=["payload not there", "unknown kind", "half a header", "part too long", "negative part", "frame for a part"],
)
def test_an_invalid_frame_is_refused_even_with_a_valid_seal(frames: bytes) -> None:
    with pytest.raises(BadFrame):
        list(FrameDecoder(Seal(KEY)).feed(record(Seal(KEY), frames)))


@pytest.mark.parametrize("stream", [b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", b"\x7f" + bytes(99)], ids=["HTTP", "length"])
def test_an_invalid_record_header_is_refused_without_waiting_for_the_rest(stream: bytes) -> None:
    with pytest.raises(BadFrame):
        list(FrameDecoder(Seal(KEY)).feed(stream))


@given(
    st.binary(max_size=300),
    st.sampled_from((0, 724, 725, 5000)),
    st.binary(min_size=32, max_size=32),
    st.integers(0, 3),
)
def test_a_seal_covers_position_length_and_record_with_its_key(end: bytes, more: int, key: bytes, earlier: int) -> None:
    seal, text = Seal(key), bytes(more) + end
    for _ in range(earlier):
        seal.tag(b"earlier")
    entered = text if len(text) <= 1024 else hashlib.sha256(text).digest()
    covered = earlier.to_bytes(8, "big") + len(text).to_bytes(4, "big") + entered
    assert seal.tag(text) == hashlib.blake2b(covered, key=key, digest_size=16).digest()
