"""The contract of an ordered log. `integration/logtier/test_logs.py` tests every backend against it.

Entries have consecutive sequence numbers, are durable before they are acknowledged or fetched, and never change. The
log does not interpret payloads, but it does detect conflicts, like the sequencer of Corfu. Thus every entry is final,
and a node that applies it has nothing to decide.
"""

from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

STRIPES: Final = 65536
"""The number of stripes (hash buckets of keys) in which a log detects conflicts.

This number bounds the log's memory. A collision of two keys only costs a retry.
"""
BLIND: Final = -1
"""The value of `AppendRequest.read_at` for an entry that is appended without a check for conflicts."""
CONFLICT: Final = 0
FULL: Final = -1


class AppendRequest(msgspec.Struct, frozen=True, array_like=True):
    """An entry to append to the log, on the condition that its key has not changed since its writer read it.

    Attributes:
        token: A random 63-bit id of the entry.
        stripe: The hash of the entry's key, modulo STRIPES. Conflicts are detected per stripe.
        read_at: The sequence number up to which the writer had read. The append conflicts if the stripe was written
            after that number. BLIND disables the check.
    """

    token: int
    stripe: int
    read_at: int
    payload: bytes


class LogWatermarks(msgspec.Struct, frozen=True, array_like=True):
    """The positions of an ordered log, which holds the entries above `trimmed`, up to and including `last`.

    Attributes:
        lwm: The low-water mark, up to which entries may be shipped to the origin.
        term: The latest term of the lease to ship.
        size_bytes: The total size of the payloads that the log holds.
    """

    last: int = 0
    lwm: int = 0
    trimmed: int = 0
    term: int = 0
    size_bytes: int = 0


class FetchedEntries(msgspec.Struct, frozen=True, array_like=True):
    """The result of `OrderedLog.fetch`: the log's watermarks, and the entries after the requested sequence number.

    Attributes:
        previous: The token (random id) of the entry with the requested number. A reader compares it with its own to
            check that the log still has the same history.
        entries: Pairs of token and payload. The list is empty if the requested number is outside the log.
    """

    marks: LogWatermarks
    previous: int
    entries: list[tuple[int, bytes]]


class OrderedLog(Protocol):
    """The interface of an append-only log that gives all writes of the log tier one order.

    An implementation must number entries consecutively, make each durable before it is acknowledged or fetched, and
    never change it. Any method may raise the following errors.

    Raises:
        LogUnavailable: The log cannot be used. The call had no effect.
        OutcomeUnknown: The call may have taken effect, or may still do so.
        LogGap: The log has noticed that it lost entries. The call had no effect.
    """

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        """Append the proposals that do not conflict, in order (`AppendEntry` in LogTiering.tla).

        A proposal conflicts if its stripe was written after its `read_at`, or if `read_at` is below `trimmed` or above
        `last`. A BLIND proposal never conflicts.

        Returns:
            For each proposal, its sequence number, CONFLICT, or FULL if the log already holds `bytes_max` bytes.
        """
        ...

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        """Return the entries that follow the sequence number `after`, together with the log's watermarks.

        The entries stop once their size reaches `bytes_max`, which they may exceed. With a limit of 0, no entries are
        returned. The watermarks cover every append that was acknowledged before this call.
        """
        ...

    async def wait(self, after: int, timeout_s: float) -> None:
        """Wait until the log has an entry above the sequence number `after`, for at most `timeout_s` seconds.

        A timeout is not an error. To follow the log, call this method and `fetch` alternately.
        """
        ...

    async def elect(self, candidate: str, lease_s: float) -> int:
        """Take or renew the lease to ship the log to the origin, for `lease_s` seconds.

        Returns the term of the lease, or 0 if another candidate holds it. No two candidates get the same term.
        """
        ...

    async def release(self, seq: int) -> LogWatermarks:
        """Raise the low-water mark, up to which entries may be shipped, to `seq`, and return the new watermarks.

        The mark never decreases, and never passes the last entry (`Release` in LogTiering.tla).
        """
        ...

    async def trim(self, seq: int) -> LogWatermarks:
        """Delete the entries up to `seq`, but none above the low-water mark, and return the new watermarks.

        This is `Trim` in LogTiering.tla.
        """
        ...

    async def seed(self, seq: int, token: int, term: int) -> bool:
        """Make a new log continue a lost one after the entry `seq`, whose id is `token`, in at least the given term.

        Returns whether the log was seeded. A log that has ever had an entry is left unchanged.
        """
        ...

    async def missing_files(self) -> list[str]:
        """Return the names of the log's files that were deleted while in use, as far as the backend can tell.

        The log may still be able to read such files until it restarts.
        """
        ...

    async def close(self) -> None: ...
