"""Keeps a delayed attempt from being applied after its retry has left the head's recent writes. Pure.

A head has the outcomes of its last RECENT_WRITES_MAX writes. That is too few for an attempt that stalls in the network,
in its body or in a queue. Refusing every attempt overtaken by that many writes would fail ordinary writes to a
hot key. So a head also has fingerprints of many more write ids, and knows since when that list is complete:

    the id is among the recent writes                     the first outcome is replayed (change.py)
    its fingerprint is in the list                        unknown
    the list may have lost it since the attempt arrived   unknown
    otherwise                                             it is a new write

Only the third rule compares clocks. For "unknown" the coordinator proposes nothing, which Register.tla always allows.
"""

import hashlib
from typing import Final

import msgspec

from impl.base.errors import OutcomeUnknown
from impl.base.model import RECENT_WRITES_MAX, Head, WriteIds

FINGERPRINTS_MIN: Final = 512
"""A head keeps the fingerprints of at least this many writes, and of up to twice as many."""
FINGERPRINT_BYTES: Final = 5
"""On a path with a full list, about one new write in 10**9 is mistaken for an old one."""
DERIVED_START: Final = "s3 "
"""The prefix of write ids that are digests of a request, and so identify a write by themselves."""


class Attempt(msgspec.Struct, frozen=True):
    """One delivery of a client's write: when its request arrived at this node, and the etag of its body, if any."""

    write_id: str
    received_ms: int
    etag: str = ""

    @property
    def fingerprint(self) -> bytes:
        """Equal for all attempts of one write. An id that a client chose may also have been used for another body."""
        identity = self.write_id if self.write_id.startswith(DERIVED_START) else f"{self.write_id} {self.etag}"
        return hashlib.blake2b(identity.encode(), digest_size=FINGERPRINT_BYTES).digest()


def remember(known: WriteIds | None, attempt: Attempt, at_ms: int) -> WriteIds:
    """The list after a write. At each checkpoint, it drops the ids that were no longer recent at the previous one."""
    known = known or WriteIds()
    fingerprints, count = known.fingerprints + attempt.fingerprint, known.count + 1
    if count % FINGERPRINTS_MIN:
        return WriteIds(fingerprints, count, known.checkpoint_ms, known.complete_since_ms)
    kept = fingerprints[-(FINGERPRINTS_MIN + RECENT_WRITES_MAX) * FINGERPRINT_BYTES :]
    return WriteIds(kept, count, at_ms, known.checkpoint_ms)


def check_attempt(attempt: Attempt | None, found: Head | None, now_ms: int, tombstone_lifetime_s: float) -> None:
    """Raises OutcomeUnknown if another attempt of this write may have been applied, and `found` cannot replay it.

    `tombstone_lifetime_s` is the time after which a deleted path may be forgotten, together with its write ids.
    """
    if attempt is None or found is None or any(each.write_id == attempt.write_id for each in found.recent):
        return
    known = found.write_ids or WriteIds()
    if _contains(known.fingerprints, attempt.fingerprint):
        raise OutcomeUnknown(
            f"this write id was used more than {RECENT_WRITES_MAX} writes ago, and its outcome is no longer recorded; "
            "the write is not applied again: read the object, and use a new id for a new write"
        )
    age_s = (now_ms - attempt.received_ms) / 1000
    # A time in the future comes from a wrong clock. It must not block the path, as only writes advance it.
    is_overtaken = attempt.received_ms <= known.complete_since_ms <= now_ms
    may_be_collected = age_s > tombstone_lifetime_s and found.generation > len(found.recent)
    if is_overtaken or may_be_collected:
        raise OutcomeUnknown(
            f"the request took {age_s:.1f} s, in which another attempt of it may have been applied and forgotten; "
            "this attempt is not applied: read the object, and write it again if necessary"
        )


def _contains(fingerprints: bytes, wanted: bytes) -> bool:
    offset = fingerprints.find(wanted)
    while offset > 0 and offset % FINGERPRINT_BYTES:
        offset = fingerprints.find(wanted, offset + 1)
    return offset >= 0
