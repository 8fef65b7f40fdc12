"""What a replica may delete: tombstones, and parts that no head refers to. Pure.

A *tombstone* may be forgotten (spec: Collect of Healing.tla) once every replica was asked, and none holds, or can still
accept, anything older. If the path goes to the origin, its deletion must also be finalized there (`tiering.py`). No
clock is involved: the minimum age of a tombstone is checked elsewhere, for retries, and safety does not depend on it.

A node keeps the *parts* that heads in its own registers refer to, including older versions, and those of any upload
that is neither completed nor aborted. It need not know what others have accepted: nobody relies on this node's copy of
a part unless this node has accepted a head that refers to it (impl/node/replica/part_pinning.py).
"""

from collections.abc import Iterable, Iterator, Mapping

from impl.base.model import NO_BALLOT, Ballot, Head, PartRef, Register, ReplicaSet, Version, present, vacant
from impl.protocol import events
from impl.protocol.acceptor import Step, known
from impl.protocol.messages import State


def is_forgettable(register: Register) -> bool:
    """Is this a tombstone that the origin does not need any more?

    It never needs one left by a request that found nothing: the path was never written, or its deletion is forgotten.
    """
    if register.head is not None and register.head.index is not None:
        return False  # the registers of its last versions are still to be deleted
    return register.is_tombstone and (present(register.head) is None or _may_forget_record(register))


def _may_forget_record(register: Register) -> bool:
    """Is the deletion finalized in the origin, or does it have no origin? (spec: ForgetRecord of Tiering)

    The record is forgotten with the tombstone, and then no node would ship the deletion again.
    """
    if not register.origin:
        return True
    is_shipped = register.archived >= register.generation
    return is_shipped and register.is_finalized


def may_collect(accepted: Ballot, group: ReplicaSet, states: Mapping[str, State]) -> bool:
    """Has every replica reported that it accepted exactly this, or that it has nothing and accepts nothing older?"""
    return all(
        node in states and (states[node].accepted == accepted or _accepts_nothing_older(states[node], accepted))
        for node in group.nodes
    )


def may_have_accepted(register: Register) -> Ballot:
    """The highest ballot that may ever have been accepted here; refusals report it."""
    return register.promised if register.is_floor else register.accepted


def needs_no_tombstone(register: Register, found: State) -> bool:
    """Is this a tombstone that is forgotten here, or was never needed? If adopted, it would return forever."""
    is_tombstone = found.head is None or not found.head.versions
    return is_tombstone and _accepts_nothing_older(register, found.accepted)


def _accepts_nothing_older(state: State | Register, accepted: Ballot) -> bool:
    return not state.accepted and state.promised >= accepted


def on_collect(
    register: Register,
    path: str,
    read: str,
    accepted: Ballot,
    states: Mapping[str, State],
) -> Step:
    """Forget what every replica has reported, if it is still here (spec: Collect).

    The row is deleted. The promise and the highest generation are kept in the slot's floor.
    """
    if register.accepted != accepted or not is_forgettable(register):
        return Step(register, False, None)
    collect = events.Collect(
        path=path,
        cause=tuple(state.event for state in states.values() if state.event),
        read=read,
        counted=tuple(states),
        was_promised=known(register.promised),
        was_accepted=known(register.accepted),
        was_generation=register.generation,
        was_archived=register.archived,
        was_finalized=register.is_finalized,
        is_tiered=bool(register.origin),
    )
    assert register.head is None or not register.head.versions, "no version is ever forgotten"
    left = Register(register.promised, NO_BALLOT, vacant(register.generation))
    return Step(left, True, collect, forgets=True)


def named_by(head: Head) -> Iterator[Version]:
    """The versions of a head that have parts."""
    for version in head.versions:
        if version.parts:
            yield version


def named_by_uploads(registers: Iterable[Head]) -> set[PartRef]:
    """The parts that unfinished uploads refer to; their registers do not name a slot, so these hold for all slots."""
    return {ref for head in registers for version in head.versions for ref in version.parts}


def grace_is_over(
    unused_since_s: Mapping[tuple[int, str], float], now_s: float, grace_s: float
) -> list[tuple[int, str]]:
    """The parts that have been unused for at least `grace_s` without interruption, sorted.

    `grace_s` is above 0, so a part that is seen unused for the first time has to wait for a later pass.
    """
    return sorted(part for part, since_s in unused_since_s.items() if now_s - since_s >= grace_s)
