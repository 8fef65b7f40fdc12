"""The Paxos acceptor of one register, as pure steps named after the actions Promise, Accept, Adopt and so on.

Each step takes a register and a message, and returns an `AcceptorStep` with the new register, whether the step was
taken, and its trace event. The caller must make the register and the event durable together before it responds.
See Register.tla.
"""

from collections.abc import Iterable, Mapping
from typing import TypedDict

import msgspec

from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Head, Register, ReplicaSet, vacant
from impl.protocol import events
from impl.protocol.change import Result, described
from impl.protocol.messages import Accept, Prepare, Read, State
from impl.protocol.operations import Change


class AcceptorStep(msgspec.Struct, frozen=True):
    """An acceptor's decision about one register, which the caller must make durable before it responds.

    Attributes:
        register: The register after the step.
        taken: False if the step was refused, which leaves the register unchanged.
        event: The trace event, or None if the step is not traced. Examples are a repair or a collection that came too
            late, and a refused claim, whose coordinator goes on to a traced prepare.
        forgets: Whether the row is deleted, leaving its promise and generation in the slot's floor (garbage.py).
    """

    register: Register
    taken: bool
    event: events.TraceEvent | None
    forgets: bool = False


def known(ballot: Ballot) -> Ballot | None:
    """Return a ballot in the form that trace events use: None for NO_BALLOT, otherwise the ballot itself."""
    return ballot or None


class TracedHead(TypedDict):
    """The fields that describe a head in the trace events Accept, Adopt and Copy."""

    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


def traced(head: Head | None) -> TracedHead:
    """Return the trace fields that describe a head. A missing head has generation 0."""
    if head is None:
        return {"generation": 0, "etag": None, "deleted": False, "versions": (), "write_id": None}
    return {
        "generation": head.generation,
        "etag": head.etag,
        "deleted": head.deleted,
        "versions": head.version_ids,
        "write_id": head.last_write_id,
    }


