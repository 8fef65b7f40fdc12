"""The model that coordinators are checked against: an append-only list of writes, and the clients' outcomes.

The model counts the acceptors' votes itself. It does not depend on the order in which ballots arrive, on leases, or on
how reads work.
"""

from typing import Literal

import msgspec

from impl.base.model import NO_BALLOT, NULL_VERSION, RECENT_WRITES_MAX, Applied, Ballot, Head
from impl.protocol.change import Result
from impl.protocol.events import Outcome
from impl.protocol.operations import Change, Delete, Mark, Put, Write


class Operation(msgspec.Struct, eq=False):
    """A client's request. `known_generation` is the highest generation that any client had seen when it began."""

    change: Change
    known_generation: int
    sent_at_generation: int | None = None
    highest: Ballot = NO_BALLOT


class Decided:
    """A model of the chosen history of one register, which asserts that each reported event is safe.

    `writes` maps each generation to the write that made it. `known_generation` is the highest generation that any
    client has seen, and `in_doubt` is the number of operations with an unknown outcome.
    """

    def __init__(self, write_quorum: int) -> None:
        self.write_quorum = write_quorum
        self.writes: dict[int, Applied] = {}
        self.known_generation = 0
        self.in_doubt = 0
        self._proposed: dict[Ballot, Head | None] = {}
        self._votes: dict[Ballot, set[str]] = {}
        self._chosen: dict[Ballot, Head | None] = {}
        self._asked_twice: set[str] = set()
        self._asked: dict[str, Write] = {}
        self._impossible: set[str] = set()
        self._ruled_out: set[Ballot] = set()

    # -- what happens

    def begin(self, change: Change) -> Operation:
        """Record that a client sends a request, and return its operation."""
        if isinstance(change, Write) and change.write_id is not None:
            if change.write_id in self._asked:
                self._asked_twice.add(change.write_id)
            self._asked[change.write_id] = change
            self._impossible.discard(change.write_id)
        return Operation(change, self.known_generation)

    def propose(self, ballot: Ballot, head: Head | None) -> None:
        """Record a proposal, and assert that it builds on every head that was chosen at a lower ballot."""
        assert ballot not in self._proposed, f"{ballot} proposes twice"
        self._proposed[ballot] = head
        for below, chosen in self._chosen.items():
            if below < ballot:
                _assert_goes_on_from(chosen, head)

    def accept(self, acceptor: str, ballot: Ballot) -> None:
        """Record an acceptor's vote for a ballot, and check the head if the vote completes a quorum."""
        assert ballot not in self._ruled_out, "what nobody can have taken was taken"
        voters = self._votes.setdefault(ballot, set())
        voters.add(acceptor)
        if len(voters) < self.write_quorum or ballot in self._chosen:
            return
        head = self._chosen[ballot] = self._proposed[ballot]
        self._learn(head)
        for above, proposed in self._proposed.items():
            if above > ballot:
                _assert_goes_on_from(head, proposed)

    def rule_out(self, ballot: Ballot) -> None:
        """Record a coordinator's conclusion that no acceptor has accepted this ballot or ever will."""
        assert ballot not in self._votes, "what nobody can have taken was taken"
        self._ruled_out.add(ballot)

    def acknowledge(self, operation: Operation, ballot: Ballot, result: Result, outcome: Outcome) -> None:
        """Check the outcome that a coordinator reports to its client against the chosen history."""
        assert ballot in self._chosen, "what is acknowledged is chosen"
        change, head, applied = operation.change, result.head, result.applied
        generation = head.generation if head else 0
        assert generation >= operation.known_generation, "nobody goes back in time"
        self.known_generation = max(self.known_generation, generation)
        if not isinstance(change, Write):
            assert outcome == "unchanged"
            return
        if outcome in ("applied", "replayed"):
            assert applied is not None and applied.write_id == change.write_id
            assert self.writes[applied.generation] == applied, "a write stays what its client was answered"
            if outcome == "applied":
                # if two coordinators got the same write id, neither knows whose attempt it was
                assert applied.generation > operation.known_generation or change.write_id in self._asked_twice
                before = self._past(applied.generation - 1)
                assert before.satisfies(change), "a write obeys its precondition"
                assert isinstance(change, Put | Mark) or change.version in before.versions, "a delete removes something"
                assert applied.deleted == (change.operation in ("mark", "delete"))
                assert not isinstance(change, Put) or applied.etag == change.etag
            return
        assert change.write_id not in self._recent(generation), "a repeated write gets its first outcome"
        now = self._past(generation)
        if outcome == "refused":
            assert not now.satisfies(change)
        else:
            assert isinstance(change, Delete) and change.version not in now.versions

    def fail(self, operation: Operation, outcome: Literal["failed", "unknown"]) -> None:
        """Record that a coordinator gives up. After the outcome "failed", the write must never take effect."""
        write_id = operation.change.write_id if isinstance(operation.change, Write) else None
        self.in_doubt += outcome == "unknown"
        if outcome == "failed" and write_id is not None and write_id not in self._asked_twice:
            assert write_id not in {applied.write_id for applied in self.writes.values()}
            self._impossible.add(write_id)

    def read(self, known_generation: int, ballot: Ballot, head: Head | None) -> None:
        """Assert that a quorum read returned a chosen head, no older than `known_generation`."""
        assert self._chosen.get(ballot) == head and (ballot == NO_BALLOT) <= (head is None), "what is read is chosen"
        generation = head.generation if head else 0
        assert generation >= known_generation, "nobody goes back in time"
        self.known_generation = max(self.known_generation, generation)

    # -- what follows from it

    def _learn(self, head: Head | None) -> None:
        """Check that the recent writes of a chosen head match the end of the list, or extend it."""
        if head is None:
            assert not self.known_generation
            return
        first = head.generation - len(head.recent) + 1
        assert len(head.recent) == min(head.generation, RECENT_WRITES_MAX), "a head remembers its last writes"
        for generation, applied in enumerate(head.recent, first):
            assert applied.generation == generation, "generations follow each other"
            assert self.writes.setdefault(generation, applied) == applied, "a generation is made by one write"
            assert applied.write_id not in self._impossible, "what was called failed has happened"
        versions = {version.id: (version.marker, version.etag) for version in head.versions}
        assert list(versions.items()) == list(self._past(head.generation).versions.items())
        self._assert_applied_once(first)

    def _assert_applied_once(self, since: int) -> None:
        for generation, applied in self.writes.items():
            if generation < since:
                continue
            assert applied.write_id not in self._recent(generation - 1), "a write id takes effect once"
            if applied.write_id not in self._asked_twice:
                everywhere = [other.generation for other in self.writes.values() if other.write_id == applied.write_id]
                assert everywhere == [generation], "an operation takes effect once, however often it is tried"

    def _past(self, generation: int) -> "_Past":
        """Return the object's state after the writes up to this generation."""
        past = _Past()
        for at in range(1, generation + 1):
            past.take(self._asked[self.writes[at].write_id])
        return past

    def _recent(self, generation: int) -> set[str | None]:
        """Return the write ids that the head of this generation remembers."""
        recent = range(generation - RECENT_WRITES_MAX + 1, generation + 1)
        return {applied.write_id for at in recent if (applied := self.writes.get(at))}


