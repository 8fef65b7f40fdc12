"""The trace events of the register protocol: one struct per kind, named after the actions of Register.tla.

These structs are the only definition of the trace format: `ci/reference/trace.py` generates `spec/trace.schema.json`
and the list in `spec/README.md` from them. The constraints of their fields (`Meta`) are for that schema, and cost
nothing when an event is written.

Pure values; `impl/tracing/tracer.py` adds node, incarnation, seq and time (`Line`). Each event states what the step
found (`was_*`), so the checker notices if that contradicts earlier events. A ballot is None where the register had
none.
"""

from typing import Annotated, ClassVar, Final, Literal

import msgspec
from msgspec import Meta

from impl.base.model import Ballot
from impl.protocol.disk_events import DiskEvent
from impl.protocol.origin_events import OriginEvent
from impl.protocol.site_events import SiteEvent
from impl.protocol.stripe_events import StripeEvent

SCHEMA: Final = 1
"""The version of the format."""

Operation = Literal["put", "mark", "delete", "amend", "read"]
ConditionKind = Literal["none", "absent", "exists", "etag_is", "etag_is_not", "generation_is"]
Outcome = Literal["applied", "replayed", "refused", "unchanged"]
LockMode = Literal["none", "GOVERNANCE", "COMPLIANCE"]

Count = Annotated[int, Meta(ge=0)]
Positive = Annotated[int, Meta(ge=1)]
NodeId = Annotated[str, Meta(min_length=1)]
NodeIds = Annotated[tuple[NodeId, ...], Meta(min_length=1, extra_json_schema={"uniqueItems": True})]
EventId = Annotated[str, Meta(pattern=r"^.+\.[0-9]+\.[0-9]+$", description="node.incarnation.seq")]
VersionIds = Annotated[
    tuple[Count, ...],
    Meta(description="those in the head, oldest first; 0 is the null version"),
]
Slots = Annotated[tuple[Count, ...] | None, Meta(description="whose paths this concerns; null: all slots")]


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """What every line of a trace begins with."""

    node: NodeId
    incarnation: Positive
    seq: Annotated[int, Meta(ge=1, description="1, 2, 3... in each file, without holes")]
    time_ms: Annotated[int, Meta(description="wall clock of the node; for timelines only, never for order")]


class DurableLine(Line, frozen=True, kw_only=True):
    """The same for an event that committed in one transaction with the state that it describes."""

    commit: Annotated[int, Meta(ge=1, description="number of the durable step on its disk")] = 0
    disk: Annotated[int, Meta(ge=2, description="which of the node's disks, if not the first")] = 1


class RequestLine(Line, frozen=True, kw_only=True):
    """The same for one of OF_REQUESTS."""

    request: Annotated[str, Meta(description="the id that the client gave its request, if any")] = ""


class Start(msgspec.Struct, frozen=True, tag_field="event", tag="Start", omit_defaults=True):
    """The first line of a file: the process, its cluster, and the version of the format."""

    schema: Literal[1]
    cluster_id: str
    nodes: NodeIds
    share: Annotated[float | None, Meta(description="of the paths that are traced, if not all")] = None


class Stop(msgspec.Struct, frozen=True, tag_field="event", tag="Stop"):
    """The last line, if the process ended cleanly."""


class Event(msgspec.Struct, frozen=True, tag_field="event", kw_only=True):
    """An event of one path. `cause` names the events whose messages the step received."""

    is_durable: ClassVar[bool] = False
    path: str
    cause: tuple[EventId, ...] = ()


class Restart(Event, frozen=True, tag="Restart", kw_only=True):
    """The register as read from disk when an incarnation after the first uses it for the first time."""

    promised: Ballot | None
    accepted: Ballot | None
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    archived: Count
    finalized: bool


class RestartWithoutDisk(Event, frozen=True, tag="RestartWithoutDisk", kw_only=True):
    """In place of `Restart`, if the register's disk is out of service: the node only coordinates and ships."""


class Prepare(Event, frozen=True, tag="Prepare", kw_only=True):
    """A coordinator begins an attempt at a fresh ballot."""

    ballot: Ballot
    replicas: NodeIds
    preferred: NodeId
    write_quorum: Positive


