"""The client through which stripe writes, reads and repairs reach the holders on all nodes, including this one."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final, TypeVar, cast

import msgspec

from impl.base.errors import AmberioError, PeerError
from impl.base.model import PartRef
from impl.bodies import shard
from impl.bodies.shard import Piece, Shard
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.erasure import calls
from impl.node.erasure.calls import FindShards, FoundShards, ShardCall, StripeQuery
from impl.node.erasure.holder import ShardHolder
from impl.protocol.stripe_events import Task
from impl.protocol.striping import Copy

WALK_S: Final = 600.0
"""The timeout of a `DenyStripes` request, for which a replica must go through all of its registers."""
Result = TypeVar("Result")

Respond = Callable[[Any], Awaitable[object]]
Seen = dict[Copy, str]
"""A mapping from (node, shard index) to the id of the trace event in which that node reported the shard."""


class Holders:
    """A client that stores, fetches and looks up shards on any node. `own` is the `ShardHolder` of this node."""

    def __init__(self, context: NodeContext, own: ShardHolder) -> None:
        self.own = own
        self._topology = context.topology
        self._node_id = context.topology.node_id
        self._peers = context.peers
        self._liveness = context.liveness
        self._timing = context.timing

    @property
    def nodes(self) -> list[str]:
        """The nodes that may have shards."""
        return [self._node_id, *self._topology.others]

    def is_up(self, node: str) -> bool:
        """Return whether a node is likely to respond. The result is a guess, so safety must not depend on it."""
        return node == self._node_id or self._liveness.status(node).status in ("healthy", "draining")

    async def put(self, node: str, slot: int, one: Shard, task: Task) -> str:
        """Store a shard on a node, and return the id of the node's trace event once the shard is fsynced.

        Raises DiskFull if the node lacks space, and PeerError if the request fails.
        """
        chunks = cast(Sequence[bytes], one.chunks())  # a view works too
        if node == self._node_id:
            return await self.own.put(slot, one.name, chunks, task, verified=True)
        header = wire.PartHeader(slot, shard.seal_of(one.name, chunks), sum(map(len, chunks)), one.name, task)
        return await self._peers.put_shard(node, header, chunks, self._timing.part_s)

    async def get(self, copy: Copy, slot: int, stripe: PartRef, span: range) -> Piece:
        """Fetch a verified byte range of one shard. `copy` is the node to ask and the index of the shard.

        Raises:
            NeverWritten: The node has no intact copy of the shard.
            PeerError: The request failed, or the bytes were corrupted in transit.
        """
        node, name = copy[0], shard.name_of(stripe, copy[1])
        if node == self._node_id:
            return await self.own.get(slot, name, span)
        return await self._peers.get_shard(node, slot, name, span, self._timing.part_s)

    async def ask(self, node: str, call: ShardCall, result: type[Result], locally: Respond | None = None) -> Result:
        """Send a request about shards to a node, and return the response decoded as the type `result`.

        If the node is this one, `locally` is called instead of `respond`. It must be given for the requests that
        `respond` does not handle. Raises AmberioError if the node fails or does not respond.
        """
        if node == self._node_id:
            return cast(Result, await (locally or self.respond)(call))
        is_brief = isinstance(call, FindShards) and not call.verifies
        timeout_s = WALK_S if isinstance(call, calls.DenyStripes) else self._timing.part_s
        response = await self._peers.call_about_shards(
            node, wire.encode(call), self._timing.request_s if is_brief else timeout_s, is_brief=is_brief
        )
        try:
            return msgspec.msgpack.decode(response, type=result)
        except msgspec.DecodeError as error:
            raise PeerError(f"{node} sent an invalid response: {error}; check its version") from None

    async def ask_all(
        self, nodes: Iterable[str], call: ShardCall, result: type[Result], locally: Respond | None = None
    ) -> dict[str, Result]:
        """Send a request to several nodes concurrently, as `ask` does, and return the responses by node.

        Nodes that seem to be down are not asked, and nodes that fail are left out of the result.
        """
        up = [node for node in dict.fromkeys(nodes) if self.is_up(node)]
        responses = await asyncio.gather(*(or_error(self.ask(node, call, result, locally)) for node in up))
        return {node: each for node, each in zip(up, responses, strict=True) if not isinstance(each, AmberioError)}

    async def respond(self, call: ShardCall) -> object:
        """Return this node's response to `FindShards`, `LocateShards` or `ListShards`.

        Raises AmberioError if a disk fails.
        """
        match call:
            case calls.FindShards(asks, verifies):
                return await self.own.find(asks, verifies=verifies)
            case calls.LocateShards(slot, stripe):
                return await self.own.disks_of(slot, stripe)
            case calls.ListShards(slots):
                return await self.own.readable(slots)
        raise AssertionError(f"a holder cannot answer {call}")

    async def survey(self, slot: int, stripe: PartRef, *, verifies: bool = False) -> dict[str, tuple[int, ...]]:
        """Ask all nodes for their shards of a stripe, and return the indexes for each node that responds.

        If `verifies` is true, only shards that match their digests are reported.
        """
        responses = await self.ask_all(self.nodes, FindShards([StripeQuery(slot, stripe)], verifies), list[FoundShards])
        return {node: found.indexes for node, (found,) in responses.items()}


def copies_in(held: dict[str, tuple[int, ...]]) -> list[Copy]:
    """Flatten a mapping from nodes to their shard indexes into a list of (node, index) pairs."""
    return [(node, index) for node, indexes in held.items() for index in indexes]


async def or_error(work: Awaitable[Result]) -> Result | AmberioError:
    """Await `work`, and return either its result or the AmberioError that it raised."""
    try:
        return await work
    except AmberioError as error:
        return error
