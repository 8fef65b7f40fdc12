"""A running node: what its process can ask of it, and how it shuts down, in reverse order of the start."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from typing import Protocol

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.background import BackgroundTask, Job
from impl.cluster.listener import Upgraded
from impl.cluster.serving import PeerServer
from impl.node.cache.importer import OnBucket
from impl.node.cache.tiering import Tiering
from impl.node.in_use import InUse
from impl.node.local import Local
from impl.node.logged import LoggedNode
from impl.node.maintenance.garbage_collector import EndUploads, GarbageCollector
from impl.node.maintenance.healer import Healer
from impl.node.membership.moves import Moves
from impl.node.node import Node
from impl.node.startup.wiring import Common


class Closes(Protocol):
    """A background activity that must end before what it depends on is closed."""

    async def close(self) -> None: ...


class NodeRuntime(Job):
    """A running node. `failed` is set when its disk has failed, and it must stop."""

    def __init__(
        self,
        common: Common,
        node: Node,
        server: PeerServer,
        healer: Healer,
        garbage_collector: GarbageCollector,
        tiering: Tiering | None,
        *,
        moves: Moves,
        tasks: Sequence[Closes],
        in_use: InUse,
        collectors: Sequence[Collector],
        background: Sequence[BackgroundTask],
        locks: ExitStack,
    ) -> None:
        self.node = node
        self.moves = moves
        self.healer = healer
        self.tiering = tiering
        self.liveness = common.liveness
        self.replica = Local(common.store, common.parts)
        self.flush: Callable[[], None] = common.tracer.flush
        self.in_use = in_use
        self.collectors: tuple[Collector, ...] = tuple(collectors)
        self.tasks = background
        self.failed = common.store.disks.failed
        self._tracer = common.tracer
        self._store = common.store
        self._parts = common.parts
        self._shards = common.shards
        self._peers = common.peers
        self._server = server
        self._garbage_collector = garbage_collector
        self._tasks = tasks
        self._locks = locks
        self.log_tier = node.log if isinstance(node, LoggedNode) else None

    def rpc(self, request: Upgraded, transport: asyncio.Transport, leftover: bytes) -> None:
        """Take over a connection on which another node wants a link (impl/cluster/listener.py)."""
        self._server.upgrade(request, transport, leftover)

    async def close(self) -> None:
        """Close all links, finish pending disk writes, end the trace, and release the directories."""
        if self.log_tier:
            await self.log_tier.close()
        self._server.close()
        for task in self._tasks:
            await task.close()
        if self.tiering is not None:
            await self.tiering.close()
        await self._peers.close()
        await self._parts.close()
        await self._shards.close()
        await self._store.close()
        self._tracer.close()
        self._locks.close()

    def serve_buckets(self, on_bucket: OnBucket, end_uploads: EndUploads) -> None:
        """S3 is served from now on. Import what the archive held before this cluster, if configured (Importer.start),
        and end uploads when garbage is collected (GarbageCollector).
        """
        self._garbage_collector.end_uploads = end_uploads
        if self.tiering is not None:
            self.tiering.importer.start(on_bucket)

    def start(self) -> None:
        if self.log_tier:
            self.log_tier.start()

    def collect(self) -> Iterable[Metric]:
        for each in (*self.collectors, *filter(None, [self.log_tier])):
            yield from each.collect()

    def abandon(self) -> None:
        """Drop all files without writing anything more, as a kill does; for a simulator."""
        self._tracer.abandon()
        self._store.abandon()
        self._locks.close()
