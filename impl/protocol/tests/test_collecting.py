"""The rules for when a replica may collect a tombstone, and for the state that it keeps afterwards."""

import pytest

from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Head, Register, ReplicaSet, present, vacant
from impl.protocol.acceptor import is_unpromised, on_accept, on_prepare
from impl.protocol.change import apply
from impl.protocol.garbage import is_forgettable, may_collect, may_have_accepted, needs_no_tombstone, on_collect
from impl.protocol.messages import Accept, Prepare, State
from impl.protocol.operations import Delete, Put
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.proposer import highest_accepted, propose, window_has_passed
from impl.protocol.tiering import on_confirm

GROUP = ReplicaSet(("n1", "n2", "n3"), 2)
OLD, TOMB, NEW = Ballot(1, "n1"), Ballot(2, "n2"), Ballot(3, "n3")
PUT, DELETE = Put(write_id="w1", etag="e"), Delete(write_id="w2")
OBJECT = apply(PUT, None).head
TOMBSTONE = apply(DELETE, OBJECT).head
DELETED = Register(TOMB, TOMB, TOMBSTONE)
HAS_IT = State(TOMB, TOMB, TOMBSTONE, "e1")


def collected() -> Register:
    step = on_collect(DELETED, "p", "r", TOMB, dict.fromkeys(GROUP.nodes, HAS_IT))
    assert step.taken and step.forgets
    return step.register


@pytest.mark.parametrize(
    ("third", "may"),
    [
        (HAS_IT, True),
        (State(TOMB, NO_BALLOT, None), True),  # it has nothing, and accepts nothing older
        (State(NEW, NO_BALLOT, vacant(7)), True),
        (State(OLD, NO_BALLOT, None), False),  # it may still accept what was deleted
        (State(TOMB, OLD, OBJECT), False),
        (State(NEW, NEW, OBJECT), False),
        (None, False),
    ],
)
def test_the_reports_of_all_replicas_decide_whether_a_tombstone_may_be_forgotten(
    third: State | None, may: bool
) -> None:
    states = {"n1": HAS_IT, "n2": HAS_IT} | ({} if third is None else {"n3": third})
    assert may_collect(TOMB, GROUP, states) == may


def test_only_a_register_without_a_live_object_can_be_collected() -> None:
    assert is_forgettable(DELETED) and is_forgettable(Register(OLD, OLD, None))
    assert not is_forgettable(Register(OLD, OLD, OBJECT))
    assert not is_forgettable(UNPROMISED)
    assert not on_collect(Register(NEW, NEW, OBJECT), "p", "r", TOMB, {}).taken, "it was written meanwhile"


@pytest.mark.parametrize(
    ("archived", "is_finalized", "is_tiered", "may"),
    [
        (0, False, False, True),
        (0, False, True, False),  # the origin may have the deleted object, and no other node would delete it there
        (1, True, True, False),
        (2, False, True, False),  # a request that ships the deleted object may still arrive
        (1, False, False, True),  # the record is of an origin that was detached
        (2, True, True, True),
        (2, True, False, True),
        (3, True, True, True),
    ],
)
def test_a_deletion_is_forgotten_when_the_origin_has_it_for_good(
    archived: int, is_finalized: bool, is_tiered: bool, may: bool
) -> None:
    tombstone = apply(Delete("w2", terms=OriginTerms(origin="o" if is_tiered else "")), OBJECT).head
    register = Register(TOMB, TOMB, tombstone, archived, is_finalized)
    assert is_forgettable(register) == may
    step = on_collect(register, "p", "r", TOMB, dict.fromkeys(GROUP.nodes, HAS_IT))
    assert step.taken == may
    assert not may or (step.register.archived, step.register.is_finalized) == (0, False)


