"""What nodes ask each other's caches, and how. A call to the node itself is a plain function call."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, Final, Generic, TypeVar, cast

import msgspec

from impl.base import errors
from impl.base.errors import AmberioError, OriginError, OriginReply, OriginUnavailable
from impl.base.s3_errors import Pairs
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.origin.client.link import Traffic
from impl.origin.disk.file import Usage
from impl.protocol.cache import Description, Note, ranked

BRIEF_S: Final = 3.0
LONG_S: Final = 600.0
"""For calls that wait for an origin, perhaps on a slow link. A node that is down is noticed sooner, by its silence."""

T = TypeVar("T")


class Key(msgspec.Struct, frozen=True, array_like=True):
    """A key of a bucket, at the origin with this `Origin.id`."""

    bucket: str
    origin_id: str
    key: str


class Body(Key, frozen=True):
    """The bytes that the origin has there under an ETag of its own.

    At an exclusive origin, `path` is the object's. If it `is_labelled`, `etag` is a `labels.body_id` instead,
    or for the path of a version its `records.name_of`.
    """

    etag: str
    size_bytes: int
    path: str = ""
    is_labelled: bool = False


class Wanted(msgspec.Struct, frozen=True, array_like=True):
    """The bytes that a reader wants of an object whose size it does not know, as in a slice: a negative `start` counts
    from the end."""

    start: int = 0
    stop: int | None = None


class Found(msgspec.Struct, frozen=True, array_like=True):
    """The result of a lookup. `body` is the whole of a small one, if it is at hand."""

    description: Description
    body: bytes | None = None
    age_s: float = 0.0
    is_hit: bool = False
    is_stale: bool = False


class PagesRead(msgspec.Struct, frozen=True, array_like=True):
    """The result of `ReadPages`. It is a hit if none of them had to come from the origin."""

    content: bytes
    is_hit: bool
    is_queued: bool = False
    """Whether there is no content because a fetch has not begun yet. The caller then repeats its call."""


class OriginLag(msgspec.Struct, frozen=True):
    """The changes on one node that an exclusive origin does not have yet, their bytes, and the age of the oldest.

    They exclude conflicts and what the origin refuses: `quarantined` has the first such paths, with the reasons.
    """

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: dict[str, str]
    fenced: str | None = None
    """Why this site may not write there, if so."""
    dirty_bytes: dict[str, int] = {}
    """The bytes that cannot be evicted yet, by the reason: `unshipped`, `quarantined` or `unfinalized`."""
    throttled: str | None = None
    """Why writes are refused, if those bytes have used up the origin's share of the cache."""
    is_fence_unchecked: bool = False
    """Whether the node has been unable to read the origin's fence since its start."""


class NodeReport(msgspec.Struct, frozen=True):
    """One node's cache: what concerns one bucket, and then what all buckets share."""

    traffic: Traffic
    usage: Usage
    used_bytes: int
    limit_bytes: int
    disk_trouble: str | None
    lag: OriginLag | None = None


class BarrierState(msgspec.Struct, frozen=True):
    """Whether a node has passed a `Barrier`.

    If it has not, `quarantined` may name a needed path that the origin refuses. If it has, `overtaken` is a checksum of
    the waiting deletions whose objects were never shipped, and `shipped` changes with each shipment of the node.
    """

    is_passed: bool
    quarantined: str = ""
    overtaken: int = 0
    shipped: int = 0


class NodeBacklog(msgspec.Struct, frozen=True):
    """The first paths that origins lack, each since which time in ms (0: unknown), and how many more there are."""

    waiting: dict[str, int]
    quarantined: dict[str, int]
    more_waiting: int
    more_quarantined: int


