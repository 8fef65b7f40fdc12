"""The traces of a running cluster, and their verification on one of its nodes."""

import asyncio
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final

import msgspec
import structlog
from prometheus_client import Metric

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Relay
from impl.api.admin.segments import SegmentCalls
from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock, Disk
from impl.base.errors import AmberioError, NeverWritten, PeerError
from impl.config.monitoring import TraceSettings
from impl.node.interface import Node
from impl.services.admin.snapshot import Sizes, TraceName, read_piece
from impl.services.admin.verification import REPORT, VerificationResult, verify
from impl.tracing.segments import segments_of
from impl.tracing.tracer import Tracer

CHECKED_BYTES_MAX: Final = 512 * 1024 * 1024
"""The maximum total size of the traces that a node checks itself.

The checker takes memory and temporary disk space on the node's machine.
"""

log = structlog.get_logger(__name__)


class OfTrace(OfNode, frozen=True):
    """A request for the piece of a node's trace file that begins at a byte offset."""

    name: TraceName
    offset: Annotated[int, msgspec.Meta(ge=0, lt=2**62)] = 0


class NewVerification(OfNode, frozen=True):
    """A request to verify the traces of the paths that were used in the last `minutes` minutes."""

    minutes: Annotated[float, msgspec.Meta(gt=0, le=1e7)] = 10.0


class Verification(msgspec.Struct):
    """The progress and the verdict of the latest verification of the cluster's traces.

    `stage` describes the current step, or is null if no verification is running. `verdict` is null until the
    verification has ended.

    If `is_continuous` is true, the cluster verifies itself, and this describes its latest pass, whichever node is
    asked. `refusals` then lists the directories in which refused traces are kept, from this pass or earlier ones.
    """

    stage: str | None = None
    verdict: VerificationResult | None = None
    is_continuous: bool = False
    refusals: list[str] = []


