"""The calls between the caches of nodes, and their transport. A call to the node itself is a plain function call."""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Generic, Literal, TypeVar, cast

import msgspec

from impl.base import errors
from impl.base.errors import AmberioError, OriginError, OriginReply, OriginUnavailable
from impl.base.model import Rank
from impl.base.request_scope import ClientWatch
from impl.base.s3_errors import Pairs
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.origin.client.link import Traffic
from impl.origin.disk.file import Extent, Usage
from impl.origin.progress import Flow
from impl.protocol.cache import Description, Entry, Freshness, Note, Observation, PageQuery, ranked
from impl.protocol.key_ranges import KeyRange

STRAGGLER_S: Final = 0.5
"""The time for which a caller waits for a node that it can do without."""
BRIEF_S: Final = 3.0
LONG_S: Final = 600.0
"""The timeout of calls that wait for an origin, perhaps on a slow link. A node that is down is noticed sooner."""
SEARCHED_NODES_MAX: Final = 3

T = TypeVar("T")


class Key(msgspec.Struct, frozen=True, array_like=True):
    """The name of an object in the cache: the cluster's bucket, the `Origin.id` of its origin, and the key."""

    bucket: str
    origin_id: str
    key: str


class Body(Key, frozen=True):
    """The name of one version of an object's bytes in the page cache: its key, the origin's ETag, and its size.

    `path` is the path in the cluster if the origin is exclusive, and otherwise "". If `is_labelled` is true, `etag` is
    instead an identifier from the metadata that the cluster shipped: `labels.body_id` for an object, or
    `records.name_of` for a version.

    A label changes with the object's tags. If the cluster knows the digests of a body's parts, `digest` combines them,
    and takes the place of `etag` in the names of the pages, which therefore outlast such a change.
    """

    etag: str
    size_bytes: int
    path: str = ""
    is_labelled: bool = False
    digest: str = ""

    @property
    def version(self) -> str:
        """The identifier under which this body's pages are cached. Other bodies of the key have other ones."""
        return self.digest or self.etag


class Wanted(msgspec.Struct, frozen=True, array_like=True):
    """The range of bytes that a reader wants of an object whose size it does not know yet.

    As in a slice, a negative `start` counts from the end, and a `stop` of None means the end. If `is_one_block` is
    true, a list has shown that the object fits into a block. It is then fetched without a range, for its checksum.
    """

    start: int = 0
    stop: int | None = None
    is_one_block: bool = False


class MaxAges(msgspec.Struct, frozen=True, array_like=True):
    """The ages up to which a reader uses the index: normally, and while the origin is unavailable."""

    ttl_s: float
    outage_s: float


CacheStatus = Literal["hit", "miss", "stale"]
"""The source of a response: the index within the TTL, the origin, or the index after the TTL."""
Urgency = Literal["client", "background", "guess"]
"""Who needs some bytes: a waiting client, a job or a client that will read them later, or perhaps nobody."""


class Found(msgspec.Struct, frozen=True, array_like=True):
    """The result of looking up a key of an origin.

    Attributes:
        description: The object's ETag, size and headers. The ETag is None if the key has no object.
        body: The whole body of a small object if it is readily available, and otherwise None.
        age_s: The age of the entry that was used.
        is_only_listed: Whether only lists have shown this state. Reads accept that only in an outage.
    """

    description: Description
    body: bytes | None = None
    age_s: float = 0.0
    status: CacheStatus = "hit"
    is_only_listed: bool = False


class Published(msgspec.Struct, frozen=True, array_like=True):
    """A replica's response to `Publish`.

    Attributes:
        is_stored: False if the replica's disk has failed, so that a restart may bring back outdated entries.
        lacking: The first keys whose observed state was not installed, because another response may be newer, and
            the folders in which only absences were known, and which now have unknown objects.
        is_overtaken: True if any part of the observation was not installed, because another response may be newer.
    """

    is_stored: bool
    lacking: list[KeyRange]
    is_overtaken: bool = False


class PagesRead(msgspec.Struct, frozen=True, array_like=True):
    """The response to `ReadPages`. `is_hit` is true if the call did not have to wait for the origin."""

    content: bytes
    is_hit: bool
    is_pending: bool = False
    """Whether there is no content because the pages have not arrived yet. The caller then repeats its call."""


