"""A table of the ways to falsify each field of each kind of trace event, and of how the checker must react.

A table is needed because each field is caught in its own way. If earlier events determine the field's value, the
checker must refuse the altered event itself. Otherwise it must refuse the first event that contradicts the altered one.
A change that would leave a behaviour which the spec allows is not a corruption, and is excluded. `Alteration` describes
the table's entries.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from integration.traces.recombination import MANIFEST, Behaviour, TraceEntry

NOWHERE: Final = object()
FRESH_ETAG: Final = "0" * 32
FRESH_NAME: Final = "never-seen"
FRESH_ROUND: Final = 7_000_000
FRESH_VERSION: Final = 7_000
NODES: Final = ("n1", "n2", "n3")


@dataclass(frozen=True, slots=True)
class Site:
    """An event at which a trace might be corrupted, together with the behaviour (one path's trace) that contains it."""

    behaviour: Behaviour
    entry: TraceEntry

    @property
    def fields(self) -> dict[str, Any]:
        return self.entry.fields

    @property
    def before(self) -> list[TraceEntry]:
        return self.behaviour.entries[: self.behaviour.entries.index(self.entry)]

    @property
    def effects(self) -> list[TraceEntry]:
        return self.behaviour.effects(self.entry)

    def ballots(self) -> list[Any]:
        """Return the distinct ballots in the events up to and including this one, most recently introduced first."""
        found: list[Any] = []
        for entry in [*self.before, self.entry]:
            for name, domain in MANIFEST.kinds[entry.kind].fields.items():
                if domain == "ballot" and entry.fields[name] is not None and entry.fields[name] not in found:
                    found.append(entry.fields[name])
        return found[::-1]


Value = Callable[[Site], Any]
Where = Callable[[Site], bool]


@dataclass(frozen=True, slots=True)
class Alteration:
    """A way to falsify one field of one kind of trace event, with the refusal that the checker must give.

    Attributes:
        variant: A short description of the change.
        value: A function that returns the new value for an event, or `NOWHERE` if the change does not apply there.
        false: The start of the text of the spec's condition that TLC must find false.
        rule: The checker's rule that must refuse the trace, or "" if the replay in TLC must refuse it.
        at: The kind of the later event that must be refused, or "" if the altered event itself must be.
        its: The name of the corresponding field in the event that contradicts the altered one.
    """

    kind: str
    field: str
    variant: str
    value: Value
    false: str = ""
    rule: str = ""
    at: str = ""
    its: str = ""

    def where(self, holds: Where) -> "Alteration":
        """Return a copy of this alteration that applies only to the events for which `holds` returns true."""
        value = self.value
        return Alteration(
            self.kind,
            self.field,
            self.variant,
            lambda site: value(site) if holds(site) else NOWHERE,
            self.false,
            self.rule,
            self.at,
            self.its,
        )


# -- where, and what else ----------------------------------------------------------------------------------------------


def is_group_known(site: Site) -> bool:
    """Return whether the node has named the path's replicas before, so that this event could contradict that.

    An event of another node is not enough, because the checker may replay it after this one.
    """
    return any("replicas" in entry.fields and entry.node == site.entry.node for entry in site.before)


def is_applied(site: Site) -> bool:
    return bool(site.fields["outcome"] == "applied")


def is_applied_put(site: Site) -> bool:
    return is_applied(site) and bool(site.fields["operation"] == "put")


def is_read(site: Site) -> bool:
    return bool(site.fields["operation"] == "read")


def found_a_write(site: Site) -> bool:
    """Return whether the head that the node had accepted before this event came from an applied write.

    A read may instead leave a vacant head, which is never shipped to the origin.
    """
    proposals = (entry.fields for entry in site.before if entry.kind in ("Propose", "Claim"))
    return any(each["ballot"] == site.fields["was_accepted"] and each["outcome"] == "applied" for each in proposals)


def after_collect(site: Site) -> bool:
    """Return whether the event's node has already removed this path's tombstone, in an earlier `Collect` event."""
    return _forgotten(site) is not None


def after_collect_of_something(site: Site) -> bool:
    """Return whether the event's node has an earlier `Collect` event for this path with a generation above 0.

    The generation can be 0 because a read of a path that was never written also leaves a register.
    """
    return bool(_forgotten(site))


def _forgotten(site: Site) -> int | None:
    """Return the highest generation in the node's earlier `Collect` events for this path, or None if it has none."""
    collects = [entry for entry in site.before if entry.kind == "Collect" and entry.node == site.entry.node]
    return max((entry.fields["was_generation"] for entry in collects), default=None)


def has_effect(*kinds: str) -> Where:
    return lambda site: any(effect.kind in kinds for effect in site.effects)


def with_fields(**wanted: str) -> Where:
    return lambda site: all(site.fields[name] == value for name, value in wanted.items())


def all_of(*each: Where) -> Where:
    return lambda site: all(holds(site) for holds in each)


def ways(domain: str, name: str) -> dict[str, Value]:
    """Return functions that compute wrong values for the field `name`, keyed by a description such as "one more".

    `domain` is the field's domain in the manifest. A function returns `NOWHERE` for an event to which it cannot apply.
    """

    def where(holds: Callable[[Any], bool], value: Callable[[Any], Any]) -> Value:
        return lambda site: value(site.fields[name]) if holds(site.fields[name]) else NOWHERE

    def any_value(value: Any) -> bool:
        return True

    def is_there(value: Any) -> bool:
        return value is not None

    match MANIFEST.domains[domain].type:
        case "pair":
            return {
                "another ballot": lambda site: next((b for b in site.ballots() if b != site.fields[name]), NOWHERE),
                "a fresh ballot": lambda site: [FRESH_ROUND, site.entry.node],
                "no ballot": where(is_there, lambda old: None),
            }
        case "int":
            return {
                "one more": where(any_value, lambda old: old + 1),
                "one less": where(lambda old: old > 0, lambda old: old - 1),
            }
        case "symbol":
            fresh = FRESH_ETAG if domain == "etag" else FRESH_NAME
            return {
                "another": where(is_there, lambda old: fresh),
                "one where there is none": where(lambda old: old is None, lambda old: fresh),
                "none": where(is_there if domain != "read" else lambda old: False, lambda old: None),
            }
        case "bool":
            return {"the opposite": where(any_value, lambda old: not old)}
        case "node":
            return {"another node": where(any_value, lambda old: next(node for node in NODES if node != old))}
        case "set":
            return {"one node less": where(any_value, lambda old: old[:-1])}
        case "list":
            return {
                "one more": where(any_value, lambda old: [*old, FRESH_VERSION]),
                "one less": where(bool, lambda old: old[:-1]),
                "another": where(bool, lambda old: [*old[:-1], FRESH_VERSION]),
            }
        case _:
            raise AssertionError(f"list each value of {domain} in the table")


# -- the table ---------------------------------------------------------------------------------------------------------


def stated(kind: str, *fields: str) -> list[Alteration]:
    """Return the alterations of fields that earlier events determine, which TLC must refuse by the field's name."""
    domains = MANIFEST.kinds[kind].fields
    return [
        Alteration(kind, name, variant, value, false=f"{kind}_{name}(e) = ")
        for name in fields
        for variant, value in ways(domains[name], name).items()
    ]


def carried(kind: str, *fields: str, at: str = "", its: str = "") -> list[Alteration]:
    """Return the alterations of fields that a message carries, which the checker's rule `carries` must refuse.

    Such a field is in both the sender's and the receiver's event. If `kind` is the sender's event, `at` is the kind of
    the receiver's event. `its` is the field's name in the other event, if that name differs.
    """
    domains = MANIFEST.kinds[kind].fields
    return [
        Alteration(kind, name, variant, value, rule="carries", at=at, its=its or name)
        for name in fields
        for variant, value in ways(domains[name], name).items()
        # every event has a ballot
        if (name, variant) != ("ballot", "no ballot")
    ]


def counted(kind: str) -> list[Alteration]:
    """Return the alterations of the field `counted`, which lists the nodes whose replies an event used.

    The event must have a cause on each of those nodes, so the checker's rule `causes` must refuse any change.
    """
    return [
        Alteration(kind, "counted", "one node less", lambda site: site.fields["counted"][:-1], rule="causes"),
        Alteration(kind, "counted", "nobody", lambda site: [], rule="causes"),
        Alteration(
            kind,
            "counted",
            "another node",
            lambda site: next(([node] for node in NODES if node not in site.fields["counted"]), NOWHERE),
            rule="causes",
        ),
    ]


def group(kind: str) -> list[Alteration]:
    return [each.where(is_group_known) for each in stated(kind, "replicas", "preferred", "write_quorum")]


def found(kind: str) -> list[Alteration]:
    return stated(kind, "was_promised", "was_accepted", "was_generation")


def always(value: Any) -> Value:
    return lambda site: value


def plus(field: str, more: int) -> Value:
    return lambda site: site.fields[field] + more


def instead(kind: str, field: str, value: Any, false: str = "", **where: str) -> Alteration:
    """Return an alteration that sets a field to `value`, in the events whose fields have the values in `where`.

    `false` is the start of the text of the condition that TLC must then find false.
    """
    variant = f"{value} where " + " and ".join(f"{name} is {wanted}" for name, wanted in where.items())
    holds = with_fields(**where)
    return Alteration(kind, field, variant, lambda site: value if holds(site) else NOWHERE, false)


def change(kind: str) -> list[Alteration]:
    """Return the alterations of the fields that describe the client's operation in a `Claim` or `Propose` event."""
    outcome = f"{kind}_outcome(e) = "
    put = {"operation": "put", "outcome": "applied"}
    return [
        # the request, which determines the outcome
        instead(kind, "operation", "delete", **put),
        instead(kind, "operation", "read", f"({kind}_write_id(e) = NoWrite) = ", condition="none", **put),
        instead(kind, "operation", "put", operation="delete", outcome="unchanged"),
        instead(kind, "operation", "put", f"({kind}_write_id(e) = NoWrite) = ", operation="read"),
        instead(kind, "condition", "exists", outcome, condition="absent", **put),
        instead(kind, "condition", "etag_is", outcome, condition="none", **put),
        instead(kind, "condition", "none", outcome, condition="absent", outcome="refused"),
        instead(kind, "condition", "none", f"{kind}_condition_etag(e) = ", condition="etag_is", outcome="refused"),
        instead(kind, "condition", "exists", f"{kind}_condition(e) = ", operation="read"),
        instead(kind, "condition_etag", FRESH_ETAG, outcome, condition="etag_is", **put),
        # unused fields must be empty
        instead(kind, "condition_etag", FRESH_ETAG, f"{kind}_condition_etag(e) = ", condition="none"),
        instead(kind, "condition_etag", FRESH_ETAG, f"{kind}_condition_etag(e) = ", condition="absent"),
        instead(kind, "condition_generation", 7, f"{kind}_condition_generation(e) = ", condition="none"),
        instead(kind, "condition_generation", 7, f"{kind}_condition_generation(e) = ", condition="etag_is"),
        instead(kind, "write_id", FRESH_NAME, f"({kind}_write_id(e) = NoWrite) = ", operation="read"),
        instead(kind, "write_id", None, f"({kind}_write_id(e) = NoWrite) = ", operation="put"),
        instead(kind, "write_id", None, f"({kind}_write_id(e) = NoWrite) = ", operation="delete"),
        # the write id, which shows in the head that is accepted
        Alteration(kind, "write_id", "another", lambda site: FRESH_NAME, "Accept_write_id(e) = ", at="Accept").where(
            all_of(is_applied, has_effect("Accept"))
        ),
        # the outcome
        *(
            instead(kind, "outcome", new, outcome, outcome=old)
            for old in ("applied", "replayed", "refused", "unchanged")
            for new in ("applied", "replayed", "refused", "unchanged")
            if new != old
        ),
        *stated(kind, "generation", "deleted", "versions"),
        instead(kind, "versioned", True, f"{kind}_versioned(e) = ", operation="read"),
        instead(kind, "versioned", True, f"{kind}_versioned(e) = ", operation="delete"),
        instead(kind, "versioned", True, f"{kind}_versions(e) = ", **put),
        instead(kind, "version", FRESH_VERSION, f"{kind}_version(e) = ", operation="read"),
        instead(kind, "version", FRESH_VERSION, f"{kind}_version(e) = ", operation="put"),
        instead(kind, "id_base", FRESH_VERSION, f"{kind}_id_base(e) = ", operation="delete"),
        instead(kind, "imports", True, f"{kind}_imports(e) = ", operation="delete"),
        instead(kind, "version", FRESH_VERSION, outcome, operation="delete", outcome="applied"),
        *(each.where(lambda site: not is_applied_put(site)) for each in stated(kind, "etag")),
        # a put is free to have any etag
        *(each.where(all_of(is_applied_put, has_effect("Accept"))) for each in carried(kind, "etag", at="Accept")),
        *(
            each.where(all_of(has_effect("Accept"), lambda site: site.fields["next"] is not None))
            for each in carried(kind, "next", at="Accept")
            if each.variant != "another ballot"  # a lower one: below
        ),
        Alteration(kind, "next", "its own ballot", lambda site: site.fields["ballot"], "next = None"),
    ]


CLAIMING: Final = "Claiming(b) /\\ Owner(b) = c"


def of_another(site: Site) -> Any:
    """Return the event's ballot with the same round, but with another node as its owner."""
    return [site.fields["ballot"][0], next(node for node in NODES if node != site.fields["ballot"][1])]


def used_before(site: Site) -> Any:
    """Return the ballot of an earlier `Prepare` event of the same node, or `NOWHERE` if there is none.

    Ballots from `Floor` events do not qualify, because they may be unused for this path.
    """
    began = [entry for entry in site.before if entry.kind == "Prepare" and entry.node == site.entry.node]
    return next((entry.fields["ballot"] for entry in began), NOWHERE)


IS_SEEN_BY_ITS_ETAG: Final = "found.present = (found.etag # 0)"
UNCONDITIONAL: Final = "condition = Unchanged(probed[n].found)"
KNOWN: Final = 'by # "learned" => generation = knows[n]'
FIRST: Final = 'by # "learned" => isFinalized = isFirst'

NOTHING_TO_SHIP: Final = "archived[n] = 0 => (generation = 0 \\/ ~isTiered)"

ALTERATIONS: Final[list[Alteration]] = [
    *stated("Restart", "promised", "accepted", "generation", "etag", "deleted", "versions", "archived", "finalized"),
    *group("Prepare"),
    Alteration("Prepare", "ballot", "another node's", of_another, "Owner(b) = c"),
    Alteration("Prepare", "ballot", "a claim's", lambda site: [0, site.entry.node], "~Claiming(b)"),
    Alteration("Prepare", "ballot", "one used before", used_before, "b > used[c]"),
    *(
        Alteration(
            "Prepare",
            "ballot",
            "a fresh one",
            lambda site: [FRESH_ROUND, site.entry.node],
            rule="carries",
            at=kind,
            its="ballot",
        ).where(has_effect(kind))
        for kind in ("Promise",)
    ),
    *found("Promise"),
    *carried("Promise", "ballot"),
    *group("Claim"),
    *found("Claim"),
    *change("Claim"),
    Alteration("Claim", "ballot", "another node's", of_another, CLAIMING),
    Alteration("Claim", "ballot", "no claim's", lambda site: [FRESH_ROUND, site.entry.node], CLAIMING),
    *stated("Propose", "was_generation"),
    *change("Propose"),
    *counted("Propose"),
    *carried("Propose", "ballot"),
    *found("Accept"),
    *carried("Accept", "ballot", "next", "generation", "etag", "deleted", "versions"),
    *stated("Accept", "write_id"),
    *found("Adopt"),
    *carried("Adopt", "read", "ballot", "generation"),
    *stated("Adopt", "etag", "deleted", "versions", "write_id"),
    *found("Collect"),
    *stated("Collect", "was_archived", "was_finalized"),
    Alteration("Collect", "is_tiered", "where nothing was shipped", lambda site: True, NOTHING_TO_SHIP).where(
        lambda site: site.fields["was_archived"] == 0 and found_a_write(site)
    ),
    *carried("Collect", "read"),
    *counted("Collect"),
    Alteration("Floor", "ballot", "below a promise", lambda site: [0, site.entry.node], false="b >= promised[r]").where(
        after_collect
    ),
    Alteration(
        "Floor", "generation", "fewer than there were", lambda site: 0, false="generation >= head[r].generation"
    ).where(after_collect_of_something),
    *found("Refuse"),
    *carried("Refuse", "ballot"),
    Alteration(
        "Refuse",
        "step",
        "the other",
        lambda site: {"accept": "prepare", "prepare": "accept"}[site.fields["step"]],
        rule="carries",
    ),
    *carried("Acknowledge", "ballot", "generation"),
    *counted("Acknowledge"),
    *(
        instead("Acknowledge", "outcome", new, "Acknowledge_outcome(e) = ", outcome=old)
        for old in ("applied", "replayed", "refused", "unchanged")
        for new in ("applied", "replayed", "refused", "unchanged")
        if new != old
    ),
    *found("Report"),
    *(each.where(has_effect("Read")) for each in carried("Report", "read", at="Read")),
    *group("Read"),
    *counted("Read"),
    *carried("Read", "read", "accepted", "generation"),
    *carried("Probe", "accepted"),
    *stated("Probe", "generation", "deleted"),
    Alteration(
        "Probe", "found_present", "the opposite", lambda site: not site.fields["found_present"], IS_SEEN_BY_ITS_ETAG
    ),
    Alteration("Probe", "found_etag", "none", lambda site: None, IS_SEEN_BY_ITS_ETAG),
    Alteration("Probe", "found_etag", "one where there is none", lambda site: FRESH_ETAG, IS_SEEN_BY_ITS_ETAG).where(
        lambda site: not site.fields["found_present"]
    ),
    # an object from outside may have any etag
    *(
        each.where(all_of(lambda site: bool(site.fields["found_present"]), has_effect("Ship")))
        for each in carried("Probe", "found_etag", at="Ship", its="condition_etag")
        if each.variant == "another"
    ),
    *(each.where(lambda site: site.fields["found_generation"] > 1) for each in carried("Probe", "found_generation")),
    Alteration("Probe", "found_generation", "one where it is another writer's", lambda site: 1, rule="causes").where(
        lambda site: site.fields["found_generation"] == 0
    ),
    Alteration("Probe", "found_generation", "none", lambda site: 0, rule="causes"),
    *(
        each.where(lambda site: site.entry.causes[0].kind == "Probe")
        for each in carried("Ship", "generation", "deleted", "found_present", "found_generation")
    ),
    *(
        each.where(lambda site: site.fields["found_present"])
        for each in carried("Ship", "condition_etag", its="found_etag")
    ),
    *stated("Ship", "etag"),
    Alteration("Ship", "is_staged", "the opposite", lambda site: not site.fields["is_staged"], rule="causes"),
    *(instead("Ship", "condition", other, UNCONDITIONAL, condition="etag_is") for other in ("absent", "none")),
    *(instead("Ship", "condition", other, UNCONDITIONAL, condition="absent") for other in ("etag_is", "none")),
    Alteration("Ship", "waited_ms", "too long", lambda site: site.fields["request_lifetime_ms"], "inTime"),
    Alteration("Ship", "request_lifetime_ms", "too short", lambda site: site.fields["waited_ms"], "inTime").where(
        lambda site: bool(site.fields["waited_ms"])
    ),
    *carried("Shipped", "generation"),
    *stated("Confirm", "was_archived", "was_finalized"),
    *(each.where(lambda site: site.fields["by"] != "probe") for each in carried("Confirm", "generation")),
    *(
        Alteration("Confirm", "generation", f"by a probe, {more:+}", plus("generation", more), KNOWN).where(
            with_fields(by="probe")
        )
        for more in (1, -1)
    ),
    *(
        Alteration("Confirm", "by", f"{new} where it is {old}", always(new), rule="carries").where(with_fields(by=old))
        for old in ("ship", "probe", "learned")
        for new in ("ship", "probe", "learned")
        if new != old
    ),
    *(each.where(with_fields(by="learned")) for each in carried("Confirm", "is_finalized")),
    *(
        Alteration(
            "Confirm", "is_finalized", f"the opposite, by {by}", lambda site: not site.fields["is_finalized"], FIRST
        ).where(with_fields(by=by))
        for by in ("ship", "probe")
    ),
    *stated("Finalize", "was_archived", "was_finalized"),
    *(
        Alteration("Finalize", "generation", f"{more:+}", plus("generation", more), "generation = archived[n]")
        for more in (1, -1)
    ),
    Alteration("Finalize", "waited_ms", "too short", lambda site: site.fields["request_lifetime_ms"] - 1, "waited"),
    Alteration("Finalize", "request_lifetime_ms", "too long", lambda site: site.fields["waited_ms"] + 1, "waited"),
    *stated("Invalidate", "was_archived", "was_finalized"),
    *stated("Evict", "was_archived", "was_finalized", "was_generation", "generation"),
    Alteration("Evict", "is_uploading", "an upload needs it", lambda _: True, "~isUploading"),
    Alteration("Evict", "has_returned", "they have", lambda _: True, "hasReturned => finalized[n]").where(
        with_fields(was_finalized=False)
    ),
    *carried("Respond", "generation"),
]
