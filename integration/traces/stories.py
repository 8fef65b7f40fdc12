"""Small hand-written traces of what nodes do with the archive: honest ones, for tests to take apart.

A `Story` builds the behaviour of one path, event by event. It fills in what an event must record about the past, so
that a test states only what matters to it. A test can override any field, and so write a false trace.
spec/tiering/Tiering.tla defines the events. The register's part is as short as possible: n1 claims, and proposes again
without a prepare.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from integration.traces.recombination import LATER, Behaviour, Entry

NODES: Final = ("n1", "n2", "n3")
AFTER_RESTART: Final = 50
"""Incarnations after a restart are numbered from here: no real run that is combined with the stories gets that far.
Events before a restart are placed before those of real runs and events after it behind them, so that causes agree with
each node's own order."""
WRITE_QUORUM: Final = 2
LIFETIME_MS: Final = 1_000_000
A: Final = "a" * 32
B: Final = "b" * 32
STRANGERS: Final = "c" * 32


@dataclass(slots=True)
class Node:
    """What one node has on its disk, and its last look at the archive."""

    promised: Any = None
    accepted: Any = None
    generation: int = 0
    etag: str | None = None
    deleted: bool = False
    versions: tuple[int, ...] = ()
    archived: int = 0
    finalized: bool = False
    incarnation: int = 1
    head: dict[str, Any] | None = None
    """From its last look: the head that was read, and the object that was found."""


