"""Traces falsified in more than one place, so that only one condition of the spec rejects each of them.

The corpus (corruptions.py) changes one thing in an event, which usually breaks several conditions at once. If a
condition is only ever broken together with another one, no test would notice its removal. For each such condition, this
module forges a trace that ends with a wrong event and is otherwise correct. `make weaken` must accept the trace as
soon as that condition is weakened.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from integration.traces.alterations import FRESH_ROUND, NODES
from integration.traces.corruptions import ACCEPTOR
from integration.traces.recombination import Behaviour, TraceEntry

NON_REPLICA: Final = "n4"
"""A node of the cluster that is not a replica of the path."""

CLUSTER: Final = (*NODES, NON_REPLICA)
BETWEEN: Final = 0.25


@dataclass(frozen=True, slots=True)
class Forgery:
    """A trace of one path whose last event breaks exactly one condition of the spec.

    `operator` is the TLA+ operator, and `part` is the condition within it, both as `make weaken` names them.
    """

    name: str
    operator: str
    part: str
    behaviour: Behaviour


Make = Callable[[Behaviour, TraceEntry], TraceEntry | None]
"""A function that forges a behaviour in place around one event, and returns the event that is now wrong.

The function returns None if the given event is unsuitable.
"""


def forgeries(sources: Sequence[Behaviour]) -> list[Forgery]:
    """Return one forgery of each kind, each made from the shortest suitable behaviour in `sources`.

    Raises:
        AssertionError: No behaviour is suitable for one of the forgeries.
    """
    return [_forged(sources, *forgery) for forgery in _FORGERIES]


def _forged(sources: Sequence[Behaviour], name: str, operator: str, part: str, kind: str, make: Make) -> Forgery:
    for source in sorted(sources, key=len):
        for number in source.of(kind):
            behaviour = source.copy()
            wrong = make(behaviour, behaviour.entries[number])
            if wrong is not None:
                behaviour.sort()
                behaviour.cut(behaviour.entries.index(wrong) + 1)
                return Forgery(name, operator, part, behaviour)
    raise AssertionError(f"no behaviour has room for a forgery: {name}")


def _inserted(behaviour: Behaviour, place: float, like: TraceEntry, kind: str, fields: dict[str, Any]) -> TraceEntry:
    entry = TraceEntry(place, like.node, like.incarnation, kind, fields, list(like.causes))
    behaviour.entries.append(entry)
    return entry


def _other(node: str) -> str:
    return next(other for other in NODES if other != node)


# -- acceptors that are not replicas -----------------------------------------------------------------------------------


def of_a_non_replica(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Attribute a replica's first event to a node that is not a replica, and return it, or None if it is unsuitable."""
    if entry.fields["was_promised"] is not None or entry.fields["was_accepted"] is not None:
        return None
    before = behaviour.entries[: behaviour.entries.index(entry)]
    named = next((earlier for earlier in before if "replicas" in earlier.fields), None)
    if named is None:
        return None  # no event has named the replicas yet
    entry.causes = [*entry.causes, named]
    entry.node, entry.incarnation = NON_REPLICA, 1
    return entry


