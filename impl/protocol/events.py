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
from msgspec import UNSET, Meta, UnsetType

from impl.base.model import Ballot
from impl.protocol.disk_events import DiskEvent
from impl.protocol.origin_events import OriginEvent
from impl.protocol.site_events import SiteEvent
from impl.protocol.stripe_events import StripeEvent

SCHEMA: Final = 3
"""The format number of traces, and of the other files in a trace directory. Raise it whenever an event changes."""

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
    """The fields with which every line of a trace begins."""

    node: NodeId
    incarnation: Positive
    seq: Annotated[int, Meta(ge=1, description="1, 2, 3... in each file, without holes")]
    time_ms: Annotated[int, Meta(description="wall clock of the node; for timelines only, never for order")]


class DurableLine(Line, frozen=True, kw_only=True):
    """The leading fields of a trace line whose event was committed together with the state that it describes."""

    commit: Annotated[int, Meta(ge=1, description="number of the durable step on its disk")] = 0
    disk: Annotated[int, Meta(ge=2, description="which of the node's disks, if not the first")] = 1


class RequestLine(Line, frozen=True, kw_only=True):
    """The leading fields of a trace line whose event supports a response to a client (`OF_REQUESTS`)."""

    request: Annotated[str, Meta(description="the id that the client gave its request, if any")] = ""


class Start(msgspec.Struct, frozen=True, tag_field="event", tag="Start", omit_defaults=True):
    """The first line of a trace file, which identifies the process, its cluster and the version of the format."""

    schema: Literal[3]
    cluster_id: str
    nodes: NodeIds
    share: Annotated[float | None, Meta(description="of the paths that are traced, if not all")] = None
    cluster_version: Annotated[int, Meta(ge=1, description="the cluster version in which the node starts")] = 1


class Stop(msgspec.Struct, frozen=True, tag_field="event", tag="Stop"):
    """The last line of a trace file, written only if the process ended cleanly."""


class Event(msgspec.Struct, frozen=True, tag_field="event", kw_only=True):
    """The base of trace events about one path. `cause` names the events whose messages the step received."""

    is_durable: ClassVar[bool] = False
    path: str
    cause: tuple[EventId, ...] = ()


class Restart(Event, frozen=True, tag="Restart", kw_only=True):
    """A restarted node uses a register for the first time, and records the state that it found on disk."""

    promised: Ballot | None
    accepted: Ballot | None
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    archived: Count
    finalized: bool


class RestartWithoutDisk(Event, frozen=True, tag="RestartWithoutDisk", kw_only=True):
    """A restarted node uses a path for the first time, but the disk with the path's register is out of service.

    This event takes the place of `Restart`. The node can only coordinate operations on the path and ship it.
    """


class Prepare(Event, frozen=True, tag="Prepare", kw_only=True):
    """A coordinator begins an attempt by asking the replicas to promise a new ballot."""

    ballot: Ballot
    replicas: NodeIds
    preferred: NodeId
    write_quorum: Positive


class Found(Event, frozen=True, kw_only=True):
    """The base of acceptor events, with the state that the register had before the step."""

    was_promised: Ballot | None
    was_accepted: Ballot | None
    was_generation: Count


class Promise(Found, frozen=True, tag="Promise", kw_only=True):
    """A replica promises to accept nothing below this ballot."""

    is_durable = True
    ballot: Ballot


class Accept(Found, frozen=True, tag="Accept", kw_only=True):
    """A replica accepts a head at `ballot`, and also promises the coordinator's `next` ballot, if there is one."""

    is_durable = True
    ballot: Ballot
    next: Ballot | None
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Adopt(Found, frozen=True, tag="Adopt", kw_only=True):
    """A replica copies a head that it had missed from another replica, which had accepted the head at `ballot`.

    `read` identifies the read to which the other replica reported the head.
    """

    is_durable = True
    read: str
    ballot: Ballot
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds
    write_id: str | None


class Collect(Found, frozen=True, tag="Collect", kw_only=True):
    """A replica deletes a tombstone, after all replicas (`counted`) have reported that they hold nothing older.

    `read` identifies the read that gathered the reports. The replica also forgets what it had recorded about the
    origin. `is_tiered` is true if the path has an origin.
    """

    is_durable = True
    read: str
    counted: NodeIds
    was_archived: Count
    was_finalized: bool
    is_tiered: bool


class Floor(Event, frozen=True, tag="Floor", kw_only=True):
    """A replica has no row for a path, and uses the slot's floor: its highest collected promise and generation."""

    ballot: Ballot
    generation: Count


class OfAllPaths(msgspec.Struct, frozen=True, tag_field="event", kw_only=True):
    """The base of trace events that concern all paths in some slots."""

    is_durable: ClassVar[bool] = False
    cause: tuple[EventId, ...] = ()
    slots: Slots
    total_slots: Count


