"""The pure rules that keep a delayed attempt of a write from being applied long after its retry succeeded.

A head records the outcomes of its last RECENT_WRITES_MAX writes. That is too few for an attempt that stalls in the
network, while sending its body, or in a queue. Refusing every attempt that so many writes have overtaken would fail
ordinary writes to a hot key. A head therefore also keeps fingerprints of many more write ids, and the time since which
that list is complete:

    the id is among the recent writes                         the first outcome is replayed (change.py)
    the id's fingerprint is in the list                       the outcome is unknown
    the list may have lost the id since the attempt arrived   the outcome is unknown
    otherwise                                                 the write is new

Only the third rule compares clocks. If the outcome is unknown, the coordinator proposes nothing, which Register.tla
always allows.
"""

import hashlib
from typing import Final

import msgspec

from impl.base.errors import OutcomeUnknown
from impl.base.model import RECENT_WRITES_MAX, Head, WriteIds

FINGERPRINTS_MIN: Final = 512
"""The minimum number of past writes whose fingerprints a head keeps. It keeps up to about twice as many."""
FINGERPRINT_BYTES: Final = 5
"""The length of a write id's fingerprint. With a full list, about one new write in 10**9 is mistaken for an old one."""
DERIVED_START: Final = "s3 "
"""The prefix of write ids that are digests of a request, and so identify a write by themselves."""


class Attempt(msgspec.Struct, frozen=True):
    """A single delivery of a write that the client may send several times.

    `received_ms` is the time at which the request arrived at this node. `etag` is the ETag of its body, or "".
    """

    write_id: str
    received_ms: int
    etag: str = ""

    @property
    def fingerprint(self) -> bytes:
        """A short hash that is equal for all attempts of the same write.

        If the client chose the write id, the hash also covers the ETag, because the id may be reused for another body.
        """
        identity = self.write_id if self.write_id.startswith(DERIVED_START) else f"{self.write_id} {self.etag}"
        return hashlib.blake2b(identity.encode(), digest_size=FINGERPRINT_BYTES).digest()


def remember(known: WriteIds | None, attempt: Attempt, at_ms: int) -> WriteIds:
    """Return a head's list of write fingerprints with that of `attempt` added, for a write applied at `at_ms`.

    The list is trimmed after every `FINGERPRINTS_MIN` writes, by dropping the ids that had already left the head's
    recent writes at the previous trim.
    """
    known = known or WriteIds()
    fingerprints, count = known.fingerprints + attempt.fingerprint, known.count + 1
    if count % FINGERPRINTS_MIN:
        return WriteIds(fingerprints, count, known.checkpoint_ms, known.complete_since_ms)
    kept = fingerprints[-(FINGERPRINTS_MIN + RECENT_WRITES_MAX) * FINGERPRINT_BYTES :]
    return WriteIds(kept, count, at_ms, known.checkpoint_ms)


def check_attempt(attempt: Attempt | None, found: Head | None, now_ms: int, tombstone_lifetime_s: float) -> None:
    """Check that a write can be applied to the head `found`, or replayed from it, without taking effect twice.

    Args:
        attempt: The delivery to check, or None for a write that no client can repeat, or whose repetition is harmless.
        tombstone_lifetime_s: The time after which a deleted path may be forgotten, together with its write ids.

    Raises:
        OutcomeUnknown: Another attempt may have been applied, and the head no longer records its outcome.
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
