"""The pure rules for when a replica may delete tombstones, and parts that no head refers to.

A *tombstone* may be forgotten (spec: Collect of Healing.tla) once every replica has reported that it neither holds nor
can still accept anything older. If the path has an origin, the deletion must also be finalized there (`tiering.py`).
Safety does not depend on clocks. The minimum age of a tombstone exists for retries, and is checked elsewhere.

A node keeps the *parts* that the heads in its own registers refer to, including older versions, and the parts of all
unfinished uploads. The node need not know what other nodes have accepted, because its copy of a part is relied on only
if the node has itself accepted a head that refers to the part (impl/node/replica/part_pinning.py).
"""

from collections.abc import Iterable, Iterator, Mapping

from impl.base.model import NO_BALLOT, Ballot, Head, PartRef, Register, ReplicaSet, Version, present, vacant
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep, known
from impl.protocol.messages import State


def is_forgettable(register: Register) -> bool:
    """Return whether a register is a tombstone that neither its origin nor its version registers still need.

    The deletion must be shipped and finalized, if the path has an origin. That does not apply to a tombstone left by a
    request that found nothing, because the path was never written or its deletion was already collected. `may_collect`
    checks the other replicas.
    """
    if register.head is not None and register.head.index is not None:
        return False  # the registers of its last versions are still to be deleted
    return register.is_tombstone and (present(register.head) is None or _may_forget_record(register))


def _may_forget_record(register: Register) -> bool:
    """Return whether a deletion is finalized at its origin, or has no origin (spec: ForgetRecord of Tiering.tla).

    The record of the shipment is deleted with the tombstone, and no node would ship the deletion again afterwards.
    """
    if not register.origin:
        return True
    is_shipped = register.archived >= register.generation
    return is_shipped and register.is_finalized


def may_collect(accepted: Ballot, group: ReplicaSet, states: Mapping[str, State]) -> bool:
    """Return whether the replicas' reports allow the tombstone with the ballot `accepted` to be deleted.

    `states` holds the reports by node id. Every replica in `group` must either have accepted exactly that ballot, or
    have accepted nothing and promised at least that ballot.
    """
    return all(
        node in states and (states[node].accepted == accepted or _accepts_nothing_older(states[node], accepted))
        for node in group.nodes
    )


def may_have_accepted(register: Register) -> Ballot:
    """Return the highest ballot that a register may ever have accepted, for reporting in a refusal.

    If the register may have been collected, its accepted ballot is unknown, and its promise is the upper bound.
    """
    return register.promised if register.is_floor else register.accepted


def needs_no_tombstone(register: Register, found: State) -> bool:
    """Return whether `found`, another replica's state, is a tombstone that the local register should not adopt.

    This is so if the register has accepted nothing, and has promised at least the tombstone's ballot. Replicas would
    otherwise keep copying a collected tombstone back to each other.
    """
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
) -> AcceptorStep:
    """Return the step that deletes the row of a tombstone (spec: Collect).

    The step is taken only if the register is still a forgettable tombstone at the ballot `accepted`. Its promise and
    generation are preserved in the slot's floor.

    The promise rises to the highest one in `states`. A coordinator may still hold another replica's promise with an
    older head. If this replica then promised the same ballot with no head, the coordinator would build on the older
    head, and use generations again.

    Args:
        read: The trace id of the read that gathered `states`.
        states: The reports of all replicas, by node id. The caller must have checked them with `may_collect`.
    """
    if register.accepted != accepted or not is_forgettable(register):
        return AcceptorStep(register, False, None)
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
    promised = max([register.promised, *(state.promised for state in states.values())])
    left = Register(promised, NO_BALLOT, vacant(register.generation))
    return AcceptorStep(left, True, collect, forgets=True)


def named_by(head: Head) -> Iterator[Version | Head]:
    """Yield the versions and the kept heads in a head whose bodies are stored as parts."""
    for version in head.bodies:
        if version.parts:
            yield version


def named_by_uploads(registers: Iterable[Head]) -> set[PartRef]:
    """Return all parts that the given heads of unfinished uploads' registers refer to.

    These registers do not record a slot, so the parts must be kept in every slot.
    """
    return {ref for head in registers for version in head.versions for ref in version.parts}


def grace_is_over(
    unused_since_s: Mapping[tuple[int, str], float], now_s: float, grace_s: float
) -> list[tuple[int, str]]:
    """Return, sorted, the parts that have been continuously unused for at least `grace_s`.

    `unused_since_s` maps each (slot, digest) to the time when the part was first seen unused. `grace_s` must be
    positive, so that a part is never deleted in the pass that first sees it unused.
    """
    return sorted(part for part, since_s in unused_since_s.items() if now_s - since_s >= grace_s)
