"""Several coordinators of one register, over a network that loses, delays, duplicates and reorders their messages.

Model: one list of writes, in which each chosen head has its place (`decided.py`). The checks: all chosen heads form one
chain of generations; what is acknowledged or read is chosen, and never goes back in time; a write takes effect at most
once, obeys its precondition, and never happened if it was reported as failed.
"""

import msgspec
import pytest
from hypothesis import strategies as st
from hypothesis.stateful import (
    Bundle,
    MultipleResults,
    RuleBasedStateMachine,
    consumes,
    initialize,
    multiple,
    precondition,
    rule,
)

from impl.base.model import RECENT_WRITES_MAX, ReplicaSet
from impl.protocol.operations import READ, Change, Condition, Delete, Mark, Put, Write
from impl.protocol.tests.coordinating import FATES, Cluster, Fate, Message
from impl.protocol.tests.decided import Decided
from impl.protocol.tests.refuting import walk

NODES = ("n1", "n2", "n3", "n4", "n5")
OUTSIDER = "out"
"""A node that coordinates the path without holding a replica of it."""

groups = st.sampled_from(((3, 2), (3, 2), (3, 3), (3, 1), (1, 1), (2, 2), (4, 2), (4, 3), (5, 3)))
WEIGHED = (*("prompt",) * 8, *FATES)
fates = st.binary(max_size=12).map(lambda drawn: [WEIGHED[byte % len(WEIGHED)] for byte in drawn])
"""A strategy for how each message of a step is delivered, delayed or lost. Further messages arrive at once."""
turns = st.integers(0, 3)
CONDITIONS = (
    *(Condition(),) * 6,
    Condition("absent"),
    Condition("exists"),
    Condition("etag_is", "a"),
    Condition("etag_is_not", "a"),
    *(Condition("generation_is", None, generation) for generation in range(3)),
)
CHANGES: tuple[Change, ...] = (
    *(Put(None, condition, etag=etag) for condition in CONDITIONS for etag in ("a", "b")),
    *(Delete(None, condition) for condition in CONDITIONS),
    *(Put(None, condition, etag="a", versioned=True) for condition in CONDITIONS),
    *(Mark(None, versioned=versioned) for versioned in (False, True)),
    *(Delete(None, condition, version=version) for condition in CONDITIONS[:3] for version in range(1, 4)),
    *(READ,) * 4,
)
"""The changes that a client may request. Each request gets a new write id."""

Sent = MultipleResults[Message]
FLOODS_MAX = 4


class ProposerMachine(RuleBasedStateMachine):
    """A state machine with one to five acceptors, in which up to three of them and one other node coordinate."""

    in_flight = Bundle("in_flight")

    def __init__(self) -> None:
        super().__init__()
        self.asked: list[Change] = []
        self.floods = 0

    @initialize(target=in_flight, shape=groups, turn=turns, fates=fates)
    def begin(self, shape: tuple[int, int], turn: int, fates: list[Fate]) -> Sent:
        count, write_quorum = shape
        self.coordinators = (*NODES[: min(count, 3)], OUTSIDER)
        self.decided = Decided(write_quorum)
        self.cluster = Cluster(ReplicaSet(NODES[:count], write_quorum), self.coordinators, self.decided)
        return self.ask(turn, CHANGES[0], fates)

    # -- what clients do

    @rule(target=in_flight, turn=turns, change=st.sampled_from(CHANGES), fates=fates)
    def ask(self, turn: int, change: Change, fates: list[Fate]) -> Sent:
        if isinstance(change, Write):
            change = msgspec.structs.replace(change, write_id=f"w{len(self.asked)}")
            self.asked.append(change)
        return self.start(turn, change, fates)

    @rule(target=in_flight, turn=turns, back=st.integers(0, 4), fates=fates)
    def ask_again(self, turn: int, back: int, fates: list[Fate]) -> Sent:
        """Retry a recent write with the same write id, perhaps at another node."""
        if back >= len(self.asked):
            return multiple()
        return self.start(turn, self.asked[-1 - back], fates)

    @precondition(lambda self: self.floods < FLOODS_MAX)
    @rule(turn=turns, count=st.sampled_from((1, 2, RECENT_WRITES_MAX, RECENT_WRITES_MAX + 1)))
    def write_undisturbed(self, turn: int, count: int) -> None:
        """Complete `count` writes without faults, which may push a pending write's id out of the head."""
        self.floods += 1
        node = self.node(turn)
        self.cluster.give_up(node)
        in_doubt = self.decided.in_doubt
        for _ in range(count):
            self.ask(turn, CHANGES[0], [])
            for _ in self.cluster.group.nodes:  # an attempt may learn of only one replica's promise
                self.cluster.try_again(node)
            assert self.cluster.coordinators[node].operation is None, "what nobody disturbs is done"
            assert self.decided.in_doubt == in_doubt, "what nobody disturbs is not in doubt"

    @rule(target=in_flight, turn=turns, fates=fates)
    def read(self, turn: int, fates: list[Fate]) -> Sent:
        self.cluster.under(fates)
        self.cluster.read(self.node(turn))
        return self.sent()

    # -- what the network does

    @rule(target=in_flight, message=consumes(in_flight), fates=fates)
    def deliver(self, message: Message, fates: list[Fate]) -> Sent:
        self.cluster.under(fates)
        self.cluster.deliver(message)
        return self.sent()

    @rule(target=in_flight, message=in_flight, fates=fates)
    def deliver_a_copy(self, message: Message, fates: list[Fate]) -> Sent:
        self.cluster.under(fates)
        self.cluster.deliver(message)
        return self.sent()

    # -- what time and misfortune do

    @rule(target=in_flight, turn=turns, fates=fates)
    def time_out_and_try_again(self, turn: int, fates: list[Fate]) -> Sent:
        self.cluster.under(fates)
        self.cluster.try_again(self.node(turn))
        return self.sent()

    @rule(turn=turns, crashes=st.booleans())
    def give_up_or_crash(self, turn: int, crashes: bool) -> None:
        if crashes:
            self.cluster.crash(self.node(turn))
        else:
            self.cluster.give_up(self.node(turn))

    # -- how it is done

    def node(self, turn: int) -> str:
        return self.coordinators[turn % len(self.coordinators)]

    def start(self, turn: int, change: Change, fates: list[Fate]) -> Sent:
        """Begin an operation at a coordinator, or retry its open operation instead, as it runs one at a time."""
        self.cluster.under(fates)
        node = self.node(turn)
        if self.cluster.coordinators[node].operation is None:
            self.cluster.begin(node, self.decided.begin(change))
        else:
            self.cluster.try_again(node)
        return self.sent()

    def sent(self) -> Sent:
        return multiple(*self.cluster.in_flight())


@pytest.mark.deep
def test_coordinators_agree_on_one_chain_of_writes_whatever_the_network_does(is_small: bool) -> None:
    walk(ProposerMachine, examples=60 if is_small else 300, steps=50)