class Story:
    """One path. Every method adds events, and returns the last one, so that it can be a cause of others."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.entries: list[Entry] = []
        self.nodes = {name: Node() for name in NODES}
        self._generation = 0
        self._round = 0
        self._reads = 0
        self._restarts = 0
        self._is_forgotten = False
        self._chosen: Any = None
        self._head: dict[str, Any] = {"generation": 0, "etag": None, "deleted": False, "versions": []}

    def behaviour(self) -> Behaviour:
        return Behaviour(self.path, self.entries)

    def add(self, node: str, kind: str, *causes: Entry, **fields: Any) -> Entry:
        """Add any event."""
        place = len(self.entries) + (100 * self._restarts * LATER if self._restarts else -LATER)
        entry = Entry(place, node, self.nodes[node].incarnation, kind, fields, list(causes))
        self.entries.append(entry)
        return entry

    # -- the register --------------------------------------------------------------------------------------------------

    def write(self, etag: str | None, *, versioned: bool = False, on: tuple[str, ...] = NODES) -> Entry:
        """n1 writes an object with this etag, or deletes it (None); `on` accept; returns the acknowledgement."""
        is_put = etag is not None
        versions = list(self._head["versions"]) if versioned else []
        if is_put:
            versions.append(self._generation + 1 if versioned else 0)
        self._generation += 1
        head = {"generation": self._generation, "etag": etag, "deleted": not is_put, "versions": versions}
        return self._agree("put" if is_put else "delete", "applied", head, versioned, on)

    def read_of_nothing(self) -> Entry:
        """n1 gets a quorum to agree that there is no head."""
        return self._agree("read", "unchanged", dict(self._head), False, NODES)

    def _agree(self, operation: str, outcome: str, head: dict[str, Any], versioned: bool, on: tuple[str, ...]) -> Entry:
        if self._is_forgotten:
            self._prepare()
        ballot, following = [self._round, "n1"], [self._round + 1, "n1"]
        change: dict[str, Any] = {
            "ballot": ballot,
            "next": following,
            "operation": operation,
            "condition": "none",
            "condition_etag": None,
            "condition_generation": 0,
            "write_id": None if operation == "read" else f"w{self._round}",
            "versioned": versioned,
            "version": 0,
            "size_bytes": 1 if operation == "put" else 0,
            "outcome": outcome,
            **head,
        }
        write_id = change["write_id"]
        if self._round == 0:
            proposal = self.add("n1", "Claim", **change, **group(), **self._was("n1"))
            self._accepted("n1", ballot, following, head)
            accepts = [proposal]
        else:
            counted = self._accepts[:WRITE_QUORUM]
            names = [cause.node for cause in counted]
            was = self._head["generation"]
            proposal = self.add("n1", "Propose", *counted, **change, counted=names, was_generation=was)
            accepts = []
        for node in on:
            if self._round or node != "n1":
                fields = {"ballot": ballot, "next": following, **head, "write_id": write_id}
                accepts.append(self.add(node, "Accept", proposal, **fields, **self._was(node)))
                self._accepted(node, ballot, following, head)
        self._round += 1
        self._accepts, self._chosen, self._head = accepts, ballot, head
        names = [accept.node for accept in accepts]
        generation = head["generation"]
        return self.add(
            "n1", "Acknowledge", *accepts, ballot=ballot, counted=names, generation=generation, outcome=outcome
        )

    def _prepare(self) -> None:
        """Prepare again: after a restart, the coordinator no longer has its promises."""
        self._round += 1
        self._is_forgotten = False
        prepare = self.add("n1", "Prepare", ballot=[self._round, "n1"], **group())
        self._accepts = self.promise(prepare, NODES[:WRITE_QUORUM])

    def promise(self, prepare: Entry, by: Sequence[str]) -> list[Entry]:
        ballot = prepare.fields["ballot"]
        promises = [self.add(node, "Promise", prepare, ballot=ballot, **self._was(node)) for node in by]
        for node in by:
            self.nodes[node].promised = ballot
        return promises

    def read(self, node: str) -> Entry:
        """A quorum read, which finds the newest head."""
        self._reads += 1
        name = f"r{self._reads}"
        reports = [
            self.add(replica, "Report", read=name, **self._was(replica))
            for replica, at in self.nodes.items()
            if at.accepted == self._chosen
        ][:WRITE_QUORUM]
        counted = [report.node for report in reports]
        generation = self._head["generation"]
        fields = {"read": name, "counted": counted, "accepted": self._chosen, "generation": generation}
        return self.add(node, "Read", *reports, **fields, **group())

    def collect(self, node: str, **instead: Any) -> Entry:
        """The node asks all replicas, and forgets the deleted path; their reports may be out of date by then."""
        self._reads += 1
        name = f"r{self._reads}"
        reports = [self.add(replica, "Report", read=name, **self._was(replica)) for replica in NODES]
        fields = {"read": name, "counted": list(NODES), "is_tiered": True, **self._was(node), **self._record(node)}
        at = self.nodes[node]
        at.accepted, at.generation, at.etag, at.deleted, at.versions = None, 0, None, False, ()
        at.archived, at.finalized = 0, False
        return self.add(node, "Collect", *reports, **{**fields, **instead})

    def _was(self, node: str) -> dict[str, Any]:
        at = self.nodes[node]
        return {"was_promised": at.promised, "was_accepted": at.accepted, "was_generation": at.generation}

    def _accepted(self, node: str, ballot: Any, following: Any, head: dict[str, Any]) -> None:
        at = self.nodes[node]
        at.promised, at.accepted = following, ballot
        at.generation, at.etag, at.deleted = head["generation"], head["etag"], head["deleted"]
        at.versions = tuple(head["versions"])

    def restart(self) -> Entry:
        """All processes die, and the next ones record what they read from disk."""
        self._restarts += 1
        self._is_forgotten = True
        first, *_ = [self._restart(node) for node in NODES]
        return first

    def _restart(self, node: str) -> Entry:
        at = self.nodes[node]
        at.incarnation = AFTER_RESTART + self._restarts
        at.head = None
        return self.add(
            node,
            "Restart",
            promised=at.promised,
            accepted=at.accepted,
            generation=at.generation,
            etag=at.etag,
            deleted=at.deleted,
            versions=list(at.versions),
            archived=at.archived,
            finalized=at.finalized,
        )

    # -- the archive ---------------------------------------------------------------------------------------------------

    def look(self, node: str, head: Entry, found: Entry | str | None = None, **instead: Any) -> Entry:
        """Look up the newest head, as this read or acknowledgement has it, in the archive. It finds what a Ship wrote,
        an object from outside with this etag, or nothing.
        """
        fields = {"accepted": self._chosen, "generation": self._head["generation"], "deleted": self._head["deleted"]}
        causes = [head]
        if isinstance(found, Entry):
            causes.append(found)
            fields |= {"found_present": True, "found_generation": found.fields["generation"]}
            fields["found_etag"] = found.fields["etag"]
        else:
            fields |= {"found_present": found is not None, "found_generation": 0, "found_etag": found}
        fields |= instead
        self.nodes[node].head = {**fields, "etag": self._head["etag"]}
        return self.add(node, "Probe", *causes, **fields)

    def ship(self, node: str, look: Entry, **instead: Any) -> Entry:
        """Send the head of that look, to replace what the look found."""
        seen = self.nodes[node].head or {}
        names = ("generation", "deleted", "etag", "found_present", "found_generation")
        fields = {name: seen.get(name) for name in names}
        fields["condition"] = "etag_is" if fields["found_present"] else "absent"
        fields["condition_etag"] = seen.get("found_etag")
        fields |= {"waited_ms": LIFETIME_MS // 2, "request_lifetime_ms": LIFETIME_MS}
        return self.add(node, "Ship", look, **{**fields, **instead})

    def request(self, node: str, head: Entry, found: Entry | str | None = None) -> Entry:
        """Probe, then ship; return the Ship."""
        return self.ship(node, self.look(node, head, found))

    def shipped(self, ship: Entry, **instead: Any) -> Entry:
        return self.add(ship.node, "Shipped", ship, **{"generation": ship.fields["generation"], **instead})

    def confirm(self, node: str, why: Entry, **instead: Any) -> Entry:
        """Confirm by an answer, by a look, or by another node's message, depending on the kind of cause."""
        by = {"Shipped": "ship", "Probe": "probe"}.get(why.kind, "learned")
        generation = why.fields["generation"]
        finalized = why.kind == "Finalize" or (why.fields["is_finalized"] if why.kind == "Confirm" else generation == 1)
        fields = {"generation": generation, "by": by, "is_finalized": finalized, **self._record(node), **instead}
        at = self.nodes[node]
        at.archived, at.finalized = fields["generation"], fields["is_finalized"]
        return self.add(node, "Confirm", why, **fields)

    def finalize(self, node: str, look: Entry, **instead: Any) -> Entry:
        fields = {"generation": self.nodes[node].archived, "waited_ms": LIFETIME_MS, "request_lifetime_ms": LIFETIME_MS}
        fields |= {**self._record(node), **instead}
        self.nodes[node].finalized = True
        return self.add(node, "Finalize", look, **fields)

    def doubt(self, node: str, look: Entry) -> Entry:
        record = self._record(node)
        self.nodes[node].archived, self.nodes[node].finalized = 0, False
        return self.add(node, "Invalidate", look, **record)

    def evict(self, node: str, **instead: Any) -> Entry:
        generation = self.nodes[node].generation
        fields = {"generation": generation, "is_uploading": False, "was_generation": generation, **self._record(node)}
        return self.add(node, "Evict", **{**fields, **instead})

    def answer(self, acknowledge: Entry, known: Entry, **instead: Any) -> Entry:
        fields = {"generation": acknowledge.fields["generation"], **instead}
        return self.add(acknowledge.node, "Respond", acknowledge, known, **fields)

    def archive(self, head: Entry, found: Entry | str | None = None, node: str = "n1") -> tuple[Entry, Entry]:
        """Probe, ship, get the answer, and record it; return the Ship and the Confirm."""
        ship = self.request(node, head, found)
        return ship, self.confirm(node, self.shipped(ship))

    def _record(self, node: str) -> dict[str, Any]:
        at = self.nodes[node]
        return {"was_archived": at.archived, "was_finalized": at.finalized}


