"""Lets the nodes of a site take turns on a slow link, so that only one of them runs a background transfer at a time.

The first live node keeps a queue for each direction of each origin's link. A node keeps its place by repeating its
call, and in its turn it does so only while its transfer makes progress. So neither a crash nor a hanging request holds
the others up for long. Turns only improve the latency of clients, and nothing else depends on them: a node that gets no
response goes ahead.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AmberioError
from impl.node.context import NodeContext
from impl.origin.cache.calls.operations import AwaitTurn
from impl.origin.cache.calls.transport import NodeCalls
from impl.origin.remote.client.admission import Transfer, TransferLimit
from impl.origin.remote.client.link import Bandwidth, OriginLink

REPEAT_S: Final = 1.0
"""The interval at which a node repeats its call."""
KEPT_S: Final = 3 * REPEAT_S
"""The time after which a node that has stopped calling loses its place in the queue."""


class _Queue:
    """The nodes that wait for one direction of a link, in order. It is the first one's turn."""

    def __init__(self) -> None:
        self.kept_until_s: dict[str, float] = {}
        self._moved_up = asyncio.Event()

    async def wait(self, node: str) -> bool:
        """Queue a node unless it has a place, and return whether its turn has come within REPEAT_S."""
        now_s = asyncio.get_running_loop().time()
        self.kept_until_s[node] = now_s + KEPT_S
        for silent in [each for each, until_s in self.kept_until_s.items() if until_s < now_s]:
            self.leave(silent)
        with suppress(TimeoutError):
            async with asyncio.timeout(REPEAT_S):
                while next(iter(self.kept_until_s), node) != node:
                    await self._moved_up.wait()
            return True
        return False

    def leave(self, node: str) -> None:
        self.kept_until_s.pop(node, None)
        self._moved_up.set()
        self._moved_up = asyncio.Event()


class Turns:
    """Gets turns for this node's background transfers, and keeps the queues while this node is the first live one."""

    def __init__(self, context: NodeContext) -> None:
        self._calls = NodeCalls(context, self.respond)
        self._queues = defaultdict[tuple[str, bool], _Queue](_Queue)
        self._asking: set[TransferLimit] = set()
        self.close = self._calls.close

    def serve(self, link: OriginLink) -> None:
        """Make the background transfers of a link wait for this node's turn from now on."""
        for limit, bandwidth in ((link.uploads, link.up), (link.downloads, link.down)):
            call = AwaitTurn(link.name, limit is link.uploads, self._calls.node_id)
            limit.ask_for_turn = partial(self._ask, limit, bandwidth, call)

    async def respond(self, call: AwaitTurn) -> bool:
        queue = self._queues[name := (call.bucket, call.is_upload)]
        if not call.is_over:
            return await queue.wait(call.node)
        queue.leave(call.node)
        if not queue.kept_until_s:
            del self._queues[name]
        return False

    def _ask(self, limit: TransferLimit, bandwidth: Bandwidth, call: AwaitTurn) -> None:
        if bandwidth.is_limited or len(self._calls.live_nodes()) == 1:  # An operator's limit is one for each node.
            limit.use_turn()
        elif limit not in self._asking:
            self._asking.add(limit)
            asyncio.get_running_loop().call_soon(lambda: self._calls.spawn(self._take_turns(limit, call)))

    async def _take_turns(self, limit: TransferLimit, call: AwaitTurn) -> None:
        try:
            while limit.needs_turn:
                while limit.needs_turn and not await self._send(call):
                    limit.waited()
                if transfer := limit.use_turn():
                    await self._keep_turn(limit, transfer, call)
                await self._send(replace(call, is_over=True))
        finally:
            self._asking.remove(limit)

    async def _keep_turn(self, limit: TransferLimit, transfer: Transfer, call: AwaitTurn) -> None:
        while not (transfer.ended.is_set() or limit.is_idle):
            try:
                async with asyncio.timeout(REPEAT_S):
                    await transfer.ended.wait()
            except TimeoutError:
                await self._send(call)

    async def _send(self, call: AwaitTurn) -> bool:
        try:
            return await self._calls.ask(min(self._calls.live_nodes()), call, bool)
        except AmberioError:
            return True