class Found(Event, frozen=True, kw_only=True):
    """What an acceptor found before its step; common to all acceptor events."""

    was_promised: Ballot | None
    was_accepted: Ballot | None
    was_generation: Count


class Promise(Found, frozen=True, tag="Promise", kw_only=True):
    """A replica promises to accept nothing below this ballot."""

    is_durable = True
    ballot: Ballot


class Accept(Found, frozen=True, tag="Accept", kw_only=True):
    """A replica accepts a head, and promises `next` with it."""

    is_durable = True
    ballot: Ballot
    next: Ballot | None
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Adopt(Found, frozen=True, tag="Adopt", kw_only=True):
    """A replica that missed a head takes it over, as another replica reported it to `read`, at `ballot`."""

    is_durable = True
    read: str
    ballot: Ballot
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Collect(Found, frozen=True, tag="Collect", kw_only=True):
    """A replica forgets a deletion, as all replicas (`counted`) have reported their states to `read`.

    It also forgets what it had recorded about the origin. `is_tiered`: the deletion has an origin.
    """

    is_durable = True
    read: str
    counted: NodeIds
    was_archived: Count
    was_finalized: bool
    is_tiered: bool


class Floor(Event, frozen=True, tag="Floor", kw_only=True):
    """The replica has no row for this path, so the floor of its slot applies: the promises of forgotten paths."""

    ballot: Ballot
    generation: Count


class OfAllPaths(msgspec.Struct, frozen=True, tag_field="event", kw_only=True):
    """An event that concerns all paths in these slots."""

    is_durable: ClassVar[bool] = False
    cause: tuple[EventId, ...] = ()
    slots: Slots
    total_slots: Count


class Lose(OfAllPaths, frozen=True, tag="Lose", kw_only=True):
    """This node begins a new disk generation on an empty disk."""


class FenceDisk(OfAllPaths, frozen=True, tag="FenceDisk", kw_only=True):
    """Another node, `of`, lost its disk, and this one discards the replies it had received from it."""

    of: NodeId


class Gather(OfAllPaths, frozen=True, tag="Gather", kw_only=True):
    """All others (`counted`) have discarded this node's earlier replies, and it asks them for what they have."""

    read: str
    counted: NodeIds


class Notify(OfAllPaths, frozen=True, tag="Notify", kw_only=True):
    """This node begins to report what it has to a node that gathers."""

    read: str


class Back(OfAllPaths, frozen=True, tag="Back", kw_only=True):
    """This node votes again: the nodes in `counted` have reported nothing for any path that it has not rejoined."""

    is_durable = True
    read: str
    counted: NodeIds


class Enter(OfAllPaths, frozen=True, tag="Enter", kw_only=True):
    """This node enters an epoch of the membership, or starts in it, and discards the replies that it has.

    The slots are moving from `source` to `target` since the epoch `move`; if that is 0, the two are the same. `first`
    is the preferred replica. `serving` are the nodes that may coordinate, as the `founders` might in epoch 0.
    """

    epoch: Positive
    move: Count
    founders: NodeIds
    serving: NodeIds
    first: NodeId
    source: NodeIds
    source_quorum: Positive
    target: NodeIds
    target_quorum: Positive


class Receive(OfAllPaths, frozen=True, tag="Receive", kw_only=True):
    """This node has copied the slots that are moving to it."""

    move: Positive


class Copy(Found, frozen=True, tag="Copy", kw_only=True):
    """A receiver takes over the head that a quorum of the source (`counted`) reported to `read`, and their promises."""

    is_durable = True
    move: Positive
    read: str
    counted: NodeIds
    ballot: Ballot
    promised: Ballot
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Drop(Event, frozen=True, tag="Drop", kw_only=True):
    """A node deletes its register of a path whose slot it does not hold."""

    is_durable = True


class Rejoin(Event, frozen=True, tag="Rejoin", kw_only=True):
    """A replica that lost its disk, or this register, takes over a head from others, which have promised it `ballot`.

    If `accepted` is that ballot, it also proposes the head again.
    """

    is_durable = True
    ballot: Ballot
    counted: NodeIds
    accepted: Ballot | None
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Refuse(Found, frozen=True, tag="Refuse", kw_only=True):
    """A replica refuses to promise or to accept, because of what it has promised."""

    step: Literal["prepare", "accept"]
    ballot: Ballot