class Lose(OfAllPaths, frozen=True, tag="Lose", kw_only=True):
    """A node has lost its data for these slots, and begins a new disk generation on an empty disk."""


class FenceDisk(OfAllPaths, frozen=True, tag="FenceDisk", kw_only=True):
    """A node learns that the node `of` has lost its disk, and discards the replies received from that node."""

    of: NodeId


class Gather(OfAllPaths, frozen=True, tag="Gather", kw_only=True):
    """A node that has lost its disk begins to ask the other nodes for their registers.

    All of those nodes (`counted`) have discarded its earlier replies.
    """

    read: str
    counted: NodeIds


class Notify(OfAllPaths, frozen=True, tag="Notify", kw_only=True):
    """A node begins to report its registers to a node that is recovering from a lost disk (see `Gather`)."""

    read: str


class Back(OfAllPaths, frozen=True, tag="Back", kw_only=True):
    """A node has caught up after losing its disk, and votes on these slots again.

    The node has rejoined every path for which the nodes in `counted` reported anything.
    """

    is_durable = True
    read: str
    counted: NodeIds


class Enter(OfAllPaths, frozen=True, tag="Enter", kw_only=True):
    """A node enters an epoch of the membership, or starts in that epoch, and discards the replies that it holds.

    The slots have been moving from the replicas `source` to the replicas `target` since the epoch `move`. If `move` is
    0, the two sets are equal. `first` is the preferred replica. `serving` lists the nodes that may coordinate now, and
    `founders` those that could in epoch 0.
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


class FenceMove(OfAllPaths, frozen=True, tag="FenceMove", kw_only=True):
    """A node reports its floors to a node that receives these slots. `epoch` is the latest epoch on its disk."""

    epoch: Count


class CountFences(OfAllPaths, frozen=True, tag="CountFences", kw_only=True):
    """A node that receives these slots has heard that enough old replicas (`counted`) have durably entered the move."""

    move: Positive
    counted: NodeIds


class Receive(OfAllPaths, frozen=True, tag="Receive", kw_only=True):
    """A node has finished copying the slots that are moving to it. `move` is the epoch in which the move began."""

    move: Positive


class Copy(Found, frozen=True, tag="Copy", kw_only=True):
    """A node copies a head of a slot that is moving to it, together with the promises of the old replicas.

    A quorum of the old replicas (`counted`) has reported the head to the read with the id `read`.
    """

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
    """A replica that has lost its disk or one register restores a head from other replicas (`counted`).

    Those replicas have promised it `ballot`. If `accepted` equals that ballot, the replica also proposes the head
    again.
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
    """A replica refuses a prepare or an accept request, because the ballot is too low for its earlier promise."""

    step: Literal["prepare", "accept"]
    ballot: Ballot


class Report(Found, frozen=True, tag="Report", kw_only=True):
    """A replica reports its promised and accepted ballots to the read with the id `read`.

    In a read for `Collect`, the collector's own report is the cause of the others.
    """

    read: str


class Change(Event, frozen=True, kw_only=True):
    """The base of Propose and Claim, with the proposed operation, its precondition and the resulting head."""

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
    """A coordinator proposes a head at its ballot, based on the promises of the replicas in `counted`."""

    counted: NodeIds


class Claim(Change, frozen=True, tag="Claim", kw_only=True):
    """The preferred replica makes a path's first proposal without a prepare, and accepts it in the same step."""

    is_durable = True
    replicas: NodeIds
    preferred: NodeId
    write_quorum: Positive
    was_promised: Ballot | None
    was_accepted: Ballot | None
    is_unsent: Annotated[bool, Meta(description="only the next start traced it, so nobody was asked")] | UnsetType = (
        UNSET
    )


class PromiseNext(Event, frozen=True, tag="PromiseNext", kw_only=True):
    """A replica has promised the `next` ballot of its own claim, which it never sent.

    This event directly follows a `Claim` whose `is_unsent` is true. If the claim's sync failed, the node may have used
    higher ballots before the claim turned up on its disk. The claim and its promise are then two steps of the spec.
    """

    ballot: Ballot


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
    """A replica grants a read lease to the node `holder`, and will accept no other head until it recalls the lease."""

    holder: NodeId


class Recall(Event, frozen=True, tag="Recall", kw_only=True):
    """A replica has ended the read leases that it granted for a path.

    The nodes in `released` have given up their leases. The leases of all other nodes are at least `waited_ms` old.
    """

    released: tuple[NodeId, ...]
    waited_ms: Count


class Probe(Event, frozen=True, tag="Probe", kw_only=True):
    """A node checks which object the origin holds for a path whose head was chosen at the ballot `accepted`.

    `found_generation` is 0 for an object that this cluster is not known to have written. If `is_kept` is true, the
    probe is for a head that the chosen one keeps, and `generation` and `kept_etag` are those of the kept head.
    """

    accepted: Ballot
    generation: Count
    deleted: bool
    found_present: bool
    found_generation: Count
    found_etag: str | None
    is_kept: bool = False
    kept_etag: str | None = None


