"""The calls between nodes that continuous verification needs: list and delete trace segments, and copy progress.

Only nodes call these operations, through the relay. They have no route, so that no key can delete a trace.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path

import structlog

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Params, Relay, Result
from impl.base.environment import Clock, Disk
from impl.base.errors import AmberioError, InternalError, InvalidArgument, NeverWritten, PeerError
from impl.config.monitoring import TraceSettings
from impl.node.interface import Node
from impl.services.admin.continuous import ContinuousVerifier, Kept, Position, Scope
from impl.tracing.segments import Segment, delete_before, segments_of
from impl.tracing.tracer import Tracer

log = structlog.get_logger(__name__)


class OfProgress(OfNode, frozen=True):
    """A request to read or copy the saved progress of continuous verification.

    `holder` is the node that has the progress with the number `serial`. `offset` is the byte at which a read begins.
    """

    holder: str
    serial: int
    offset: int = 0


class Release(OfNode, frozen=True):
    """A request that a node delete its trace before `position`.

    `is_verified` is true if that part of the trace was verified, and false if it was given up.
    """

    position: Position
    is_verified: bool


class SegmentCalls:
    """The client and the server of the calls by which continuous verification reaches the traces of all nodes.

    The class implements `TracedCluster`. The argument `read` returns a piece of any node's trace, given a file name and
    a byte offset, as `TraceSource.read` does.

    `verifier` is None unless continuous verification is on. `verified_s` is the monotonic time at which this node's
    trace was last verified, or else at which the node started.
    """

    def __init__(
        self,
        settings: TraceSettings,
        tracer: Tracer,
        node: Node,
        relay: Relay,
        disk: Disk,
        clock: Clock,
        read: Callable[[str, int], Awaitable[bytes]],
    ) -> None:
        self._settings = settings
        self._tracer = tracer
        self._node = node
        self._relay = relay
        self._clock = clock
        self.verified_s = clock.monotonic_s()
        self._read = read
        self._removed: Collection[str] = ()  # as of the last call of `kept`
        self._finished: Collection[str] = ()  # removed before a pass that has succeeded, and no longer asked
        self.verifier: ContinuousVerifier | None = None
        if settings.is_continuous:
            self.verifier = ContinuousVerifier(self, self.directory / f"{node.node_id}.verification", disk, clock)
        for operation in (self._list, self._release, self._read_progress, self._copy_progress):
            relay.offer(operation)

    @property
    def directory(self) -> Path:
        """The directory of this node's trace files. Reading it raises InvalidArgument if tracing is off."""
        if not self._settings.enabled or self._settings.directory is None:
            remedy = "set trace.enabled, trace.directory and trace.verify_every_s (docs/operate/admin.md)"
            raise InvalidArgument(f"{self._node.node_id} writes no trace; {remedy}")
        return self._settings.directory

    def own(self) -> list[Segment]:
        """Flush this node's trace, and return its segments, which then include the latest event.

        Raises:
            InvalidArgument: Tracing is off.
            NeverWritten: The trace files were deleted.
        """
        self._tracer.flush()
        # not in a thread: the event loop writes the trace, so here a file never ends within a line
        if not (segments := segments_of(self.directory, self._node.node_id)):
            raise NeverWritten(f"the trace files of {self._node.node_id} were deleted")
        return segments

    def former(self) -> Collection[str]:
        """Return the ids of the nodes that were declared dead or were removed."""
        return self._node.membership().nodes("dead", "removed")

    async def call(self, operation: Callable[[Params], Awaitable[Result]], params: Params) -> Result:
        """Run an operation on the current or former member `params.node`, with the errors of `Relay.call`."""
        return await (self._relay.post if params.node in self.former() else self._relay.call)(operation, params)

    async def kept(self, nodes: Collection[str] | None = None) -> dict[str, Kept]:
        """Return the trace segments that each of the given nodes has, by node id.

        By default, the result covers all serving nodes and those former members that respond.

        Raises:
            PeerError: A required node failed to respond, or the membership changed meanwhile.
        """
        membership, found = self._node.membership(), dict[str, Kept]()
        self._removed = membership.nodes("removed")
        needed = nodes or membership.serving

        async def ask(node: str) -> None:
            try:
                found[node] = await self.call(self._list, OfNode(node))
            except AmberioError as error:
                if node in needed:
                    raise PeerError(f"the traces of all nodes are needed, but {error}") from None

        optional = () if nodes else (node for node in self.former() if node not in self._finished)
        await asyncio.gather(*map(ask, (*needed, *optional)))
        epochs = {own.scope.epoch for own in found.values()}
        if max(self._node.membership().epoch, *epochs) > membership.epoch:
            raise PeerError("the membership has just changed; try again")
        return found

    async def read(self, name: str, offset: int) -> bytes:
        """Return the piece of any node's trace file that begins at a byte offset."""
        return await self._read(name, offset)

    async def read_progress(self, node: str, serial: int, offset: int) -> bytes:
        """Return a piece of the verification progress that a node has saved under `serial`, from a byte offset."""
        return await self.call(self._read_progress, OfProgress(node, node, serial, offset))

    async def release(self, positions: Mapping[str, Position], is_verified: bool) -> None:
        """Copy the verification progress to a second node, and have the nodes delete their old trace segments.

        A node that fails is skipped, and catches up after the next pass.

        Args:
            positions: For each node id, the position before which the trace is no longer needed.
            is_verified: True if those parts of the traces were verified, and false if they were given up.
        """
        own, serial = self._node.node_id, await asyncio.to_thread(self._verifier.serial)
        self._finished = self._removed
        for second in sorted(set(self._node.membership().serving) - {own})[:1]:
            try:
                await self.call(self._copy_progress, OfProgress(second, own, serial))
            except AmberioError as error:
                log.warning("the checkpoint of verification has no second copy", peer=second, reason=str(error))
        for node, position in positions.items():
            with suppress(AmberioError):
                await self.call(self._release, Release(node, position, is_verified))

    @property
    def _verifier(self) -> ContinuousVerifier:
        if self.verifier is None:
            node = self._node.node_id
            raise InvalidArgument(f"{node} does not verify continuously; set trace.verify_every_s there, too")
        return self.verifier

    @endpoint("GET", "/nodes/{node}/segments", "ListTraceSegments")
    async def _list(self, params: OfNode) -> Kept:
        serial, membership = await asyncio.to_thread(self._verifier.serial), self._node.membership()
        return Kept(Scope(self._settings.traced_share, membership.epoch, membership.is_stable), self.own(), serial)

    @endpoint("GET", "/nodes/{node}/progress", "ReadVerificationProgress")
    async def _read_progress(self, params: OfProgress) -> bytes:
        try:
            return await asyncio.to_thread(self._verifier.read_progress, params.serial, params.offset)
        except OSError as error:
            raise InternalError(f"{self.directory}: the checkpoint cannot be read: {error.strerror}") from None

    @endpoint("PUT", "/nodes/{node}/progress", "CopyVerificationProgress")
    async def _copy_progress(self, params: OfProgress) -> None:
        try:
            await self._verifier.adopt(params.holder, params.serial)
        except OSError as error:
            raise InternalError(f"{self.directory}: the checkpoint cannot be stored: {error.strerror}") from None

    @endpoint("DELETE", "/nodes/{node}/segments", "ReleaseTraceSegments")
    async def _release(self, params: Release) -> None:
        if not self._settings.is_continuous:
            return
        if params.is_verified:
            self.verified_s = self._clock.monotonic_s()
        self._tracer.rotate()  # so that a later pass can delete what this one has left
        try:
            delete_before(self.directory, params.node, params.position.incarnation, params.position.offset)
        except OSError as error:
            raise InternalError(f"{self.directory}: a segment cannot be deleted: {error.strerror}") from None
