"""Object lock: the lock of a version, and what it forbids. Pure; spec/retention/Locks.tla and Retention.tla.

The change function (`change.py`) asks these guards about the head that it changes. So no API can forget them, and no
lock can be set between the check and the change.
"""

from collections.abc import Sequence
from typing import Final, Literal, cast

import msgspec

from impl.base.model import STATE_START, Attributes, attribute, with_attribute

Mode = Literal["GOVERNANCE", "COMPLIANCE"]
Hold = Literal["ON", "OFF"]
_LOCK: Final = STATE_START + "lock"


class ObjectLock(msgspec.Struct, frozen=True):
    """A retention in `mode` until a time since the epoch, and a legal hold. None: it was never set."""

    mode: Mode | None = None
    until_ms: int = 0
    hold: Hold | None = None


NO_LOCK: Final = ObjectLock()


class Clearance(msgspec.Struct, frozen=True):
    """What a change can present to override a lock: a time that has passed, and the right to bypass governance."""

    time_ms: int = 0
    bypass: bool = False


NO_CLEARANCE: Final = Clearance()


class QuorumTime(msgspec.Struct, frozen=True):
    """Bounds of the time since the epoch that no minority of clocks can move to the unsafe side.

    A majority of all clocks has reached `earliest_ms`, so periods end by it; it is 0 if too few are known. Neither a
    majority nor this node's clock is beyond `latest_ms`, so periods start from it.
    """

    earliest_ms: int
    latest_ms: int


def quorum_time(own_ms: int, others_ms: Sequence[int], nodes: int) -> QuorumTime:
    """The time in a cluster of `nodes`, from the clocks that are known (spec: QuorumTime)."""
    clocks, majority = sorted((own_ms, *others_ms)), nodes // 2 + 1
    if len(clocks) < majority:
        return QuorumTime(0, clocks[-1])
    return QuorumTime(clocks[-majority], max(own_ms, clocks[majority - 1]))


def may_remove(lock: ObjectLock, clearance: Clearance) -> bool:
    """May a version with this lock be deleted or replaced? (spec: MayRemove)"""
    return lock.hold != "ON" and not _binds(lock, clearance)


def may_relock(old: ObjectLock, new: ObjectLock, clearance: Clearance) -> bool:
    """May one lock replace another? A retention that binds can only be extended. (spec: MayRelock)"""
    return not _binds(old, clearance) or (new.mode == old.mode and new.until_ms >= old.until_ms)


def lock_of(attributes: Attributes) -> ObjectLock:
    """The lock of a version with these attributes."""
    text = attribute(attributes, _LOCK)
    if not text:
        return NO_LOCK
    mode, until_ms, hold = text.split(",")
    return ObjectLock(cast(Mode, mode) or None, int(until_ms), cast(Hold, hold) or None)


def with_lock(attributes: Attributes, lock: ObjectLock) -> Attributes:
    """The attributes with the lock replaced."""
    text = "" if lock == NO_LOCK else f"{lock.mode or ''},{lock.until_ms},{lock.hold or ''}"
    return with_attribute(attributes, _LOCK, text)


def _binds(lock: ObjectLock, clearance: Clearance) -> bool:
    is_bypassed = clearance.bypass and lock.mode == "GOVERNANCE"
    return lock.mode is not None and clearance.time_ms < lock.until_ms and not is_bypassed