class OriginLag(msgspec.Struct, frozen=True):
    """The changes on one node that an exclusive origin does not have yet.

    `pending` is their number, `pending_bytes` is their size, and `oldest_s` is the age of the oldest. They exclude
    conflicts and objects that the origin refuses. `quarantined` maps the first few such paths to the reasons.
    """

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: dict[str, str]
    fenced: str | None = None
    """The reason why the origin's fence forbids this site to write, or None."""
    dirty_bytes: dict[str, int] = {}
    """The bytes that cannot be evicted yet, by the reason: `unshipped`, `quarantined` or `unfinalized`."""
    throttled: str | None = None
    """The reason why writes are refused, or None.

    The origin's share of the cache is full, or its fence is unreadable.
    """
    is_fence_unchecked: bool = False
    """Whether the node has been unable to read the origin's fence since its start."""
    held_back: dict[str, int] = {}
    """The number of the node's changes that wait for a quarantined object, by the path of that object."""


class NodeReport(msgspec.Struct, frozen=True):
    """A node's report on its cache for one bucket.

    `traffic`, `usage` and `lag` concern that bucket. `used_bytes`, `limit_bytes` and `disk_trouble` concern the node's
    whole cache, which all buckets share.
    """

    traffic: Traffic
    usage: Usage
    used_bytes: int
    limit_bytes: int
    disk_trouble: str | None
    lag: OriginLag | None = None
    queue_trouble: str | None = None
    """The reason why the node's last poll of the bucket's event queue failed, or None."""
    flow: Flow = Flow()


class BarrierState(msgspec.Struct, frozen=True):
    """A node's response to a `Barrier`.

    Attributes:
        stamp: A stamp above those of all writes that the node has accepted.
        oldest: A stamp below which none of the writes in question is queued, or None if there are none.
        path: The object that has that stamp, or "". In a drain, a quarantined object that it needs takes precedence.
        is_quarantined: Whether that object is quarantined.
        unknown_slots: The node's slots about which the response says nothing.
        shipped: The number of the node's shipments since its start.
    """

    stamp: int
    oldest: int | None = None
    path: str = ""
    is_quarantined: bool = False
    unknown_slots: list[int] = []
    shipped: int = 0

    @property
    def bound(self) -> float:
        """The highest barrier that the node has passed."""
        return math.inf if self.oldest is None else self.oldest


class NodeBacklog(msgspec.Struct, frozen=True):
    """The first of a node's paths that are queued for origins, and of those that are quarantined.

    Each mapping gives the time of a path's oldest unshipped write in milliseconds since 1970, or 0 if it is unknown.
    `more_waiting` and `more_quarantined` count the paths that are not listed.
    """

    waiting: dict[str, int]
    quarantined: dict[str, int]
    more_waiting: int
    more_quarantined: int


class PinReport(msgspec.Struct, frozen=True):
    """A node's response to `PollPin`.

    Attributes:
        poll: The unique id of this poll.
        process: With `position`, the point in the node's log of changes from which the next poll continues.
        changed: The origin's pinned keys that have changed since the last poll, or None if any may have.
        free_bytes: The size of further blocks that the pin may hold.
        available_bytes: The space that a new pin of this prefix could reserve.
        limit_bytes: The size of the node's cache.
        is_full: Whether the pin has no space even for further entries of the index.
    """

    poll: str
    process: str
    position: int
    changed: list[KeyRange] | None
    free_bytes: int
    available_bytes: int
    limit_bytes: int
    is_full: bool


class Holdings(msgspec.Struct, frozen=True):
    """A node's response to `Inspect`, which is complete for the keys before `stop`.

    `age_s` is the age of the oldest entry. `unheld` has the pinned keys whose entries may be evicted for lack of space.
    For a pin, `extents` includes the bytes that running fetches have received.
    """

    stop: str
    entries: list[Entry] = []
    extents: list[Extent] = []
    age_s: float = 0.0
    unheld: list[str] = []