def _assert_goes_on_from(chosen: Head | None, proposed: Head | None) -> None:
    """Assert that a head proposed above a chosen ballot builds on the chosen head."""
    if chosen is None:
        return
    assert proposed is not None and proposed.generation >= chosen.generation, "a chosen write is forgotten"
    remembered = {applied.generation: applied for applied in proposed.recent}
    last = chosen.recent[-1]
    assert remembered.get(last.generation, last) == last, "a chosen write is replaced"


class _Past:
    """The result of a sequence of writes: for each version, whether it is a marker, and its ETag; oldest first."""

    def __init__(self) -> None:
        self.generation = 0
        self.versions: dict[int, tuple[bool, str | None]] = {}

    def take(self, change: Write) -> None:
        """Apply one more write."""
        self.generation += 1
        if not isinstance(change, Put | Mark):
            assert change.version in self.versions, "a delete removes something"
            del self.versions[change.version]
            return
        version_id = self.generation if change.versioned else NULL_VERSION
        self.versions.pop(version_id, None)
        self.versions[version_id] = (False, change.etag) if isinstance(change, Put) else (True, None)

    def satisfies(self, change: Write) -> bool:
        """Return whether the version that a change refers to satisfies the change's precondition."""
        nothing = (True, None)
        newest = list(self.versions.values())[-1] if self.versions else nothing
        is_marker, etag = newest if isinstance(change, Put | Mark) else self.versions.get(change.version, nothing)
        return {
            "none": True,
            "absent": is_marker,
            "exists": not is_marker,
            "etag_is": not is_marker and etag == change.condition.etag,
            "etag_is_not": is_marker or etag != change.condition.etag,
            "generation_is": self.generation == change.condition.generation,
        }[change.condition.kind]