def on_prepare(register: Register, request: Prepare) -> AcceptorStep:
    """Return the step that promises `request.ballot`, or a refusal unless it exceeds the current promise.

    Spec: Promise, Refuse.
    """
    if request.ballot <= register.promised:
        return _refuse(register, "prepare", request.ballot, request.path, request.cause)
    promise = events.Promise(
        path=request.path,
        cause=_causes(request.cause),
        ballot=request.ballot,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    promised = Register(
        request.ballot, register.accepted, register.head, register.archived, register.is_finalized, register.quarantined
    )
    return _taken(register, promised, promise)


def on_accept(register: Register, request: Accept) -> AcceptorStep:
    """Return the step that accepts the request's head, or a refusal if a higher ballot is promised (spec: Accept).

    Accepting also promises `request.next`, which lets the coordinator skip the prepare of its next write.
    """
    if request.ballot < register.promised:
        return _refuse(register, "accept", request.ballot, request.path, request.cause)
    head = request.head
    accept = events.Accept(
        path=request.path,
        cause=_causes(request.cause),
        ballot=request.ballot,
        next=known(request.next),
        **traced(head),
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    return _taken(register, accepted_register(register, request.ballot, head, request.next), accept)


def may_adopt(register: Register, accepted: Ballot) -> bool:
    """Return whether a replica may copy a head that another replica accepted at the ballot `accepted` (spec: Adopt).

    The ballot must be above the replica's accepted ballot, and not below its promise.
    """
    return accepted > register.accepted and accepted >= register.promised


def on_adopt(register: Register, path: str, read: str, found: State) -> AcceptorStep:
    """Return the step that copies the accepted head from `found`, another replica's state (spec: Adopt).

    The step is taken only if `may_adopt` allows it. It works like a delayed accept request, except that no next ballot
    is promised, because that is done only in a reply to the coordinator. `read` is the trace id of the read that
    returned `found`.
    """
    if not may_adopt(register, found.accepted):
        return AcceptorStep(register, False, None)
    head = found.head
    adopt = events.Adopt(
        path=path,
        cause=_causes(found.event),
        read=read,
        ballot=found.accepted,
        **traced(head),
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    promised = max(register.promised, found.accepted)
    return _taken(register, Register(promised, found.accepted, head, register.archived, register.is_finalized), adopt)


def is_unpromised(register: Register) -> bool:
    """Return whether a register has never promised any ballot, so that its lowest ballot may still be claimed."""
    return not register.promised


def on_claim(
    register: Register,
    path: str,
    ballot: Ballot,
    following: Ballot,
    change: Change,
    result: Result,
    group: ReplicaSet,
) -> AcceptorStep:
    """Return the step in which a node accepts its own first proposal for a path, without a prepare (spec: Claim).

    The step is taken only if the register has never promised anything. That ensures that the ballot is used only once,
    because the step is durable before any other replica sees the proposal.

    Args:
        ballot: The lowest possible ballot, which needs no prepare because no proposal can be below it.
        following: The ballot to promise for the next write, or NO_BALLOT.
        result: The result of applying `change` to a path that was never written.
    """
    if not is_unpromised(register):
        return AcceptorStep(register, False, None)
    claim = events.Claim(
        path=path,
        replicas=group.nodes,
        preferred=group.preferred,
        write_quorum=group.write_quorum,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        ballot=ballot,
        next=known(following),
        was_generation=register.generation,
        **described(change, result),
    )
    return _taken(register, accepted_register(register, ballot, result.head, following), claim)


def accepted_register(register: Register, ballot: Ballot, head: Head | None, following: Ballot) -> Register:
    """Return the register after it accepts `head` at `ballot`, and promises `following` if that is higher."""
    return Register(max(ballot, following), ballot, head, register.archived, register.is_finalized)


def on_read(register: Register, request: Read) -> events.Report:
    """Return the trace event for reporting a register's state to a read, which changes nothing (spec: Report)."""
    return events.Report(
        path=request.path,
        cause=(request.cause,) if request.cause else (),
        read=request.read,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )


def _taken(before: Register, after: Register, event: events.TraceEvent) -> AcceptorStep:
    """Return a step that changes the register, after asserting the acceptor's invariants."""
    assert after.promised >= before.promised, "a promise is never revoked"
    assert after.accepted <= after.promised, "accepting a ballot also promises it"
    assert after.accepted == before.accepted or after.accepted >= before.promised, "nothing is accepted below a promise"
    return AcceptorStep(after, True, event)


def _refuse(register: Register, step: str, ballot: Ballot, path: str, cause: str) -> AcceptorStep:
    refusal = events.Refuse(
        path=path,
        cause=_causes(cause),
        step="prepare" if step == "prepare" else "accept",
        ballot=ballot,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    return AcceptorStep(register, False, refusal)


def _causes(cause: str) -> tuple[str, ...]:
    return (cause,) if cause else ()


def raised_floor(floor: Register, left: Register) -> Register:
    """Return a slot's floor raised to at least the promise and the generation of `left`, a forgotten register.

    A floor is the register that stands for every path of the slot that has no row.
    """
    generations = [register.head.generation for register in (floor, left) if register.head is not None]
    return Register(max(floor.promised, left.promised), NO_BALLOT, vacant(max(generations, default=0)))


def raised_floors(floors: Mapping[int, Register], left: Iterable[tuple[int, Register]]) -> dict[int, Register]:
    """Return the new floor of each slot in `left`, raised to cover the promises and generations given for it.

    Args:
        floors: The current floors by slot. A floor is the register that stands for every path without a row.
        left: Pairs of a slot and a register. A slot may occur several times.
    """
    raised: dict[int, Register] = {}
    for slot, register in left:
        floor = raised.get(slot) or floors.get(slot, UNPROMISED)
        raised[slot] = raised_floor(floor, register)
    return raised