class Report(Found, frozen=True, tag="Report", kw_only=True):
    """A replica reports to `read` what it has accepted."""

    read: str


class Change(Event, frozen=True, kw_only=True):
    """How a proposal changes the head it found; common to Propose and Claim."""

    ballot: Ballot
    next: Ballot | None
    operation: Operation
    condition: ConditionKind
    condition_etag: str | None
    condition_generation: Count
    write_id: str | None
    versioned: bool
    version: Count
    id_base: Annotated[int, Meta(ge=0, description="what a versioned write adds to its generation to get its id")]
    imports: Annotated[bool, Meta(description="it takes `versions` from the origin, which may have older ones")]
    size_bytes: Annotated[int, Meta(ge=0, description="of the body that a put was sent with")]
    etag: str | None
    deleted: bool
    versions: VersionIds
    generation: Count
    outcome: Outcome
    was_generation: Count


class Propose(Change, frozen=True, tag="Propose", kw_only=True):
    """A coordinator proposes a head at its ballot, from the replies of those in `counted`."""

    counted: NodeIds


class Claim(Change, frozen=True, tag="Claim", kw_only=True):
    """The preferred replica's first proposal, which it accepts in the same step."""

    is_durable = True
    replicas: NodeIds
    preferred: NodeId
    write_quorum: Positive
    was_promised: Ballot | None
    was_accepted: Ballot | None


class Acknowledge(Event, frozen=True, tag="Acknowledge", kw_only=True):
    """A coordinator answers its client: a write quorum (`counted`) has accepted the head."""

    ballot: Ballot
    counted: NodeIds
    generation: Count
    outcome: Outcome


class Read(Event, frozen=True, tag="Read", kw_only=True):
    """A coordinator answers a read: a read quorum (`counted`) has reported the same head."""

    read: str
    replicas: NodeIds
    preferred: NodeId
    write_quorum: Positive
    counted: NodeIds
    accepted: Ballot | None
    generation: Count


class Grant(Event, frozen=True, tag="Grant", kw_only=True):
    """A replica grants a read lease with its report: it takes no other head before it has recalled that."""

    holder: NodeId


class Recall(Event, frozen=True, tag="Recall", kw_only=True):
    """A replica has ended its grants: the nodes in `released` have given up their read leases.

    Its grants to other nodes are at least `waited_ms` old.
    """

    released: tuple[NodeId, ...]
    waited_ms: Count


class Probe(Event, frozen=True, tag="Probe", kw_only=True):
    """A node that knows the head, chosen at `accepted`, checks what the origin holds.

    `found_generation` is 0 for an object that this cluster is not known to have written.
    """

    accepted: Ballot
    generation: Count
    deleted: bool
    found_present: bool
    found_generation: Count
    found_etag: str | None


class Admit(Event, frozen=True, tag="Admit", kw_only=True):
    """The origin's object with this etag is about to be recorded in the register, so that shipments may replace it."""

    etag: str


class Stage(Event, frozen=True, tag="Stage", kw_only=True):
    """The node begins a multipart upload whose label names this generation. Only a Ship makes it an object."""

    generation: Count


class Ship(Event, frozen=True, tag="Ship", kw_only=True):
    """The node sends the head to the origin, to replace what it found there: a put, or a delete for a deleted head.

    `condition` is what the origin must check: that the object has `condition_etag`, or that there is none. `waited_ms`
    is how long ago the node began to read the head; after `request_lifetime_ms`, no request may be alive. If it
    `is_staged`, it completes the upload of the Stage among its causes.
    """

    generation: Count
    deleted: bool
    etag: str | None
    found_present: bool
    found_generation: Count
    condition: Literal["etag_is", "absent", "none"]
    condition_etag: str | None
    waited_ms: Count
    request_lifetime_ms: Count
    is_staged: bool


class Shipped(Event, frozen=True, tag="Shipped", kw_only=True):
    """The origin has confirmed the shipment."""

    generation: Count


class Kept(Event, frozen=True, kw_only=True):
    """What a replica had recorded about the origin; common to all events that change or use that record."""

    was_archived: Count
    was_finalized: bool