def group() -> dict[str, Any]:
    """The replica set, as fields of an event."""
    return {"replicas": list(NODES), "preferred": "n1", "write_quorum": WRITE_QUORUM}


# -- the honest ones ---------------------------------------------------------------------------------------------------


def honest_stories() -> list[Story]:
    """What may happen to a path that is archived."""
    return [script(Story(script.__name__.replace("_", " "))) for script in _HONEST]


def written_confirmed_and_evicted(story: Story) -> Story:
    """The first generation is finalized at once, the second after a while; one node learns of it late."""
    first = story.write(A)
    ship, confirm = story.archive(first)
    shipped = confirm.causes[0]
    story.answer(first, shipped)
    story.confirm("n2", confirm)
    story.confirm("n3", confirm)
    for node in NODES:
        story.evict(node)
    second = story.write(B)
    ship, confirm = story.archive(second, ship)
    story.answer(second, confirm.causes[0])
    story.confirm("n2", confirm)
    finalize = story.finalize("n1", story.look("n1", story.read("n1"), ship))
    story.confirm("n2", finalize)
    last = story.confirm("n3", finalize)
    story.evict("n3")
    story.evict("n1")
    story.restart()
    assert last.fields["is_finalized"]
    return story


def deleted_in_the_end(story: Story) -> Story:
    ship, _ = story.archive(story.write(A))
    deleted = story.write(None)
    _, confirm = story.archive(deleted, ship)
    story.answer(deleted, confirm.causes[0])
    finalize = story.finalize("n1", story.look("n1", story.read("n1")))
    story.confirm("n3", finalize)
    story.restart()
    return story


