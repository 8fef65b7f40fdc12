"""The pure rules of S3 object lock (spec/retention/Locks.tla and Retention.tla).

The change function (`change.py`) applies these checks to the head that it changes. No API can therefore skip them, and
no lock can be set between the check and the change.
"""

from collections.abc import Sequence
from typing import Final, Literal, cast

import msgspec

from impl.base.model import STATE_START, Attributes, attribute, with_attribute

Mode = Literal["GOVERNANCE", "COMPLIANCE"]
Hold = Literal["ON", "OFF"]
_LOCK: Final = STATE_START + "lock"


class ObjectLock(msgspec.Struct, frozen=True):
    """The retention and the legal hold of one version.

    Attributes:
        mode: The retention mode, or None if there is no retention.
        until_ms: The end of the retention, in milliseconds since the Unix epoch.
        hold: The status of the legal hold, or None if it was never set.
    """

    mode: Mode | None = None
    until_ms: int = 0
    hold: Hold | None = None


NO_LOCK: Final = ObjectLock()


class Clearance(msgspec.Struct, frozen=True):
    """The time and the privilege with which a write is checked against an object lock.

    Attributes:
        time_ms: A Unix time that is known to have passed. A retention that ends by then has expired.
        bypass: Whether the write may bypass a retention in governance mode.
    """

    time_ms: int = 0
    bypass: bool = False


NO_CLEARANCE: Final = Clearance()


class QuorumTime(msgspec.Struct, frozen=True):
    """A lower and an upper bound on the Unix time, which a minority of wrong clocks cannot make unsafe.

    Attributes:
        earliest_ms: A time that a majority of all clocks has reached, or 0 if too few are known. Use it to decide
            whether a period has ended.
        latest_ms: A time that neither this node's clock nor a majority of clocks has passed. Use it as the start of a
            new period.
    """

    earliest_ms: int
    latest_ms: int


def quorum_time(own_ms: int, others_ms: Sequence[int], nodes: int) -> QuorumTime:
    """Return bounds on the current time, from this node's clock and the known clocks of its peers (spec: QuorumTime).

    `nodes` is the size of the cluster. If fewer than a majority of clocks are known, the bounds are 0 and the latest
    known clock.
    """
    clocks, majority = sorted((own_ms, *others_ms)), nodes // 2 + 1
    if len(clocks) < majority:
        return QuorumTime(0, clocks[-1])
    return QuorumTime(clocks[-majority], max(own_ms, clocks[majority - 1]))


def may_remove(lock: ObjectLock, clearance: Clearance) -> bool:
    """Return whether a version with this object lock may be deleted or replaced (spec: MayRemove).

    There must be no legal hold, and any retention must have expired or be a governance retention that `clearance`
    bypasses.
    """
    return lock.hold != "ON" and not _binds(lock, clearance)


def may_relock(old: ObjectLock, new: ObjectLock, clearance: Clearance) -> bool:
    """Return whether the object lock `new` may replace `old` (spec: MayRelock).

    A retention that has neither expired nor been bypassed must keep its mode, and cannot be shortened. The legal hold
    may always change.
    """
    return not _binds(old, clearance) or (new.mode == old.mode and new.until_ms >= old.until_ms)


def lock_of(attributes: Attributes) -> ObjectLock:
    """Return the object lock stored in a version's attributes, or NO_LOCK if there is none."""
    text = attribute(attributes, _LOCK)
    if not text:
        return NO_LOCK
    mode, until_ms, hold = text.split(",")
    return ObjectLock(cast(Mode, mode) or None, int(until_ms), cast(Hold, hold) or None)


def with_lock(attributes: Attributes, lock: ObjectLock) -> Attributes:
    """Return a version's attributes with the object lock replaced by `lock`. NO_LOCK removes the lock."""
    text = "" if lock == NO_LOCK else f"{lock.mode or ''},{lock.until_ms},{lock.hold or ''}"
    return with_attribute(attributes, _LOCK, text)


def _binds(lock: ObjectLock, clearance: Clearance) -> bool:
    is_bypassed = clearance.bypass and lock.mode == "GOVERNANCE"
    return lock.mode is not None and clearance.time_ms < lock.until_ms and not is_bypassed
