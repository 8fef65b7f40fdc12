"""The messages that nodes exchange about one register. `impl/cluster/peers.py` encodes and sends them.

`cause` is the id of the trace event that sent a message, or "" without tracing. The receiver's event refers to that id,
which is how the checker orders the events of different nodes.

The module also defines the durations of read leases, on which holders and replicas must agree (Leases.tla).
"""

from typing import Final

import msgspec

from impl.base.model import BUCKETS_START, CONTROL_START, UPLOADS_START, Ballot, Head, Quarantine


class Prepare(msgspec.Struct, frozen=True, tag="prepare", array_like=True):
    """A request that a replica promise to accept nothing below `ballot` (phase 1 of Paxos)."""

    path: str
    ballot: Ballot
    cause: str = ""


class Accept(msgspec.Struct, frozen=True, tag="accept", array_like=True):
    """A request that a replica accept `head` at `ballot` (phase 2 of Paxos).

    The replica also promises `next`, the ballot for the coordinator's next write, unless that is NO_BALLOT.
    """

    path: str
    ballot: Ballot
    head: Head | None
    next: Ballot
    cause: str = ""


class Read(msgspec.Struct, frozen=True, tag="read", array_like=True):
    """A request that a replica report its accepted ballot and head for a path.

    Attributes:
        read: The id of the read in traces.
        body: Whether the reported head includes its inline body.
        holder: The sender's node id if it also requests a read lease (Leases.tla), otherwise "".
        cause: The trace event of the sender's own report, if the read is to collect a tombstone.
    """

    path: str
    read: str
    body: bool = False
    holder: str = ""
    cause: str = ""


class State(msgspec.Struct, frozen=True, tag="state", array_like=True):
    """A replica's successful reply to a prepare, accept or read request, with the resulting state of its register.

    All three requests share one reply, as in the spec, because an accept also promises the `next` ballot. Replies to
    prepares and reads include the origin fields, for a replica that copies the head.

    Attributes:
        event: The id of the replica's trace event, or "".
        archived: The generation that the origin is known to hold, or 0.
        is_finalized: Whether no request older than that generation can still reach the origin.
        quarantined: The reason why the origin refuses the head, or None.
        is_granted: Whether the requested read lease was granted.
    """

    promised: Ballot
    accepted: Ballot
    head: Head | None
    event: str = ""
    archived: int = 0
    is_finalized: bool = False
    quarantined: Quarantine | None = None
    is_granted: bool = False


class Refusal(msgspec.Struct, frozen=True, tag="refusal", array_like=True):
    """A replica's reply that a request's ballot is too low for its promise, so that nothing has changed.

    `accepted` shows whether the replica may have accepted the same request before. A duplicate request is refused too,
    and the reply to the original may have been lost.
    """

    promised: Ballot
    accepted: Ballot
    event: str = ""


class Failure(msgspec.Struct, frozen=True, tag="failure", array_like=True):
    """A replica's reply that it could not process a request. `reason` is one of `FAILURE_REASONS`."""

    reason: str
    detail: str = ""


class Archived(msgspec.Struct, frozen=True, array_like=True):
    """A one-way notification that the sender has recorded this generation as held by the origin (spec: Confirm)."""

    path: str
    generation: int
    is_finalized: bool
    event: str = ""


class Refused(msgspec.Struct, frozen=True, array_like=True):
    """A one-way notification that the origin refuses this generation of a path, or that an operator has dropped it."""

    path: str
    generation: int
    why: Quarantine


FAILURE_REASONS = ("disk_full", "io_error", "overloaded", "draining", "not_found", "behind")

Request = Prepare | Accept | Read
Reply = State | Refusal | Failure


LEASE_S: Final = 1.0
"""The time for which a node may use a read lease, measured from before it requested the lease."""
GRANT_MS: Final = 1100
"""The time after which a replica treats a read lease as expired if its holder does not answer a recall.

The time exceeds `LEASE_S` to allow for clocks that run at different rates.
"""
LEASED: Final = (BUCKETS_START, CONTROL_START, UPLOADS_START)
"""The path prefixes of the registers that use read leases, because many requests read them and few change them."""