class Confirm(Kept, frozen=True, tag="Confirm", kw_only=True):
    """A replica records what the origin holds: from the origin's response, a probe, or another replica's report."""

    is_durable = True
    generation: Count
    by: Literal["ship", "probe", "learned"]
    is_finalized: bool


class Finalize(Kept, frozen=True, tag="Finalize", kw_only=True):
    """No request of an older generation is alive any more, and the origin still holds this one.

    `waited_ms` is how long this had been recorded when the origin was checked; it must be at least
    `request_lifetime_ms`.
    """

    is_durable = True
    generation: Count
    waited_ms: Count
    request_lifetime_ms: Count


class Invalidate(Kept, frozen=True, tag="Invalidate", kw_only=True):
    """The origin does not hold what was recorded: it has to be shipped again."""

    is_durable = True


class Evict(Kept, frozen=True, tag="Evict", kw_only=True):
    """This replica deletes the parts of the current version, or proposes to evict its inline body or its register.

    `is_uploading`: does an unfinished upload refer to one of them? `has_returned`: may the origin have had these bytes
    before, with others in between?
    """

    generation: Count
    is_uploading: bool
    has_returned: bool
    was_generation: Count


class Respond(Event, frozen=True, tag="Respond", kw_only=True):
    """The client of a write-through gets its response: the origin holds its generation, or a newer one."""

    generation: Count


class Guard(Event, frozen=True, tag="Guard", kw_only=True):
    """A change was checked against the lock of a version. `spec/retention/manifest.toml` replays these.

    It `removes` the version, or else asks for the retention in `mode` and `until_ms`. `quorum_time_ms` is the time that
    most clocks had reached.
    """

    version: Count
    removes: bool
    mode: LockMode
    until_ms: Count
    quorum_time_ms: Count
    bypass: bool
    is_allowed: bool
    was_mode: LockMode
    was_until_ms: Count
    was_held: bool


class AsOf(msgspec.Struct, frozen=True, array_like=True):
    """The last `commit` of a disk's events that something includes; 0 if there was none."""

    disk: Positive
    commit: Count


class Scan(msgspec.Struct, frozen=True, tag_field="event", tag="Scan", kw_only=True):
    """A replica's response to a list: its paths that start with `prefix` and follow `after`, up to `until` if not all.

    `digest` is the XOR of a hash of each of the `count` paths with the ballot accepted there. Tombstones do not count,
    and delete markers only `with_markers`. `as_of` says up to which event of each disk the response goes.
    """

    is_durable: ClassVar[bool] = False
    cause: tuple[EventId, ...] = ()
    prefix: str
    after: str | None
    until: str | None
    with_markers: bool
    as_of: tuple[AsOf, ...]
    count: Count
    digest: Count


class Item(msgspec.Struct, frozen=True, array_like=True):
    """A path in a list, with its head."""

    path: str
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds


class List(msgspec.Struct, frozen=True, tag_field="event", tag="List", kw_only=True):
    """A page of a list, as answered: paths that start with `prefix` and follow `after`, up to `next_after` if not all.

    Its causes are the replicas' answers (Scan) that it was merged from.
    Items have only their current version unless the list includes older ones.
    """

    is_durable: ClassVar[bool] = False
    cause: tuple[EventId, ...] = ()
    prefix: str
    after: str | None
    next_after: str | None
    items: tuple[Item, ...]


OF_REQUESTS: Final = (Propose, Acknowledge, Read, List, Respond)
"""The events that answers to clients rest on."""

TraceEvent = (
    Restart
    | RestartWithoutDisk
    | Prepare
    | Promise
    | Propose
    | Claim
    | Accept
    | Refuse
    | Acknowledge
    | Report
    | Read
    | Grant
    | Recall
    | Adopt
    | Collect
    | Floor
    | Lose
    | FenceDisk
    | Gather
    | Notify
    | Rejoin
    | Back
    | Enter
    | Receive
    | Copy
    | Drop
    | Probe
    | Admit
    | Stage
    | Ship
    | Shipped
    | Confirm
    | Finalize
    | Invalidate
    | Evict
    | Respond
    | Guard
    | Scan
    | List
    | DiskEvent
    | StripeEvent
    | OriginEvent
    | SiteEvent
)
"""Every kind of event, for one path, several, or all; in the order of `spec/README.md`."""