@pytest.mark.parametrize("archived", [0, 1, 7])
@pytest.mark.parametrize("floor", [0, 7])
def test_a_vacant_register_can_be_collected_without_confirmation_from_the_origin(floor: int, archived: int) -> None:
    assert is_forgettable(Register(OLD, OLD, vacant(floor), archived))


def test_a_collected_register_ignores_confirmations_from_the_origin() -> None:
    """A record of the confirmation would never be removed, and the origin would be checked for it for ever."""
    assert not on_confirm(collected(), "p", 2, "learned", "e1", True).taken
    assert not on_confirm(collected(), "p", 2, "probe", "e1").taken
    assert on_confirm(UNPROMISED, "p", 2, "learned", "e1").taken, "here the head is yet to come"


def test_a_collected_register_keeps_its_promise() -> None:
    register = collected()
    assert not on_accept(register, Accept("p", OLD, OBJECT, NO_BALLOT)).taken
    assert not on_prepare(register, Prepare("p", TOMB)).taken
    assert not is_unpromised(register)


def test_generations_continue_after_a_tombstone_is_collected() -> None:
    found = highest_accepted({"n1": State(NEW, NO_BALLOT, None), "n2": State(NEW, NO_BALLOT, collected().head)}).head
    assert present(found) is None
    made = apply(PUT, found).head
    assert isinstance(made, Head) and (made.generation, made.version_ids) == (3, (0,))


def test_a_late_prepare_does_not_continue_from_an_older_tombstone() -> None:
    registers = dict.fromkeys(GROUP.nodes, DELETED)

    def states(*nodes: str) -> dict[str, State]:
        return {node: State(at.promised, at.accepted, at.head) for node, at in registers.items() if node in nodes}

    def prepare(ballot: Ballot, *nodes: str) -> dict[str, State]:
        steps = {node: on_prepare(registers[node], Prepare("p", ballot)) for node in nodes}
        registers.update({node: step.register for node, step in steps.items()})
        return states(*(node for node in nodes if steps[node].taken))

    def collect(node: str) -> None:
        accepted, reports = registers[node].accepted, states(*GROUP.nodes)
        assert may_collect(accepted, GROUP, reports)
        registers[node] = on_collect(registers[node], "p", "r", accepted, reports).register

    promises = prepare(late := Ballot(9, "n4"), "n3")
    collect("n3")
    for ballot, change in ((Ballot(3, "n1"), Put(write_id="w3", etag="e")), (Ballot(4, "n1"), Delete("w4"))):
        head = propose(change, ballot, NO_BALLOT, prepare(ballot, "n1", "n2")).result.head
        for node in ("n1", "n2"):
            registers[node] = on_accept(registers[node], Accept("p", ballot, head, NO_BALLOT)).register
    collect("n1")
    promises |= prepare(late, "n1") or prepare(late, "n2")
    made = propose(Put(write_id="w5", etag="e"), late, NO_BALLOT, promises).result.head
    assert made is not None and made.generation == 5


def test_a_write_that_may_have_been_forgotten_is_not_made_again() -> None:
    assert window_has_passed(1, collected().head)
    assert window_has_passed(2, apply(PUT, collected().head).head)
    assert not window_has_passed(3, collected().head)


def test_a_replica_that_has_collected_a_register_may_have_accepted_its_last_ballot() -> None:
    assert may_have_accepted(collected()) == TOMB
    assert may_have_accepted(Register(NEW, NO_BALLOT, None)) == NO_BALLOT
    assert may_have_accepted(Register(NEW, OLD, OBJECT)) == OLD


def test_a_tombstone_does_not_come_back_to_a_replica_that_has_forgotten_it() -> None:
    assert needs_no_tombstone(collected(), HAS_IT)
    assert not needs_no_tombstone(UNPROMISED, HAS_IT)
    assert not needs_no_tombstone(collected(), State(NEW, NEW, OBJECT))
    assert not needs_no_tombstone(Register(NEW, NO_BALLOT, None), State(OLD, OLD, OBJECT))