def deleted_and_forgotten(story: Story) -> Story:
    """Each node forgets once it knows that the deletion is permanent; a later write begins a new record."""
    ship, _ = story.archive(story.write(A))
    _, confirm = story.archive(story.write(None), ship)
    story.confirm("n2", confirm)
    finalize = story.finalize("n1", story.look("n1", story.read("n1")))
    story.collect("n1")
    story.confirm("n2", finalize)
    story.confirm("n3", finalize)
    story.collect("n3")
    story.collect("n2")
    ship, confirm = story.archive(story.write(A))
    for node in ("n2", "n3"):
        story.confirm(node, confirm)
    story.finalize("n1", story.look("n1", story.read("n1"), ship))
    story.evict("n1")
    story.restart()
    return story


def deleted_and_forgotten_where_there_is_no_archive(story: Story) -> Story:
    story.write(A)
    story.write(None)
    for node in NODES:
        story.collect(node, is_tiered=False)
    return story


def response_lost(story: Story) -> Story:
    """A node that gets no answer looks again; another node that looks finds out too."""
    first = story.write(A)
    ship = story.request("n1", first)
    look = story.look("n1", story.read("n1"), ship)
    story.answer(first, look)
    story.confirm("n1", look)
    story.confirm("n2", story.look("n2", story.read("n2"), ship))
    story.evict("n2")
    return story


def same_bytes_again(story: Story) -> Story:
    """A, B, A: the late request for B takes effect. Nothing was evicted, so the last A is shipped again."""
    first, _ = story.archive(story.write(A))
    second = story.write(B)
    late = story.request("n2", story.read("n2"), first)
    third, confirm = story.archive(story.write(A), first)
    story.confirm("n3", confirm)
    look = story.look("n1", story.read("n1"), late)
    story.doubt("n1", look)
    again = story.ship("n1", look)
    story.confirm("n1", story.shipped(again))
    story.finalize("n1", story.look("n1", story.read("n1"), again))
    story.evict("n1")
    story.finalize("n3", story.look("n3", story.read("n3"), again))
    assert second.fields["generation"] == 2 and third.fields["generation"] == 3
    return story


def taken_away_from_outside(story: Story) -> Story:
    """A finalized object is deleted from outside, and is shipped again. One put there from outside is replaced."""
    first = story.write(A)
    story.archive(first, STRANGERS)
    look = story.look("n1", story.read("n1"))
    story.doubt("n1", look)
    ship = story.ship("n1", look)
    story.restart()
    look = story.look("n1", story.read("n1"), ship)
    story.confirm("n1", look)
    story.write(B)
    story.request("n1", story.read("n1"), ship)
    story.restart()
    return story


def a_stranger_replaces_what_is_deleted(story: Story) -> Story:
    ship, _ = story.archive(story.write(A))
    deleted = story.write(None)
    look = story.look("n1", deleted, STRANGERS)
    sent = story.ship("n1", look)
    story.confirm("n1", story.shipped(sent))
    look = story.look("n1", story.read("n1"), ship)
    story.doubt("n1", look)
    story.ship("n1", look)
    story.confirm("n1", story.look("n1", story.read("n1")))
    return story


_HONEST: Final = (
    written_confirmed_and_evicted,
    deleted_in_the_end,
    deleted_and_forgotten,
    deleted_and_forgotten_where_there_is_no_archive,
    response_lost,
    same_bytes_again,
    taken_away_from_outside,
    a_stranger_replaces_what_is_deleted,
)
