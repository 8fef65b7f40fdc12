"""Builds the trace event and the client's error for a change that was checked against an S3 object lock."""

from datetime import UTC, datetime

from impl.base.errors import AmberioError, Locked, NoQuorum
from impl.protocol import events
from impl.protocol.change import Result, named_version
from impl.protocol.operations import Amend, Delete, Rewrite, Write
from impl.protocol.retention import NO_LOCK, ObjectLock, lock_of


def guard_event(path: str, change: Write, result: Result) -> events.Guard:
    """Return the Guard trace event, which records whether an object lock allowed a change."""
    wanted = lock_of(change.attributes) if isinstance(change, Amend | Rewrite) else NO_LOCK
    return events.Guard(
        path=path,
        version=named_version(change),
        removes=not isinstance(change, Amend | Rewrite),
        mode=wanted.mode or "none",
        until_ms=wanted.until_ms,
        quorum_time_ms=change.clearance.time_ms,
        bypass=change.clearance.bypass,
        is_allowed=not result.is_forbidden,
        was_mode=result.lock.mode or "none",
        was_until_ms=result.lock.until_ms,
        was_held=result.lock.hold == "ON",
    )


def refusal(path: str, change: Write, lock: ObjectLock) -> AmberioError:
    """Return the error to raise for a change that an object lock forbids.

    The error is Locked, and its message begins with the words of S3, which some clients look for. It is NoQuorum
    instead if too few nodes have reported their time to tell whether the retention has ended.
    """
    start = f"Access Denied because object protected by object lock: this version of {path!r}"
    if lock.hold == "ON" and not isinstance(change, Amend | Rewrite):
        return Locked(f"{start} is under a legal hold")
    if isinstance(change, Delete | Amend) and not change.clearance.time_ms:
        return NoQuorum(f"too few nodes have reported their time to check the retention of {path!r}; try again")
    until = datetime.fromtimestamp(lock.until_ms // 1000, UTC)
    return Locked(f"{start} is retained in {lock.mode} mode until {until:%Y-%m-%d %H:%M:%S} UTC")