def for_no_ballot(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Turn a `Refuse` event into a refusal of the null ballot by a node that is not a replica, and return it.

    Such a node has promised nothing, so refusing any other ballot would break a second condition.
    """
    entry.node, entry.incarnation = NON_REPLICA, 1
    entry.fields |= {"step": "prepare", "ballot": None}
    entry.fields |= {"was_promised": None, "was_accepted": None, "was_generation": 0}
    return entry


def below_its_promise(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Repeat an `Accept` event after its acceptor has promised a higher ballot, and return the new event.

    The new event records that promise correctly. The result is None if the acceptor never shows a higher promise.
    """
    following = next((other for other in behaviour.later(entry) if _promised(other) > entry.fields["ballot"]), None)
    if following is None:
        return None
    fields = {**entry.fields, **_found(following)}
    return _inserted(behaviour, following.place - BETWEEN, entry, "Accept", fields)


def of_what_is_not_promised(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Turn a `Refuse` event into a refusal to promise a ballot above all earlier promises, and return it."""
    entry.fields |= {"step": "prepare", "ballot": [FRESH_ROUND, entry.fields["ballot"][1]]}
    return entry


def to_accept_what_is_promised(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Turn a `Refuse` event into a refusal to accept exactly the ballot that was promised, and return it."""
    entry.fields |= {"step": "accept", "ballot": entry.fields["was_promised"]}
    return entry


def _promised(entry: TraceEntry) -> Any:
    return entry.fields.get("was_promised") or []


def _found(entry: TraceEntry) -> dict[str, Any]:
    return {name: value for name, value in entry.fields.items() if name.startswith("was_")}


# -- claims ------------------------------------------------------------------------------------------------------------


def of_a_read_that_asks_for_absence(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    entry.fields |= {
        "operation": "read",
        "write_id": None,
        "etag": None,
        "deleted": False,
        "versions": [],
        "generation": 0,
    }
    entry.fields |= {"outcome": "unchanged", "condition": "absent", "condition_etag": None, "condition_generation": 0}
    return entry


def not_lowest(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    entry.fields |= {"ballot": [1, entry.node], "next": None}
    return entry


def promising_what_is_anothers(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    entry.fields["next"] = [FRESH_ROUND, _other(entry.node)]
    return entry


def again(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Insert a second `Claim` by the same node, and return it, or None if the trace has no suitable place.

    The new event records correctly that the acceptor has already made a promise.
    """
    following = next((other for other in behaviour.later(entry) if other.kind in ACCEPTOR), None)
    if following is None or following.kind == "Restart":
        return None
    fields = {**entry.fields, **_found(following), "next": None}
    return _inserted(behaviour, following.place - BETWEEN, entry, "Claim", fields)


def by_another_replica(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Insert a `Claim` by a replica other than the preferred one as the trace's first event, and return it.

    The claim uses that replica's own lowest ballot.
    """
    claim = _inserted(behaviour, behaviour.entries[0].place - 1, entry, "Claim", dict(entry.fields))
    claim.node = _other(entry.node)
    claim.fields |= {"ballot": [0, claim.node], "next": None}
    return claim


# -- proposals ---------------------------------------------------------------------------------------------------------


def twice(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Insert a second `Propose` event at the same ballot, and return it. Neither proposal reserves a next ballot."""
    entry.fields["next"] = None
    return _inserted(behaviour, entry.place + BETWEEN, entry, "Propose", dict(entry.fields))


def at_no_ballot(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry:
    """Insert a `Propose` at the null ballot as the trace's first event, and return it.

    The proposal counts all replicas, although none has promised anything.
    """
    named = ("replicas", "preferred", "write_quorum", "was_promised", "was_accepted")
    fields = {name: value for name, value in entry.fields.items() if name not in named}
    fields |= {"ballot": None, "next": None, "counted": list(NODES), "was_generation": 0}
    return _inserted(behaviour, behaviour.entries[0].place - 1, entry, "Propose", fields)


def of_promises_before_a_restart(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Insert a `Restart` before a `Propose`, so that the proposal counts promises made to a dead process.

    Returns:
        The proposal, or None if the node's state at the restart cannot be derived.
    """
    found = _acceptor(behaviour, entry)
    if found is None:
        return None
    restart = _inserted(behaviour, entry.place - BETWEEN, entry, "Restart", found)
    restart.causes = []
    return entry


def _acceptor(behaviour: Behaviour, until: TraceEntry) -> dict[str, Any] | None:
    """Return the acceptor state that the node of the event `until` would load if it restarted just before that event.

    The result is None if the state is not simple to derive from the earlier events.
    """
    state: dict[str, Any] = {
        "promised": None,
        "accepted": None,
        "generation": 0,
        "etag": None,
        "deleted": False,
        "versions": [],
        "archived": 0,
        "finalized": False,
    }
    for entry in behaviour.entries[: behaviour.entries.index(until)]:
        if entry.node == until.node and entry.kind in ("Collect", "Floor"):
            return None
        if entry.node != until.node or entry.kind not in ("Promise", "Accept", "Adopt", "Claim"):
            continue
        fields = entry.fields
        state["promised"] = fields["ballot"] if fields.get("next") is None else fields["next"]
        if entry.kind != "Promise":
            if fields["generation"] and not fields["deleted"] and fields["etag"] is None:
                return None
            state |= {name: fields[name] for name in ("generation", "etag", "deleted", "versions")}
            state["accepted"] = fields["ballot"]
    return state


# -- answers -----------------------------------------------------------------------------------------------------------


def by_who_only_found_it(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Insert an `Acknowledge` of another coordinator's proposal, and return it, or None if `entry` is unsuitable.

    The acknowledging node has only learned, from the promises behind `entry`, that a quorum accepted the proposal.
    """
    found = {tuple(cause.fields.get("was_accepted") or ()) for cause in entry.causes if cause.kind == "Promise"}
    ballot = list(found.pop()) if len(found) == 1 else []
    if not ballot or ballot[1] == entry.node or any(cause.kind != "Promise" for cause in entry.causes):
        return None
    proposal = _proposal(behaviour, ballot)
    for acknowledged in [behaviour.entries[number] for number in behaviour.of("Acknowledge")]:
        if acknowledged.fields["ballot"] == ballot:
            behaviour.entries.remove(acknowledged)
    fields = {name: proposal.fields[name] for name in ("ballot", "generation", "outcome")}
    fields["counted"] = entry.fields["counted"]
    return _inserted(behaviour, entry.place - BETWEEN, entry, "Acknowledge", fields)


def of_what_was_not_reported(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Change a `Read` event to give the ballot and generation of an earlier head that no replica reported.

    Returns:
        The changed event, or None if there is no such head.
    """
    before = behaviour.entries[: behaviour.entries.index(entry)]
    reported = {tuple(cause.fields["was_accepted"] or ()) for cause in before if cause.kind == "Report"}
    for other in before:
        if other.kind in ("Propose", "Claim") and tuple(other.fields["ballot"]) not in reported:
            entry.fields |= {"accepted": other.fields["ballot"], "generation": other.fields["generation"]}
            return entry
    return None


def _proposal(behaviour: Behaviour, ballot: Any) -> TraceEntry:
    return next(
        entry for entry in behaviour.entries if entry.kind in ("Propose", "Claim") and entry.fields["ballot"] == ballot
    )


_FORGERIES: Final[list[tuple[str, str, str, str, Make]]] = [
    ("a promise of a non-replica", "Promise", "MayVote(r)", "Promise", of_a_non_replica),
    ("an acceptance of a non-replica", "Accept", "MayVote(r)", "Accept", of_a_non_replica),
    ("a report of a non-replica", "Report", "MayVote(r)", "Report", of_a_non_replica),
    ("an acceptance below the promise", "Accept", "b >= promised[r]", "Accept", below_its_promise),
    ("a refusal of a non-replica, for no ballot", "Refuse", "MayVote(r)", "Refuse", for_no_ballot),
    ("a refusal of what is not promised", "Refuse", "b <= promised[r]", "Refuse", of_what_is_not_promised),
    (
        "a refusal to accept what is promised",
        "Refuse",
        'step = "accept" => b < promised[r]',
        "Refuse",
        to_accept_what_is_promised,
    ),
    ("a claim by another replica", "Claim", "c = group.preferred", "Claim", by_another_replica),
    (
        "an acknowledgement by one who only found it",
        "Acknowledge",
        "Owner(b) = c",
        "Propose",
        by_who_only_found_it,
    ),
    (
        "a read of what was not reported",
        "Read",
        "report.accepted = b",
        "Read",
        of_what_was_not_reported,
    ),
    (
        "a claim of a read that asks for absence",
        "ReplayClaim",
        "Claim_condition(e) = Canonical(ClaimRequest(e)).condition",
        "Claim",
        of_a_read_that_asks_for_absence,
    ),
    ("a claim of a ballot that is not the lowest", "Claim", "Claiming(b)", "Claim", not_lowest),
    ("a claim that promises another's ballot", "Claim", "Owner(next) = c", "Claim", promising_what_is_anothers),
    ("a second claim", "Claim", "promised[c] = None", "Claim", again),
    ("a proposal that promises another's ballot", "Propose", "Owner(next) = c", "Propose", promising_what_is_anothers),
    ("a second proposal at one ballot", "Propose", "b \\notin DOMAIN proposed", "Propose", twice),
    ("a proposal at no ballot", "Propose", "b # None", "Claim", at_no_ballot),
    (
        "a proposal that counts promises from before a restart",
        "Restart",
        "reply' = [reply EXCEPT ![n] = [r \\in Node |-> NoReply]]",
        "Propose",
        of_promises_before_a_restart,
    ),
]
