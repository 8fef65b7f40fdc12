"""What the node that verifies continuously asks of all nodes: which segments they have, and to delete checked ones.

Only nodes call these operations, through the relay. They have no route, so that no key can delete a trace.
"""

from collections.abc import Mapping
from pathlib import Path

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Relay
from impl.base.environment import Clock
from impl.base.errors import InternalError, InvalidArgument, NeverWritten, PeerError
from impl.config.monitoring import TraceSettings
from impl.node.interface import Node
from impl.services.admin.continuous import Kept, Position, Scope
from impl.tracing.segments import Segment, delete_before, segments_of
from impl.tracing.tracer import Tracer


class Release(OfNode, frozen=True):
    """A node's trace before `position` is no longer needed; unless it `is_verified`, it was given up."""

    position: Position
    is_verified: bool


class SegmentCalls:
    """Both ends of the calls. `verified_s` is when this node's trace was last verified, or else when it started."""

    def __init__(self, settings: TraceSettings, tracer: Tracer, node: Node, relay: Relay, clock: Clock) -> None:
        self._settings = settings
        self._tracer = tracer
        self._node = node
        self._relay = relay
        self._clock = clock
        self.verified_s = clock.monotonic_s()
        relay.offer(self._list)
        relay.offer(self._release)

    @property
    def directory(self) -> Path:
        """Where this node's traces are. Raises InvalidArgument."""
        if not self._settings.enabled or self._settings.directory is None:
            remedy = "set trace.enabled, trace.directory and trace.verify_every_s (docs/verify/continuous.md)"
            raise InvalidArgument(f"{self._node.node_id} writes no trace; {remedy}")
        return self._settings.directory

    def own(self) -> list[Segment]:
        """This node's segments, up to its last event. Raises InvalidArgument, NeverWritten."""
        self._tracer.flush()
        # not in a thread: the event loop writes the trace, so here a file never ends within a line
        if not (segments := segments_of(self.directory, self._node.node_id)):
            raise NeverWritten(f"the trace files of {self._node.node_id} were deleted")
        return segments

    async def kept(self) -> dict[str, Kept]:
        """The segments of all nodes. Raises PeerError."""
        found, failures = await self._relay.call_all(self._list, OfNode)
        if failures:
            raise PeerError(f"the traces of all nodes are needed, but {failures[min(failures)]}")
        return found

    async def release(self, positions: Mapping[str, Position], is_verified: bool) -> None:
        """Have the nodes delete what precedes their positions. One that fails does so after the next pass."""
        await self._relay.call_all(
            self._release, lambda node: Release(node, positions.get(node, Position()), is_verified)
        )

    @endpoint("GET", "/nodes/{node}/segments", "ListTraceSegments")
    async def _list(self, params: OfNode) -> Kept:
        if not self._settings.is_continuous:
            raise InvalidArgument(f"{params.node} does not verify continuously; set trace.verify_every_s there, too")
        membership = self._node.membership()
        return Kept(Scope(self._settings.traced_share, membership.epoch, membership.is_stable), self.own())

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
