"""The messages between nodes about one register. No I/O: `impl/cluster/peers.py` encodes and sends them.

`cause` is the id of the trace event that sent the message ("" without tracing). The receiver's event refers to it,
which is how the checker orders events of different nodes.

Also the terms of read leases, on which holders and replicas must agree (Leases.tla).
"""

from typing import Final

import msgspec

from impl.base.model import BUCKETS_START, CONTROL_START, UPLOADS_START, Ballot, Head, Quarantine


class Prepare(msgspec.Struct, frozen=True, tag="prepare", array_like=True):
    """Ask for a promise not to accept anything below `ballot`."""

    path: str
    ballot: Ballot
    cause: str = ""


class Accept(msgspec.Struct, frozen=True, tag="accept", array_like=True):
    """Ask to accept `head` at `ballot`, and to promise `next` with it (NO_BALLOT: nothing further)."""

    path: str
    ballot: Ballot
    head: Head | None
    next: Ballot
    cause: str = ""


class Read(msgspec.Struct, frozen=True, tag="read", array_like=True):
    """Ask what is accepted. `read` identifies the read in traces; without `body`, the head omits its inline body.

    `holder` is the sender, if it also asks for a read lease (spec: Leases).
    """

    path: str
    read: str
    body: bool = False
    holder: str = ""


class State(msgspec.Struct, frozen=True, tag="state", array_like=True):
    """The acceptor's state after a step it took, or as a read found it.

    One shape answers all three requests, as in the spec: an acceptor that accepted with `next` has promised `next`.
    `event` is the id of the acceptor's own trace event. Promises and reports also state what is recorded about the
    origin (`Archived`), and whether it refuses the head (`Refused`), for a replica that takes the head over.
    `is_granted`: the report comes with the read lease that was asked for.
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
    """The step was refused because a higher ballot is promised; nothing changed.

    `accepted` shows whether the acceptor may have taken this very step before: a duplicate request is refused, and the
    answer to the first one may be lost.
    """

    promised: Ballot
    accepted: Ballot
    event: str = ""


class Failure(msgspec.Struct, frozen=True, tag="failure", array_like=True):
    """The node was unable to take the step: `reason` is one of FAILURE_REASONS."""

    reason: str
    detail: str = ""


class Archived(msgspec.Struct, frozen=True, array_like=True):
    """Notice that the origin holds this generation of a path, as the sender has recorded; no reply (spec: Confirm)."""

    path: str
    generation: int
    is_finalized: bool
    event: str = ""


class Refused(msgspec.Struct, frozen=True, array_like=True):
    """Notice that the origin refuses this generation of a path, or that an operator has dropped it; no reply."""

    path: str
    generation: int
    why: Quarantine


FAILURE_REASONS = ("disk_full", "io_error", "overloaded", "draining", "not_found", "behind")

Request = Prepare | Accept | Read
Reply = State | Refusal | Failure


LEASE_S: Final = 1.0
"""How long a holder may rely on a read, from before it asked."""
GRANT_MS: Final = 1100
"""How long a replica waits for a holder that does not answer. The difference allows for clocks of different rates."""
LEASED: Final = (BUCKETS_START, CONTROL_START, UPLOADS_START)
"""The prefixes of the registers that are leased: many requests read them, and few change them."""