class TracesAdmin(Job):
    """The section of the admin API that serves trace files and verifies them against the specification.

    Only one verification runs at a time. It starts on request, or every `trace.verify_every_s` seconds.
    """

    def __init__(
        self, settings: TraceSettings, tracer: Tracer, node: Node, relay: Relay, disk: Disk, clock: Clock
    ) -> None:
        self._node = node
        self._relay = relay
        self._clock = clock
        self._segments = SegmentCalls(settings, tracer, node, relay, disk, clock, self.read)
        self._verification = Verification(is_continuous=settings.is_continuous)
        self._report = ""
        self._task: asyncio.Task[None] | None = None
        self._continuous = self._segments.verifier
        if settings.is_continuous:
            wait = every(clock, settings.verify_every_s)
            self.tasks = (BackgroundTask("verification", self._run_pass, wait, waits_first=True),)

    @endpoint("GET", "/traces", "ListTraces")
    async def sizes(self) -> Sizes:
        """List the trace files of all nodes, with their sizes in bytes. All nodes must be up."""
        self._segments.own()  # with tracing off, a retry would not help
        found, failures = await self._relay.call_all(self.of_node, OfNode)
        if failures:
            raise PeerError(f"the traces of all nodes are needed, but {failures[min(failures)]}")
        return {name: size_bytes for sizes in found.values() for name, size_bytes in sizes.items()}

    @endpoint("GET", "/nodes/{node}/traces", "ListNodeTraces", needs=("admin:ListTraces",))
    async def of_node(self, params: OfNode) -> Sizes:
        """List a node's trace files with their sizes in bytes, which include parts already verified and deleted."""
        return {segment.name: segment.end for segment in self._segments.own()}

    @endpoint("GET", "/nodes/{node}/traces/{name}", "ReadTrace")
    async def piece(self, params: OfTrace) -> bytes:
        """Return up to 2 MiB of a trace file, in base64. Traces name objects, but never hold their contents."""
        directory = self._segments.directory
        for segment in reversed(segments_of(directory, params.name.partition(".")[0])):
            if segment.name == params.name and segment.begin <= params.offset:
                return await asyncio.to_thread(read_piece, segment.file(directory), params.offset - segment.begin)
        raise NeverWritten(f"{params.node} has no trace {params.name}, or has deleted this part of it")

    @endpoint("POST", "/nodes/{node}/verification", "StartVerification")
    async def start_verification(self, params: NewVerification) -> Verification:
        """Have a node start checking the cluster's recent traces against the specification.

        If a verification is already running, no second one is started. Poll GetVerification for the verdict.
        """
        if other := self._other_verifier():
            return await self._relay.call(self.start_verification, NewVerification(other))
        if self._verification.stage is None:
            self._verification.stage, self._verification.verdict, self._report = "starting", None, ""
            self._task = asyncio.create_task(self._verify(self._clock.now_ms() - int(params.minutes * 60_000)))
        return self._verification

    @endpoint("GET", "/nodes/{node}/verification", "GetVerification")
    async def verification(self, params: OfNode) -> Verification:
        """Return the progress or the verdict of a node's latest verification."""
        if other := self._other_verifier():
            return await self._relay.call(self.verification, OfNode(other))
        self._verification.refusals = list(map(str, self._continuous.refusals())) if self._continuous else []
        return self._verification

    @endpoint("GET", "/nodes/{node}/verification/report", "GetVerificationReport", needs=("admin:GetVerification",))
    async def report(self, params: OfNode) -> str:
        """Return the checker's HTML report of a node's latest verification, as a JSON string."""
        if other := self._other_verifier():
            return await self._relay.call(self.report, OfNode(other))
        if not self._report:
            raise NeverWritten(f"{params.node} has no report; start a verification there")
        return self._report

    async def read(self, name: str, offset: int) -> bytes:
        """Return up to 2 MiB of any node's trace file, from a byte offset. This implements `TraceSource`."""
        return await self._segments.call(self.piece, OfTrace(name.partition(".")[0], name, offset))

    def problems(self) -> Iterator[str]:
        """Yield messages about the traces that continuous verification has refused, and about its own failures."""
        yield from self._continuous.problems() if self._continuous else ()

    def collect(self) -> Iterator[Metric]:
        verifier = self._continuous
        segments = segments_of(self._segments.directory, self._node.node_id) if verifier else ()
        events = verifier.events.items() if verifier else ()
        yield metrics.TRACE_BYTES.of(sum(segment.end - segment.begin for segment in segments))
        yield metrics.UNVERIFIED_SECONDS.of(self._clock.monotonic_s() - self._segments.verified_s if verifier else 0)
        yield metrics.VERIFICATION_EVENTS.by({(outcome,): count for outcome, count in events})
        yield metrics.VERIFICATION_REFUSALS.of(len(verifier.refusals()) if verifier else 0)
        yield metrics.VERIFICATION_RESTARTS.of(verifier.restarts if verifier else 0)

    async def close(self) -> None:
        """Stop the periodic verification, and cancel a verification that is running."""
        await super().close()
        if self._task is not None:
            self._task.cancel()

    def _other_verifier(self) -> str:
        """Return the id of the node that verifies continuously, or "" if that is this node or there is none.

        No other node takes over while the verifier is down, because a pass needs all nodes anyway.
        """
        first = min(self._node.membership().serving) if self._continuous else self._node.node_id
        return "" if first == self._node.node_id else first

    async def _run_pass(self) -> None:
        if not self._other_verifier():
            await self.start_verification(NewVerification(self._node.node_id))
            assert self._task is not None
            await self._task

    async def _verify(self, since_ms: int) -> None:
        def on_stage(stage: str) -> None:
            self._verification.stage = stage

        try:
            if self._continuous is not None:
                self._verification.verdict = await self._continuous.run_pass(on_stage, CHECKED_BYTES_MAX)
                self._report = self._continuous.report
                return
            with tempfile.TemporaryDirectory(prefix="amberio-verify-") as directory:
                report = Path(directory) / REPORT
                self._verification.verdict = await verify(self, report.parent, since_ms, on_stage, CHECKED_BYTES_MAX)
                self._report = report.read_text(encoding="utf-8") if report.exists() else ""
        except (AmberioError, OSError) as error:
            log.warning("the traces could not be verified", reason=str(error))
            self._verification.verdict = VerificationResult(status="unchecked", reasons=[str(error)])
        finally:
            self._verification.stage = None