class Readiness(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a pin as its maintainer reports it. `PinStatus` in impl/api/admin/origins.py explains the fields."""

    is_ready: bool = False
    is_fetching: bool = False
    objects: int = 0
    size_bytes: int = 0
    missing_objects: int = 0
    missing_bytes: int = 0
    unfetched_bytes: int = 0
    reasons: list[str] = []
    compared_ms: int | None = None


class _Call(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The base of all calls between caches. A call's field `request`, if it has one, is its id in traces."""


class Lookup(_Call, frozen=True):
    """A call that makes the node with a key's first block describe the object after a miss. The response is `Found`.

    Attributes:
        ages: The ages up to which an entry of the index may be used.
        wanted: The bytes that the reader will want, so that a miss can fetch them too, or None.
        needs_checksum: Whether an entry that may lack the object's checksum counts as a miss.
        is_background: Whether the wanted bytes yield to the transfers of clients.
    """

    key: Key
    ages: MaxAges
    wanted: Wanted | None
    needs_checksum: bool
    is_background: bool = False


class Refresh(_Call, frozen=True):
    """A call that makes the node with a key's first block ask the origin about the key in the background.

    Reads of the key wait for that request. The call itself waits only if `is_awaited` is true. `wanted` is as in
    `Lookup`.
    """

    key: Key
    wanted: Wanted | None
    is_awaited: bool


class ReadEntry(_Call, frozen=True):
    """A call for the state of a key in a replica of the index. The response is `Found`, or None if it is unknown."""

    key: Key
    term: int
    freshness: Freshness
    with_body: bool
    request: str


class ReadPage(_Call, frozen=True):
    """A call for what a replica of the index knows of a page of a list. The response is `Scan`."""

    origin_id: str
    query: PageQuery
    term: int
    freshness: Freshness
    request: str


class TakeNote(_Call, frozen=True):
    """A call for a `Note` of a replica of the index, before the origin is asked.

    If `is_write` is true, the request will change the single keys in `keys`. Otherwise only the trace needs `keys`.
    """

    origin_id: str
    keys: list[KeyRange]
    term: int
    request: str
    is_write: bool = False


class AbandonWrite(_Call, frozen=True):
    """A call that tells a replica of the index that a write of some keys has ended without a response to publish."""

    origin_id: str
    keys: list[str]


class Publish(_Call, frozen=True):
    """A call that gives a replica of the index a response of the origin. The response is `Published`.

    `note` is the note that this replica took before the origin was asked, or None if it did not answer in time.
    `is_background` is true if no client sees the response.
    """

    origin_id: str
    note: Note | None
    observation: Observation
    request: str
    is_background: bool = False


class Suspect(_Call, frozen=True):
    """A call that makes a replica of the index mark some keys for revalidation."""

    origin_id: str
    keys: list[str]


class HasPages(_Call, frozen=True):
    """A call that asks whether a node has cached any page of any version of a key. The response is a bool."""

    key: Key


class ReadPages(_Call, frozen=True):
    """A call for the bytes [start, stop) of a body, which must be in one block. The response is `PagesRead`.

    No call lasts as long as a transfer. A client's call returns the first bytes that have arrived, and any other call
    returns all bytes or none. The fetch goes on for as long as calls ask for its pages.

    Attributes:
        is_prefetch: Whether the bytes are only cached, so that the response has no content.
        is_prompt: Whether the call returns almost at once if the origin keeps it waiting.
        is_continued: Whether the reader has already waited for this block, so that eviction counts no further use.
    """

    body: Body
    start: int
    stop: int
    urgency: Urgency = "client"
    is_prefetch: bool = False
    is_prompt: bool = False
    is_continued: bool = False


class PeekPages(_Call, frozen=True):
    """A call for the whole pages [start, stop) of one block that never asks the origin.

    The response is `PagesRead`, without content unless the node has all of the pages.
    """

    body: Body
    start: int
    stop: int


class DropPages(_Call, frozen=True):
    """A call that makes a node discard the pages [start, stop) of one block, because some of them are corrupt."""

    body: Body
    start: int
    stop: int


class PutPages(_Call, frozen=True):
    """A call that makes a node cache the whole pages in `content`, which begins at `start` and is in one block."""

    body: Body
    start: int
    content: bytes


class PutProvisional(_Call, frozen=True):
    """A call that makes a node cache up to a block of an unfinished upload, unless it has an item of this name."""

    name: Key
    content: bytes


class TakeProvisional(_Call, frozen=True):
    """A call that removes an item of `PutProvisional`. The response is `PagesRead`, with its content if it had any."""

    name: Key


class RenameProvisional(_Call, frozen=True):
    """A call that makes an item of `PutProvisional` the pages [start, stop) of a body. The response is its success."""

    name: Key
    body: Body
    start: int
    stop: int


class DropProvisional(_Call, frozen=True):
    """A call that removes all items of `PutProvisional` whose names have a prefix."""

    prefix: Key


class LookUpPath(_Call, frozen=True, tag="Import"):
    """A call that makes the node which caches a path's first block look the path up at its exclusive origin.

    The response is the seconds for which the path counts as missing, or 0; see `Lookup.with_first_pages`.
    """

    path: str


class Drop(_Call, frozen=True):
    """A call that makes a node discard its cache entries below a prefix. The response is the bytes freed.

    If `with_pages` is true, the node instead discards all unpinned entries and bodies there. See `CacheStore.drop`.
    """

    prefix: Key
    with_pages: bool


class Report(_Call, frozen=True):
    """A call for a node's `NodeReport` on one bucket.

    The node first tests the origin if `probes` is true, or if its last request there has failed.
    """

    bucket: str
    origin_id: str
    probes: bool


class Barrier(_Call, frozen=True):
    """A call for a node's stamp, and for its oldest queued write. The response is `BarrierState`.

    Attributes:
        bucket: The bucket of the writes, or None for all.
        rank: The lowest rank of the writes, or None if only the stamp is wanted.
        stamp: The caller's highest barrier. The node gives later writes no lower stamp.
        needed: None if quarantined writes count as queued. Otherwise see `Backlogs.drain`.
    """

    bucket: str | None
    rank: Rank | None
    stamp: int
    needed: tuple[str, ...] | None = None


class ListBacklog(_Call, frozen=True):
    """A call for a node's unshipped and quarantined paths. The response is `NodeBacklog`."""


class ListShipments(_Call, frozen=True):
    """A call for a node's running and abandoned shipments. The response is `Shipments`."""

    with_unfinalized: bool = False


class Shipments(msgspec.Struct, frozen=True):
    """The requests of a node that may still reach an origin.

    Attributes:
        generations: The generation of each path that the node is shipping.
        moving: The ids of the origins to which the node makes progress.
        abandoned: The oldest generation of each path for which a request got no response, and may still arrive.
        has_unknown: Whether requests may arrive that `abandoned` lacks, as after a crash.
        peers: The nodes that may have read a head from this node recently enough for its request to arrive.
        has_reversible: Whether a late request could undo one of the node's shipped heads. This is determined only if
            the call has `with_unfinalized`.
    """

    generations: dict[str, int]
    moving: tuple[str, ...]
    abandoned: dict[str, int]
    has_unknown: bool
    peers: list[str]
    has_reversible: bool


class AwaitTurn(_Call, frozen=True):
    """A call that queues a node for one direction of the link to a bucket's origin, or keeps its place in that queue.

    The response is whether it is the node's turn. If `is_over` is true, the node leaves the queue instead.
    """

    bucket: str
    is_upload: bool
    node: str
    is_over: bool = False


class PollPin(_Call, frozen=True):
    """A call that asks a node which keys of a pin have changed, and about its space. The response is `PinReport`.

    `maintainer` is the caller's id in traces. The other fields are those of the node's last report.
    """

    pin: Key
    maintainer: str = ""
    process: str = ""
    position: int = 0


class Inspect(_Call, frozen=True):
    """A call that asks a node which entries and cached bytes it has in a range of keys. The response is `Holdings`.

    The response covers at most `limit` keys, and omits the entries from other terms of the index than `term`. The range
    is below `prefix`. `maintainer` is the caller's id in traces, or None if the call is not for a pin.
    """

    prefix: Key
    keys: KeyRange
    term: int
    limit: int
    maintainer: str | None


class HoldBlock(_Call, frozen=True):
    """A call that makes a node hold one whole block for its pin. The response is the reason for a refusal, or ""."""

    body: Body
    start: int
    content: bytes


class ReleaseBlocks(_Call, frozen=True):
    """A call that allows a node to evict some held blocks.

    The node refuses unless `poll` is the pin's latest poll, because a later round may rely on these blocks.
    """

    pin: Key
    poll: str
    blocks: list[Extent]


class FindParts(_Call, frozen=True):
    """A call that asks a replica of a path which of some parts it stores. The response lists their digests."""

    path: str
    digests: list[str]


class ReportPin(_Call, frozen=True):
    """A call that asks the maintainer of a pin for its `Readiness`."""

    pin: Key


HolderCall = PollPin | Inspect | HoldBlock | ReleaseBlocks | FindParts
PinCall = HolderCall | ReportPin
ProvisionalCall = PutProvisional | TakeProvisional | RenameProvisional | DropProvisional
PagesCall = ReadPages | PeekPages | DropPages | PutPages | ProvisionalCall
ReplicaCall = ReadPage | TakeNote | AbandonWrite | Publish | Suspect
CacheCall = Lookup | Refresh | ReadEntry | ReplicaCall | HasPages | PagesCall
OriginCall = CacheCall | PinCall | LookUpPath | Drop | Report | Barrier | ListBacklog | ListShipments | AwaitTurn
_LongCall = Lookup | Refresh | LookUpPath | ReadPages | Drop | Report | PinCall
Call = TypeVar("Call", bound=OriginCall)
_decode_call: Final = msgspec.msgpack.Decoder(OriginCall).decode


class _Failure(msgspec.Struct, frozen=True, array_like=True):
    """The class and text of an error. The other fields are those of its `OriginReply`, if it has one."""

    kind: str
    status: int
    code: str
    text: str
    headers: Pairs
    message: str = ""
    is_relayed: bool = False

    @classmethod
    def of(cls, error: AmberioError) -> "_Failure":
        status, code, message, headers, is_relayed = error.reply if isinstance(error, OriginError) else OriginReply()
        return cls(type(error).__name__, status, code, str(error), headers, message, is_relayed)

    def error(self) -> AmberioError:
        kind: type[AmberioError] = getattr(errors, self.kind, OriginUnavailable)
        if issubclass(kind, OriginError):
            return kind(self.text, OriginReply(self.status, self.code, self.message, self.headers, self.is_relayed))
        return kind(self.text)


class NodeCalls(Generic[Call]):
    """The client and the server for calls between the caches of nodes, and the owner of their background tasks.

    `respond` executes a call on this node.
    """

    def __init__(self, context: NodeContext, respond: Callable[[Call], Awaitable[object]]) -> None:
        self.node_id = context.topology.node_id
        self._topology = context.topology
        self._liveness = context.liveness
        self._peers = context.peers
        self._respond = respond
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def nodes(self) -> tuple[str, ...]:
        """Return the ids of all nodes, whether they are up or not, beginning with this node."""
        return (self.node_id, *self._topology.others)

    def live_nodes(self) -> tuple[str, ...]:
        """Return the ids of the nodes that seem to be up, beginning with this node."""
        return (self.node_id, *filter(self._is_up, self._topology.others))

    def by_preference(self, partition: int) -> list[str]:
        """Return the nodes that seem to be up, in the order in which they should serve a partition of the cache.

        The result always includes this node.
        """
        return [node for node in ranked(partition, self.nodes()) if node == self.node_id or self._is_up(node)]

    async def ask(self, node: str, call: Call, response_type: type[T]) -> T:
        """Execute a call on a node, which may be this one, and return its response.

        Raises PeerError if another node does not respond or cannot serve, and otherwise the error that the call raises.
        """
        if node == self.node_id:
            return cast(T, await self._respond(call))
        return await self.ask_other(node, call, response_type)

    async def ask_first(self, nodes: Sequence[str], call: Call, response_type: type[T]) -> T:
        """Execute a call on the first of these nodes that can serve it. Raises the errors of `ask`."""
        *others, last = nodes
        for node in others:
            with suppress(errors.PeerError):
                return await self.ask(node, call, response_type)
        return await self.ask(last, call, response_type)

    async def search(self, partition: int, call: Call, *, asks_all: bool = False) -> bytes:
        """Return the content of the first `PagesRead` with any from a partition's preferred nodes, or else b"".

        Data lies on a less preferred node if it was cached while the nodes before that one were down. Only the first
        SEARCHED_NODES_MAX are asked, unless `asks_all` is true.
        """
        for node in self.by_preference(partition)[: None if asks_all else SEARCHED_NODES_MAX]:
            with suppress(AmberioError):
                if content := (await self.ask(node, call, PagesRead)).content:
                    return content
        return b""

    async def ask_other(self, node: str, call: OriginCall, response_type: type[T]) -> T:
        """Send a call of any kind to another node, and return its response. Raises the errors of `ask`."""
        if node not in self._topology.others:
            raise errors.PeerError(f"{node} is not a member of the cluster")
        timeout_s = LONG_S if isinstance(call, _LongCall) else BRIEF_S
        is_brief = not isinstance(call, PagesCall | HoldBlock | Inspect)
        sent = self._peers.call_cache(node, wire.encode(call), timeout_s, is_brief=is_brief)
        payload, pages = await (sent if is_brief else self._while_up(node, sent))
        failure, response = wire.decode(payload, type=tuple[_Failure | None, msgspec.Raw])
        if failure is None:
            result = wire.decode(response, type=response_type)
            return (
                cast(T, PagesRead(pages, result.is_hit, result.is_pending)) if isinstance(result, PagesRead) else result
            )
        raise failure.error()

    async def ask_each(self, calls: Mapping[str, Call], response_type: type[T]) -> tuple[dict[str, T], dict[str, str]]:
        """Send each node its call concurrently. Return the responses and the error messages, both by node id."""
        responses: dict[str, T] = {}
        failures: dict[str, str] = {}

        async def ask(node: str) -> None:
            try:
                responses[node] = await self.ask(node, calls[node], response_type)
            except AmberioError as error:
                failures[node] = str(error)

        await (ask(*calls) if len(calls) == 1 else asyncio.gather(*map(ask, calls)))
        return responses, failures

    async def ask_most(self, calls: Mapping[str, Call], response_type: type[T], needed: int) -> dict[str, T]:
        """Send each node its call, and return the responses by node id. `responses` says how long this waits."""
        if needed and calls.keys() == {self.node_id}:
            return (await self.ask_each(calls, response_type))[0]
        return {node: response async for node, response in self.responses(calls, response_type, needed)}

    async def responses(
        self, calls: Mapping[str, Call], response_type: type[T], needed: int | None = None, *, is_hedged: bool = False
    ) -> AsyncGenerator[tuple[str, T], None]:
        """Send each node its call, and yield (node id, response) as the responses arrive. Failures are skipped.

        Calls go on in the background if the caller stops early.

        Args:
            needed: The number of responses after which the others get only STRAGGLER_S, and only if their nodes seem
                to be up. By default, all responses are awaited.
            is_hedged: Whether to call only the first `needed` nodes at once. The others are called if those fail, are
                slow, or do not satisfy the caller.
        """

        def send(nodes: list[str]) -> dict[asyncio.Task[T], str]:
            return {self.spawn(self.ask(node, calls[node], response_type)): node for node in nodes}

        lacking, nodes = len(calls) if needed is None else needed, list(calls)
        running, spare = (send(nodes[:lacking]), nodes[lacking:]) if is_hedged else (send(nodes), [])
        while running and (lacking > 0 or any(node == self.node_id or self._is_up(node) for node in running.values())):
            timeout_s = STRAGGLER_S if spare or lacking <= 0 else None
            done, _ = await asyncio.wait(running, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            if not done and not spare:
                return
            for task in [each for each in running if each in done]:
                node = running.pop(task)
                if not task.cancelled() and not isinstance(task.exception(), AmberioError):
                    lacking -= 1
                    yield node, task.result()
            if not done or not running:
                running, spare = running | send(spare), []

    async def serve(self, payload: bytes) -> tuple[bytes, bytes]:
        """Execute another node's encoded call, and return the encoded response or error, and any page content.

        Pages are returned separately, because each layer of encoding would copy them. Errors which mean that this node
        cannot serve are raised instead, so that the caller turns to another node.
        """
        try:
            result = await self._respond(_decode_call(payload))
        except (errors.NotReady, errors.NoQuorum, errors.DiskFailed, errors.KeyUnavailable):
            raise  # this node cannot serve: the caller gets a PeerError, and turns to another
        except AmberioError as error:
            return wire.encode((_Failure.of(error), None)), b""
        if isinstance(result, PagesRead):
            return wire.encode((None, PagesRead(b"", result.is_hit, result.is_pending))), result.content
        return wire.encode((None, result)), b""

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a background task that any number of requests may await, and that `close` cancels.

        An AmberioError of the task is reported only to the requests that await it.
        """
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    async def close(self) -> None:
        """Cancel all tasks that `spawn` has started, and wait for them to end."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _while_up(self, node: str, response: Awaitable[T]) -> T:
        """Await a response on the link for bodies, which by itself notices a silent node much later than the pings."""
        interruption = asyncio.timeout(None)
        watch = ClientWatch(lambda: not self._is_up(node), lambda: interruption.reschedule(0))
        try:
            async with interruption:
                return await response
        except TimeoutError:
            raise errors.PeerError(f"{node} has stopped answering") from None
        finally:
            watch.end()

    def _ended(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled() and not isinstance(task.exception(), AmberioError):
            task.result()  # a bug goes to the loop's exception handler

    def _is_up(self, node: str) -> bool:
        return self._peers.link_to(node) is not None and self._liveness.status(node).status != "down"


CacheCalls = NodeCalls[CacheCall]
PinCalls = NodeCalls[PinCall]
