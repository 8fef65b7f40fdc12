"""What every ordered log promises. `integration/logtier/test_logs.py` tests that each backend does.

Entries have consecutive sequence numbers, are durable before they are acknowledged or fetched, and never change. The
log does not understand them, but it does detect conflicts, as the sequencer of Corfu does: so each entry is a fact, and
a node that applies it has nothing to decide.
"""

from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

STRIPES: Final = 65536
"""Keys are hashed to this many stripes, which bounds what a log remembers. A collision costs a retry."""
BLIND: Final = -1
CONFLICT: Final = 0
FULL: Final = -1


class AppendRequest(msgspec.Struct, frozen=True, array_like=True):
    """An entry to append, unless its `stripe` was written after `read_at`, the number up to which its writer had read.

    With `read_at` BLIND it is appended in any case. `token` is a random id of 63 bits.
    """

    token: int
    stripe: int
    read_at: int
    payload: bytes


class LogWatermarks(msgspec.Struct, frozen=True, array_like=True):
    """The log has the entries above `trimmed` and up to `last`, of `size_bytes`. Those up to `lwm` may be shipped."""

    last: int = 0
    lwm: int = 0
    trimmed: int = 0
    term: int = 0
    size_bytes: int = 0


class FetchedEntries(msgspec.Struct, frozen=True, array_like=True):
    """The entries after a sequence number, each as its token and payload; none if that is outside the log.

    `previous` is the token of the entry with that number: by it, a reader knows that this is still the same history.
    """

    marks: LogWatermarks
    previous: int
    entries: list[tuple[int, bytes]]


class OrderedLog(Protocol):
    """Every call may raise LogUnavailable: nothing was done; or OutcomeUnknown: it may have been, or may yet be.

    A log that notices that it has lost entries raises LogGap, and does nothing.
    """

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        """For each proposal its sequence number, CONFLICT, or FULL if the log already holds `bytes_max`.

        One that has read less than what is trimmed, or more than there is, conflicts, too. Spec: Append.
        """
        ...

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        """The next entries, until they have `bytes_max`. The marks cover every append that was acknowledged before."""
        ...

    async def wait(self, after: int, timeout_s: float) -> None:
        """Return once there is an entry above this number, or the time is up. With `fetch`, this is a subscription."""
        ...

    async def elect(self, candidate: str, lease_s: float) -> int:
        """Take or renew the lease to ship: returns its term, or 0 if another has it. No two get the same term."""
        ...

    async def release(self, seq: int) -> LogWatermarks:
        """Raise the low-water mark to this number, or to the last entry if that is lower. Spec: Release."""
        ...

    async def trim(self, seq: int) -> LogWatermarks:
        """Delete the entries up to this number, but none above the low-water mark. Spec: Trim."""
        ...

    async def seed(self, seq: int, token: int, term: int) -> bool:
        """Let a log that never had an entry continue after this entry and term. False if it is not such a log."""
        ...

    async def missing_files(self) -> list[str]:
        """The log's files that were deleted under it. It may still read them, until it restarts."""
        ...

    async def close(self) -> None: ...
