"""The acceptor of one register: pure steps, named as in Register.tla (Promise, Accept, Adopt, Report, Refuse).

A step is `(register, message) -> Step`: the new register, whether the step was taken, and its trace event. The caller
makes register and event durable together, and only then answers.
"""

from collections.abc import Iterable, Mapping
from typing import TypedDict

import msgspec

from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Head, Register, ReplicaSet, vacant
from impl.protocol import events
from impl.protocol.change import Result, described
from impl.protocol.messages import Accept, Prepare, Read, State
from impl.protocol.operations import Change


class Step(msgspec.Struct, frozen=True):
    """The result of a step: `taken` is False for a refusal, which leaves the register unchanged.

    `event` is None for a step that is not traced: a claim that was not taken, as its coordinator then prepares, which
    has events of its own; and a repair or a collection that came too late. `forgets`: only a promise is left of the
    register (garbage.py).
    """

    register: Register
    taken: bool
    event: events.TraceEvent | None
    forgets: bool = False


def known(ballot: Ballot) -> Ballot | None:
    """A ballot as it is written in traces: None for none."""
    return ballot or None


class TracedHead(TypedDict):
    """What the events of a replica that takes a head say about it."""

    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


def traced(head: Head | None) -> TracedHead:
    """A head as it is written in traces."""
    if head is None:
        return {"generation": 0, "etag": None, "deleted": False, "versions": (), "write_id": None}
    return {
        "generation": head.generation,
        "etag": head.etag,
        "deleted": head.deleted,
        "versions": head.version_ids,
        "write_id": head.last_write_id,
    }


def on_prepare(register: Register, request: Prepare) -> Step:
    """Promise not to accept below `request.ballot`, if it is above everything promised (spec: Promise)."""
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


def on_accept(register: Register, request: Accept) -> Step:
    """Accept the head unless something higher is promised, and promise `next` with it (spec: Accept)."""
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
    """May a replica in this state adopt the head that another one has accepted at this ballot? (spec: Adopt)"""
    return accepted > register.accepted and accepted >= register.promised


def on_adopt(register: Register, path: str, read: str, found: State) -> Step:
    """Adopt what another replica reported to `read` as accepted, unless a higher ballot is promised (spec: Adopt).

    This is like a late request to accept, but without `next`, which is promised only in a reply to the coordinator.
    """
    if not may_adopt(register, found.accepted):
        return Step(register, False, None)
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
    """Was nothing ever promised here? Then the register's lowest ballot may be claimed."""
    return not register.promised


def on_claim(
    register: Register,
    path: str,
    ballot: Ballot,
    following: Ballot,
    change: Change,
    result: Result,
    group: ReplicaSet,
) -> Step:
    """Accept this node's own first proposal, if nothing was ever promised here (spec: Claim).

    `ballot` is the register's lowest, so nothing can be below it, and no prepare is needed. This check ensures that it
    is used only once, as the acceptance is durable before any other replica sees the proposal.
    """
    if not is_unpromised(register):
        return Step(register, False, None)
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
    """The register right after accepting; shared by Accept and Claim."""
    return Register(max(ballot, following), ballot, head, register.archived, register.is_finalized)


def on_read(register: Register, request: Read) -> events.Report:
    """Report what is promised and accepted; changes nothing (spec: Report)."""
    return events.Report(
        path=request.path,
        read=request.read,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )


def _taken(before: Register, after: Register, event: events.TraceEvent) -> Step:
    """A step that changes the register, checked before it can reach the disk."""
    assert after.promised >= before.promised, "a promise is never revoked"
    assert after.accepted <= after.promised, "accepting a ballot also promises it"
    assert after.accepted == before.accepted or after.accepted >= before.promised, "nothing is accepted below a promise"
    return Step(after, True, event)


def _refuse(register: Register, step: str, ballot: Ballot, path: str, cause: str) -> Step:
    refusal = events.Refuse(
        path=path,
        cause=_causes(cause),
        step="prepare" if step == "prepare" else "accept",
        ballot=ballot,
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
    )
    return Step(register, False, refusal)


def _causes(cause: str) -> tuple[str, ...]:
    return (cause,) if cause else ()


def raised_floor(floor: Register, left: Register) -> Register:
    """The floor of a slot after forgetting a path: the higher promise, and the higher generation."""
    generations = [register.head.generation for register in (floor, left) if register.head is not None]
    return Register(max(floor.promised, left.promised), NO_BALLOT, vacant(max(generations, default=0)))


def raised_floors(floors: Mapping[int, Register], left: Iterable[tuple[int, Register]]) -> dict[int, Register]:
    """The new floors of the slots in `left`, each covering the registers that are given for it."""
    raised: dict[int, Register] = {}
    for slot, register in left:
        floor = raised.get(slot) or floors.get(slot, UNPROMISED)
        raised[slot] = raised_floor(floor, register)
    return raised
