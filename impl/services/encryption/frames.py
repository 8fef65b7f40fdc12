"""The format of an encrypted body. Pure.

A body consists of segments: one for a PUT, one for each part of a multipart upload. A segment is cut into frames, which
are encrypted separately with AES-256-GCM, so a range costs at most two frames more than its own bytes:

    nonce (12 bytes) | ciphertext (FRAME_BYTES, or fewer in a segment's last frame) | tag (16 bytes)

The associated data is the number of the segment and the index of the frame, so no frame can take another's place.
Nonces count up from a random start for each segment, since a part may be uploaded twice under the same data key.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from impl.base.errors import BadSeal

FRAME_BYTES: Final = 64 * 1024
NONCE_BYTES: Final = 12
OVERHEAD_BYTES: Final = NONCE_BYTES + 16
_PLACE: Final = struct.Struct(">IQ")


class SegmentRun(NamedTuple):
    """A run of equally large, consecutively numbered segments (upload parts) of an encrypted body.

    `first` is the number of the first segment, `segments` their count, and `size_bytes` the plaintext size of each.
    """

    first: int
    segments: int
    size_bytes: int


class Frame(NamedTuple):
    """The location of one frame, the unit in which a body is encrypted.

    `position` is the frame's index within the segment numbered `segment`. `start` is its byte offset in the whole
    plaintext. The frame occupies the bytes [`stored_start`, `stored_end`) of the stored body.
    """

    segment: int
    position: int
    start: int
    stored_start: int
    stored_end: int


def runs_of(segments: Iterable[tuple[int, int]]) -> tuple[SegmentRun, ...]:
    """Return the run-length layout of a body, given the (number, plaintext bytes) of each segment in order."""
    runs: list[SegmentRun] = []
    for number, size_bytes in segments:
        if runs and (runs[-1].first + runs[-1].segments, runs[-1].size_bytes) == (number, size_bytes):
            runs[-1] = runs[-1]._replace(segments=runs[-1].segments + 1)
        else:
            runs.append(SegmentRun(number, 1, size_bytes))
    return tuple(runs)


def stored_bytes(size_bytes: int) -> int:
    """Return the encrypted size of a segment that has `size_bytes` of plaintext."""
    return size_bytes + -(-size_bytes // FRAME_BYTES) * OVERHEAD_BYTES


def covering(layout: Sequence[SegmentRun], start: int, end: int) -> Iterator[Frame]:
    """Yield, in order, the frames that hold the bytes [start, end) of the plaintext."""
    run_start = run_stored = 0
    for run in layout:
        run_end = run_start + run.segments * run.size_bytes
        while start < min(end, run_end):
            segment, offset = divmod(start - run_start, run.size_bytes)
            position, inside = divmod(offset, FRAME_BYTES)
            size_bytes = min(FRAME_BYTES, run.size_bytes - position * FRAME_BYTES)
            stored = run_stored + segment * stored_bytes(run.size_bytes) + position * (FRAME_BYTES + OVERHEAD_BYTES)
            yield Frame(run.first + segment, position, start - inside, stored, stored + size_bytes + OVERHEAD_BYTES)
            start += size_bytes - inside
        run_start, run_stored = run_end, run_stored + run.segments * stored_bytes(run.size_bytes)


def encrypt(cipher: AESGCM, first_nonce: int, segment: int, position: int, plaintext: bytes | memoryview) -> bytes:
    """Encrypt one frame, and return it as it is stored: nonce, ciphertext and tag.

    Args:
        first_nonce: The random nonce of the segment's first frame, to which `position` is added.
        segment: The number of the frame's segment.
        position: The index of the frame within the segment, from 0.
    """
    nonce = ((first_nonce + position) % 256**NONCE_BYTES).to_bytes(NONCE_BYTES)
    return nonce + cipher.encrypt(nonce, plaintext, _PLACE.pack(segment, position))


def decrypt(cipher: AESGCM, frame: Frame, stored: memoryview) -> bytes:
    """Return the plaintext of a stored frame. Raise `BadSeal` if the frame was altered or moved."""
    try:
        return cipher.decrypt(stored[:NONCE_BYTES], stored[NONCE_BYTES:], _PLACE.pack(frame.segment, frame.position))
    except InvalidTag:
        raise BadSeal(f"frame {frame.position} of segment {frame.segment} of an encrypted body was altered") from None
