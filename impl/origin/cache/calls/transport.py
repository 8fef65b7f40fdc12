"""Sends calls to other nodes and decodes theirs. A call to the node itself is a plain function call."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Generic, TypeVar, cast

import msgspec

from impl.base import errors
from impl.base.errors import AmberioError, OriginError, OriginReply, OriginUnavailable
from impl.base.request_scope import ClientWatch
from impl.base.s3_errors import Pairs
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.origin.cache.calls.index import (
    ReadEntry,
    ReplicaCall,
)
from impl.origin.cache.calls.lookups import Lookup, LookUpPath, Refresh
from impl.origin.cache.calls.operations import AwaitTurn, Drop, Report
from impl.origin.cache.calls.pages import (
    HasPages,
    PagesCall,
    PagesRead,
    ReadPages,
)
from impl.origin.cache.calls.pins import (
    HoldBlock,
    Inspect,
    PinCall,
)
from impl.origin.cache.calls.shipping import Barrier, ListBacklog, ListShipments
from impl.protocol.cache import ranked

STRAGGLER_S: Final = 0.5
"""The time for which a caller waits for a node that it can do without."""
BRIEF_S: Final = 3.0
LONG_S: Final = 600.0
"""The timeout of calls that wait for an origin, perhaps on a slow link. A node that is down is noticed sooner."""
SEARCHED_NODES_MAX: Final = 3
T = TypeVar("T")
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