class _Call(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """Where a call has a `request`, that is its name in traces."""


class Lookup(_Call, frozen=True):
    """To the owner in `term`: describe a key, by an entry younger than `ttl_s` or by the origin. Returns `Found`."""

    key: Key
    term: int
    ttl_s: float
    may_be_stale: bool
    wanted: Wanted | None
    needs_checksum: bool
    request: str


class TakeNote(_Call, frozen=True):
    """To the owner in `term`, before a write. Returns a `Note`."""

    key: Key
    term: int
    request: str


class Publish(_Call, frozen=True):
    """To the owner in `term`: the origin has said this after `note`."""

    key: Key
    term: int
    note: Note
    description: Description
    is_durable: bool


class Invalidate(_Call, frozen=True):
    """To their owner: invalidate the entries of these keys, except those that have the given ETag."""

    etags: list[tuple[Key, str | None]]
    is_durable: bool
    request: str


class ReadPages(_Call, frozen=True):
    """Returns `PagesRead` with the bytes [start, stop), which are in one block. A prefetch gets no bytes.

    Nor does a call that `is_prompt`, if the origin keeps it waiting; the fetch goes on.
    """

    body: Body
    start: int
    stop: int
    is_prefetch: bool = False
    is_prompt: bool = False
    is_repeated: bool = False
    """Whether the caller understands `PagesRead.is_queued`. Its queued fetches are dropped when it stops calling."""


class PutPages(_Call, frozen=True):
    """Cache the whole pages among these bytes from `start` on, which are in one block."""

    body: Body
    start: int
    content: bytes


class LookUpPath(_Call, frozen=True, tag="Import"):
    """To the node that keeps the first block of an exclusive path: see `Lookup.with_first_pages`."""

    path: str


class Drop(_Call, frozen=True):
    """See `CacheStore.drop`, whose result it returns."""

    prefix: Key
    with_pages: bool


class Report(_Call, frozen=True):
    """Returns a `NodeReport`. The node tries the origin first if the call `probes`, or if its last request failed."""

    bucket: str
    origin_id: str
    probes: bool


class Barrier(_Call, frozen=True):
    """Is all shipped that waited when `token` was first seen? Returns `BarrierState`; see `Backlogs.drain`."""

    token: str
    bucket: str
    needed: tuple[str, ...]
    with_removals: bool = False


class ListBacklog(_Call, frozen=True):
    """Returns a `NodeBacklog`."""


CacheCall = Lookup | TakeNote | Publish | Invalidate | ReadPages | PutPages
OriginCall = CacheCall | LookUpPath | Drop | Report | Barrier | ListBacklog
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
    """Both ends of the calls, and the tasks that outlive them. `respond` answers a call on this node."""

    def __init__(self, context: NodeContext, respond: Callable[[Call], Awaitable[object]]) -> None:
        self.node_id = context.topology.node_id
        self._topology = context.topology
        self._liveness = context.liveness
        self._peers = context.peers
        self._respond = respond
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def nodes(self) -> tuple[str, ...]:
        """All nodes that have a cache."""
        return (self.node_id, *self._topology.others)

    def by_preference(self, partition: int) -> list[str]:
        """The nodes that seem to be up, in the order in which they should serve a partition. Never empty."""
        return [node for node in ranked(partition, self.nodes()) if node == self.node_id or self._is_up(node)]

    async def ask(self, node: str, call: Call, response_type: type[T]) -> T:
        """Raises PeerError if the node does not answer; otherwise what the call raises there."""
        if node == self.node_id:
            return cast(T, await self._respond(call))
        return await self.ask_other(node, call, response_type)

    async def ask_other(self, node: str, call: OriginCall, response_type: type[T]) -> T:
        """Send a call of any kind to another node. Raises what `ask` does."""
        timeout_s = LONG_S if isinstance(call, Lookup | LookUpPath | ReadPages | Drop | Report | Barrier) else BRIEF_S
        is_brief = not isinstance(call, ReadPages | PutPages)
        payload, pages = await self._peers.call_cache(node, wire.encode(call), timeout_s, is_brief=is_brief)
        failure, response = wire.decode(payload, type=tuple[_Failure | None, msgspec.Raw])
        if failure is None:
            result = wire.decode(response, type=response_type)
            return (
                cast(T, PagesRead(pages, result.is_hit, result.is_queued)) if isinstance(result, PagesRead) else result
            )
        raise failure.error()

    async def ask_each(self, calls: Mapping[str, Call], response_type: type[T]) -> tuple[dict[str, T], dict[str, str]]:
        """Ask several nodes concurrently. Returns the responses, and why the others have none, by node."""
        responses: dict[str, T] = {}
        failures: dict[str, str] = {}

        async def ask(node: str) -> None:
            try:
                responses[node] = await self.ask(node, calls[node], response_type)
            except AmberioError as error:
                failures[node] = str(error)

        await asyncio.gather(*map(ask, calls))
        return responses, failures

    async def serve(self, payload: bytes) -> tuple[bytes, bytes]:
        """Answer another node. Pages are returned apart, as each layer of encoding would copy them."""
        try:
            result = await self._respond(_decode_call(payload))
        except (errors.NotReady, errors.NoQuorum, errors.DiskFailed, errors.KeyUnavailable):
            raise  # this node cannot serve: the caller gets a PeerError, and turns to another
        except AmberioError as error:
            return wire.encode((_Failure.of(error), None)), b""
        if isinstance(result, PagesRead):
            return wire.encode((None, PagesRead(b"", result.is_hit, result.is_queued))), result.content
        return wire.encode((None, result)), b""

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run work that several requests may wait for, or none. Its AmberioError is of interest only to them."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return task

    async def close(self) -> None:
        """Cancel all such work."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled() and not isinstance(task.exception(), AmberioError):
            task.result()  # a bug goes to the loop's exception handler

    def _is_up(self, node: str) -> bool:
        return self._peers.link_to(node) is not None and self._liveness.status(node).status != "down"


CacheCalls = NodeCalls[CacheCall]
