"""Small, valid, constructed traces of nodes that ship objects to an origin, which tests then corrupt.

A `TraceBuilder` builds the trace of one path, event by event. It fills in what each event must record about the past,
so that a test states only what matters to it. A test can override any field to write a false trace.
spec/tiering/Tiering.tla defines the events. The replication steps are as short as possible: n1 claims the register, and
makes later proposals without a prepare.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from integration.traces.recombination import LATER, Behaviour, TraceEntry

NODES: Final = ("n1", "n2", "n3")
AFTER_RESTART: Final = 50
"""The base of the incarnation numbers after a restart, which no real run combined with these traces reaches.

Events before a restart are ordered before those of real runs, and events after a restart are ordered after them, so
that causes agree with each node's own order.
"""
WRITE_QUORUM: Final = 2
LIFETIME_MS: Final = 1_000_000
A: Final = "a" * 32
B: Final = "b" * 32
FOREIGN: Final = "c" * 32


@dataclass(slots=True)
class Node:
    """A trace builder's model of one node: the path's record on disk, and the last probe of the origin."""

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
    """The fields of the node's last `Probe`: the head that it read, and the object that it found at the origin."""


class TraceBuilder:
    """A builder of the trace of one path on three nodes, which derives each event's fields from the earlier events.

    Most methods add events and return the last one, which the caller can pass on as a cause. Their keyword arguments
    `instead` override the derived fields, to build a false trace.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.entries: list[TraceEntry] = []
        self.nodes = {name: Node() for name in NODES}
        self._generation = 0
        self._round = 0
        self._reads = 0
        self._restarts = 0
        self._is_forgotten = False
        self._chosen: Any = None
        self._last_write: str | None = None
        self._head: dict[str, Any] = {"generation": 0, "etag": None, "deleted": False, "versions": []}

    def behaviour(self) -> Behaviour:
        return Behaviour(self.path, self.entries)

    def add(self, node: str, kind: str, *causes: TraceEntry, **fields: Any) -> TraceEntry:
        """Append and return an event with exactly these causes and fields, without updating the nodes' state."""
        place = len(self.entries) + (100 * self._restarts * LATER if self._restarts else -LATER)
        entry = TraceEntry(place, node, self.nodes[node].incarnation, kind, fields, list(causes))
        self.entries.append(entry)
        return entry

    # -- the register --------------------------------------------------------------------------------------------------

    def write(self, etag: str | None, *, versioned: bool = False, on: tuple[str, ...] = NODES) -> TraceEntry:
        """Add the events of a write that n1 coordinates and the nodes `on` accept, and return its `Acknowledge`.

        If `etag` is None, the write is a delete.
        """
        is_put = etag is not None
        versions = list(self._head["versions"]) if versioned else []
        if is_put:
            versions.append(self._generation + 1 if versioned else 0)
        self._generation += 1
        head = {"generation": self._generation, "etag": etag, "deleted": not is_put, "versions": versions}
        return self._agree("put" if is_put else "delete", "applied", head, versioned, on)

    def read_of_nothing(self) -> TraceEntry:
        """Add events in which n1 gets a quorum to agree that there is no object, and return the `Acknowledge`."""
        return self._agree("read", "unchanged", dict(self._head), False, NODES)

    def change(self, operation: str, outcome: str, versioned: bool, **fields: Any) -> TraceEntry:
        """Add an arbitrary proposal by n1 that all nodes accept, and return its `Acknowledge` event.

        `fields` must give the resulting `etag`, `deleted` and `versions`, and may override the proposal's other fields.
        """
        self._generation += outcome == "applied"
        head = {name: fields.pop(name) for name in ("etag", "deleted", "versions")} | {"generation": self._generation}
        return self._agree(operation, outcome, head, versioned, NODES, **fields)

    def _agree(
        self, operation: str, outcome: str, head: dict[str, Any], versioned: bool, on: tuple[str, ...], **asked: Any
    ) -> TraceEntry:
        if self._is_forgotten:
            self._prepare()
            self._last_write = None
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
            "id_base": 0,
            "imports": False,
            "size_bytes": 1 if operation == "put" else 0,
            "outcome": outcome,
            **head,
            **asked,
        }
        write_id = self._last_write = change["write_id"] if outcome == "applied" else self._last_write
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
        """Add a `Prepare` by n1 and a quorum of promises, to replace the promises that n1 forgot in a restart."""
        self._round += 1
        self._is_forgotten = False
        prepare = self.add("n1", "Prepare", ballot=[self._round, "n1"], **group())
        self._accepts = self.promise(prepare, NODES[:WRITE_QUORUM])

    def promise(self, prepare: TraceEntry, by: Sequence[str]) -> list[TraceEntry]:
        ballot = prepare.fields["ballot"]
        promises = [self.add(node, "Promise", prepare, ballot=ballot, **self._was(node)) for node in by]
        for node in by:
            self.nodes[node].promised = ballot
        return promises

    def read(self, node: str) -> TraceEntry:
        """Add the events of a quorum read by `node` that finds the latest write, and return the `Read` event."""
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

    def collect(self, node: str, replicas: Sequence[str] = NODES, **instead: Any) -> TraceEntry:
        """Add a `Report` from every replica, and then add and return the `Collect` that removes `node`'s tombstone.

        The reports may be out of date by the time of the `Collect`.
        """
        self._reads += 1
        name = f"r{self._reads}"
        reports = [self.add(replica, "Report", read=name, **self._was(replica)) for replica in replicas]
        fields = {"read": name, "counted": list(replicas), "is_tiered": True, **self._was(node), **self._record(node)}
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

    def restart(self) -> TraceEntry:
        """Add a `Restart` event for every node, which records the state on its disk, and return the event of n1."""
        self._restarts += 1
        self._is_forgotten = True
        first, *_ = [self._restart(node) for node in NODES]
        return first

    def _restart(self, node: str) -> TraceEntry:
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

    # -- the origin ---------------------------------------------------------------------------------------------------

    def probe(self, node: str, head: TraceEntry, found: TraceEntry | str | None = None, **instead: Any) -> TraceEntry:
        """Add and return a `Probe` event, in which `node` looks up the object at the origin.

        Args:
            head: The `Read` or `Acknowledge` event from which the node knows the latest write.
            found: The `Ship` event that wrote the object found, the ETag of an object from another writer, or None if
                the origin has no object.
        """
        fields = {"accepted": self._chosen, "generation": self._head["generation"], "deleted": self._head["deleted"]}
        causes = [head]
        if isinstance(found, TraceEntry):
            causes.append(found)
            fields |= {"found_present": True, "found_generation": found.fields["generation"]}
            fields["found_etag"] = found.fields["etag"]
        else:
            fields |= {"found_present": found is not None, "found_generation": 0, "found_etag": found}
        fields |= {"is_kept": False, "kept_etag": None}
        fields |= instead
        self.nodes[node].head = {**fields, "etag": self._head["etag"]}
        return self.add(node, "Probe", *causes, **fields)

    def admit(self, etag: str) -> TraceEntry:
        return self.add("n1", "Admit", etag=etag)

    def ship(self, node: str, probe: TraceEntry, *stage: TraceEntry, **instead: Any) -> TraceEntry:
        """Add and return a `Ship` event, a conditional request to replace what the node's probe found at the origin.

        If a `Stage` event is given, the request completes that multipart upload.
        """
        seen = self.nodes[node].head or {}
        names = ("generation", "deleted", "etag", "found_present", "found_generation")
        fields = {name: seen.get(name) for name in names}
        fields["condition"] = "etag_is" if fields["found_present"] else "absent"
        fields["condition_etag"] = seen.get("found_etag")
        fields |= {"waited_ms": LIFETIME_MS // 2, "request_lifetime_ms": LIFETIME_MS}
        return self.add(node, "Ship", probe, *stage, **{**fields, "is_staged": bool(stage), **instead})

    def request(self, node: str, head: TraceEntry, found: TraceEntry | str | None = None) -> TraceEntry:
        """Add a `Probe` event as `probe` does, followed by a `Ship` event, and return the `Ship`."""
        return self.ship(node, self.probe(node, head, found))

    def shipped(self, ship: TraceEntry, **instead: Any) -> TraceEntry:
        return self.add(ship.node, "Shipped", ship, **{"generation": ship.fields["generation"], **instead})

    def confirm(self, node: str, why: TraceEntry, **instead: Any) -> TraceEntry:
        """Add and return a `Confirm` event, in which `node` records that the origin has a generation.

        `why` is the evidence: the origin's response (`Shipped`), a `Probe`, or another node's `Confirm` or `Finalize`.
        """
        by = {"Shipped": "ship", "Probe": "probe"}.get(why.kind, "learned")
        generation = why.fields["generation"]
        finalized = why.kind == "Finalize" or (why.fields["is_finalized"] if why.kind == "Confirm" else generation == 1)
        fields = {"generation": generation, "by": by, "is_finalized": finalized, **self._record(node), **instead}
        at = self.nodes[node]
        at.archived, at.finalized = fields["generation"], fields["is_finalized"]
        return self.add(node, "Confirm", why, **fields)

    def finalize(self, node: str, probe: TraceEntry, **instead: Any) -> TraceEntry:
        fields = {"generation": self.nodes[node].archived, "waited_ms": LIFETIME_MS, "request_lifetime_ms": LIFETIME_MS}
        fields |= {**self._record(node), **instead}
        self.nodes[node].finalized = True
        return self.add(node, "Finalize", probe, **fields)

    def invalidate(self, node: str, probe: TraceEntry) -> TraceEntry:
        record = self._record(node)
        self.nodes[node].archived, self.nodes[node].finalized = 0, False
        return self.add(node, "Invalidate", probe, **record)

    def evict(self, node: str, **instead: Any) -> TraceEntry:
        generation = self.nodes[node].generation
        fields = {"generation": generation, "is_uploading": False, "was_generation": generation, **self._record(node)}
        return self.add(node, "Evict", **{**fields, "has_returned": generation > 1, **instead})

    def respond(self, acknowledge: TraceEntry, known: TraceEntry, **instead: Any) -> TraceEntry:
        fields = {"generation": acknowledge.fields["generation"], **instead}
        return self.add(acknowledge.node, "Respond", acknowledge, known, **fields)

    def ship_and_confirm(
        self, head: TraceEntry, found: TraceEntry | str | None = None, node: str = "n1"
    ) -> tuple[TraceEntry, TraceEntry]:
        """Add the events `Probe`, `Ship`, `Shipped` and `Confirm`, and return the `Ship` and the `Confirm`."""
        ship = self.request(node, head, found)
        return ship, self.confirm(node, self.shipped(ship))

    def _record(self, node: str) -> dict[str, Any]:
        at = self.nodes[node]
        return {"was_archived": at.archived, "was_finalized": at.finalized}


def group() -> dict[str, Any]:
    """Return the event fields that give the path's replicas, its preferred coordinator and its write quorum."""
    return {"replicas": list(NODES), "preferred": "n1", "write_quorum": WRITE_QUORUM}


# -- the valid ones ---------------------------------------------------------------------------------------------------


def tiering_traces() -> list[TraceBuilder]:
    """Return the valid constructed traces of paths that are shipped to an origin."""
    return [script(TraceBuilder(script.__name__.replace("_", " "))) for script in _VALID]


def written_confirmed_and_evicted(trace: TraceBuilder) -> TraceBuilder:
    """Build a trace in which two generations are written, shipped, finalized and evicted.

    The first generation is finalized at once, and the second after a wait. One node learns of the second late.
    """
    first = trace.write(A)
    ship, confirm = trace.ship_and_confirm(first)
    shipped = confirm.causes[0]
    trace.respond(first, shipped)
    trace.confirm("n2", confirm)
    trace.confirm("n3", confirm)
    for node in NODES:
        trace.evict(node)
    second = trace.write(B)
    ship, confirm = trace.ship_and_confirm(second, ship)
    trace.respond(second, confirm.causes[0])
    trace.confirm("n2", confirm)
    trace.evict("n2", has_returned=False)
    finalize = trace.finalize("n1", trace.probe("n1", trace.read("n1"), ship))
    trace.confirm("n2", finalize)
    last = trace.confirm("n3", finalize)
    trace.evict("n3")
    trace.evict("n1")
    trace.restart()
    assert last.fields["is_finalized"]
    return trace


def deleted_in_the_end(trace: TraceBuilder) -> TraceBuilder:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    deleted = trace.write(None)
    _, confirm = trace.ship_and_confirm(deleted, ship)
    trace.respond(deleted, confirm.causes[0])
    finalize = trace.finalize("n1", trace.probe("n1", trace.read("n1")))
    trace.confirm("n3", finalize)
    trace.restart()
    return trace


def deleted_and_forgotten(trace: TraceBuilder) -> TraceBuilder:
    """Build a trace in which each node removes a tombstone once it knows that the shipped deletion is final.

    A later write then begins a new record of what the origin has.
    """
    ship, _ = trace.ship_and_confirm(trace.write(A))
    _, confirm = trace.ship_and_confirm(trace.write(None), ship)
    trace.confirm("n2", confirm)
    finalize = trace.finalize("n1", trace.probe("n1", trace.read("n1")))
    trace.collect("n1")
    trace.confirm("n2", finalize)
    trace.confirm("n3", finalize)
    trace.collect("n3")
    trace.collect("n2")
    ship, confirm = trace.ship_and_confirm(trace.write(A))
    for node in ("n2", "n3"):
        trace.confirm(node, confirm)
    trace.finalize("n1", trace.probe("n1", trace.read("n1"), ship))
    trace.evict("n1")
    trace.restart()
    return trace


def deleted_and_forgotten_where_there_is_no_origin(trace: TraceBuilder) -> TraceBuilder:
    trace.write(A)
    trace.write(None)
    for node in NODES:
        trace.collect(node, is_tiered=False)
    return trace


def response_lost(trace: TraceBuilder) -> TraceBuilder:
    """Build a trace in which the origin's response is lost, and two nodes learn of the write by probing."""
    first = trace.write(A)
    ship = trace.request("n1", first)
    probe = trace.probe("n1", trace.read("n1"), ship)
    trace.respond(first, probe)
    trace.confirm("n1", probe)
    trace.confirm("n2", trace.probe("n2", trace.read("n2"), ship))
    trace.evict("n2")
    return trace


def same_bytes_again(trace: TraceBuilder) -> TraceBuilder:
    """Build a trace of the writes A, B, A, in which a delayed request for B overwrites the second A at the origin.

    Nothing has been evicted, so the second A is shipped again.
    """
    first, _ = trace.ship_and_confirm(trace.write(A))
    second = trace.write(B)
    late = trace.request("n2", trace.read("n2"), first)
    third, confirm = trace.ship_and_confirm(trace.write(A), first)
    trace.confirm("n3", confirm)
    probe = trace.probe("n1", trace.read("n1"), late)
    trace.invalidate("n1", probe)
    again = trace.ship("n1", probe)
    trace.confirm("n1", trace.shipped(again))
    trace.finalize("n1", trace.probe("n1", trace.read("n1"), again))
    trace.evict("n1")
    trace.finalize("n3", trace.probe("n3", trace.read("n3"), again))
    assert second.fields["generation"] == 2 and third.fields["generation"] == 3
    return trace


def taken_away_from_outside(trace: TraceBuilder) -> TraceBuilder:
    """Build a trace in which another writer deletes a finalized object at the origin, and it is shipped again.

    The trace's first write replaces an object of another writer that the cluster had looked up before.
    """
    trace.admit(FOREIGN)
    first = trace.write(A)
    trace.ship_and_confirm(first, FOREIGN)
    probe = trace.probe("n1", trace.read("n1"))
    trace.invalidate("n1", probe)
    ship = trace.ship("n1", probe)
    trace.restart()
    probe = trace.probe("n1", trace.read("n1"), ship)
    trace.confirm("n1", probe)
    trace.write(B)
    trace.request("n1", trace.read("n1"), ship)
    trace.restart()
    return trace


def another_writer_replaces_what_is_deleted(trace: TraceBuilder) -> TraceBuilder:
    ship, _ = trace.ship_and_confirm(trace.write(A))
    deleted = trace.write(None)
    trace.admit(FOREIGN)
    probe = trace.probe("n1", deleted, FOREIGN)
    sent = trace.ship("n1", probe)
    trace.confirm("n1", trace.shipped(sent))
    probe = trace.probe("n1", trace.read("n1"), ship)
    trace.invalidate("n1", probe)
    trace.ship("n1", probe)
    trace.confirm("n1", trace.probe("n1", trace.read("n1")))
    return trace


def shipped_as_an_upload(trace: TraceBuilder) -> TraceBuilder:
    head, stage = trace.write(A), trace.add("n1", "Stage", generation=1)
    trace.confirm("n1", trace.shipped(trace.ship("n1", trace.probe("n1", head), stage)))
    return trace


_VALID: Final = (
    shipped_as_an_upload,
    written_confirmed_and_evicted,
    deleted_in_the_end,
    deleted_and_forgotten,
    deleted_and_forgotten_where_there_is_no_origin,
    response_lost,
    same_bytes_again,
    taken_away_from_outside,
    another_writer_replaces_what_is_deleted,
)