class Admit(Event, frozen=True, tag="Admit", kw_only=True):
    """A node is about to record in the register that shipments may replace the origin's object with this ETag."""

    etag: str


class Stage(Event, frozen=True, tag="Stage", kw_only=True):
    """A node begins a multipart upload of this generation to the origin. Only a later `Ship` completes the upload."""

    generation: Count


class Ship(Event, frozen=True, tag="Ship", kw_only=True):
    """A node sends a head to the origin as a put, or as a delete, to replace the object that it found there.

    `condition` is the precondition that the origin must check: that the object has `condition_etag`, or that there is
    no object. `waited_ms` is the time since the node began to read the head, and no request may remain in flight beyond
    `request_lifetime_ms`. If `is_staged` is true, the request completes the multipart upload of the `Stage` among its
    causes.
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
    """The origin has confirmed the put or the delete that shipped this generation."""

    generation: Count


class Kept(Event, frozen=True, kw_only=True):
    """The base of events that use or change a replica's record of the origin, with that record's previous value."""

    was_archived: Count
    was_finalized: bool


class Confirm(Kept, frozen=True, tag="Confirm", kw_only=True):
    """A replica records that the origin holds this generation.

    `by` gives the evidence: the response to a shipment, a probe, or another replica's report.
    """

    is_durable = True
    generation: Count
    by: Literal["ship", "probe", "learned"]
    is_finalized: bool


class Finalize(Kept, frozen=True, tag="Finalize", kw_only=True):
    """A replica records that the origin still holds this generation, and that no older request can still arrive.

    `waited_ms` is the time from recording the shipment to checking the origin again. It must be at least
    `request_lifetime_ms`.
    """

    is_durable = True
    generation: Count
    waited_ms: Count
    request_lifetime_ms: Count


class Invalidate(Kept, frozen=True, tag="Invalidate", kw_only=True):
    """A replica finds that the origin lacks the generation recorded as shipped, so the head must be shipped again."""

    is_durable = True


class Evict(Kept, frozen=True, tag="Evict", kw_only=True):
    """A replica deletes its parts of the current version, or proposes to evict the inline body or the register.

    `is_uploading` is true if an unfinished upload refers to one of the parts. `has_returned` is true if the origin may
    have held the same bytes before, with other content in between.
    """

    generation: Count
    is_uploading: bool
    has_returned: bool
    was_generation: Count


class Respond(Event, frozen=True, tag="Respond", kw_only=True):
    """A node responds to a write-through request, because the origin holds the write's generation or a newer one."""

    generation: Count


class Guard(Event, frozen=True, tag="Guard", kw_only=True):
    """A node has checked a change against the object lock of a version.

    If `removes` is true, the change would remove the version. Otherwise it requests the retention in `mode` and
    `until_ms`. `quorum_time_ms` is the time that a majority of clocks had reached. `spec/retention/manifest.toml`
    replays these events.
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
    """The number of the last durable event on one disk that a scan reflects. `commit` is 0 if there was none."""

    disk: Positive
    commit: Count


class Scan(msgspec.Struct, frozen=True, tag_field="event", tag="Scan", kw_only=True):
    """A replica responds to a listing with its paths that start with `prefix` and follow `after`.

    `until` is the last path covered, or null if the response is complete. `digest` is the XOR of a hash of each of the
    `count` paths with its accepted ballot. Tombstones are not counted, and delete markers only if `with_markers` is
    true. `as_of` gives the last event of each disk that the response reflects.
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
    """An entry in a `List` event: a path and a description of its head."""

    path: str
    generation: Count
    etag: str | None
    deleted: bool
    versions: VersionIds


class List(msgspec.Struct, frozen=True, tag_field="event", tag="List", kw_only=True):
    """A coordinator returns one page of a listing of the paths that start with `prefix` and follow `after`.

    `next_after` is the end of the page, or null on the last page. The causes are the replicas' responses (`Scan`) from
    which the page was merged. Items have only their current version, unless the listing includes older versions.
    An item of generation 0 has no register, and comes from the origin or its index.
    """

    is_durable: ClassVar[bool] = False
    cause: tuple[EventId, ...] = ()
    prefix: str
    after: str | None
    next_after: str | None
    items: tuple[Item, ...]


OF_REQUESTS: Final = (Propose, Acknowledge, Read, List, Respond)
"""The kinds of events on which responses to clients are based. Their lines can carry the client's request id."""

TraceEvent = (
    Restart
    | RestartWithoutDisk
    | Prepare
    | Promise
    | Propose
    | Claim
    | PromiseNext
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
    | FenceMove
    | CountFences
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
"""The union of the kinds of trace events, in the order in which `spec/README.md` lists them."""
