"""The traces of a running cluster, and their verification on one of its nodes."""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Final

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Relay
from impl.background import Job
from impl.config.monitoring import TraceSettings
from impl.environment import Clock
from impl.errors import InvalidArgument, NeverWritten, PeerError
from impl.services.admin.snapshot import Sizes, TraceName, read_piece
from impl.services.admin.verification import REPORT, VerificationResult, verify

CHECKED_BYTES_MAX: Final = 512 * 1024 * 1024
"""The most traces that a node checks itself: the checker takes memory and temporary space on its machine."""


class OfTrace(OfNode, frozen=True):
    """An offset in a trace file."""

    name: TraceName
    offset: Annotated[int, msgspec.Meta(ge=0, lt=2**62)] = 0


class NewVerification(OfNode, frozen=True):
    """Check the paths that were used in the last `minutes`."""

    minutes: Annotated[float, msgspec.Meta(gt=0, le=1e7)] = 10.0


class Verification(msgspec.Struct):
    """`stage` is what it does now, or null if none is running. `verdict` is null until one has ended."""

    stage: str | None = None
    verdict: VerificationResult | None = None


class TracesAdmin(Job):
    """Serves this node's trace files, and runs one verification at a time. `flush` writes out buffered events."""

    def __init__(self, settings: TraceSettings, flush: Callable[[], None], relay: Relay, clock: Clock) -> None:
        self._settings = settings
        self._flush = flush
        self._relay = relay
        self._clock = clock
        self._verification = Verification()
        self._report = ""
        self._task: asyncio.Task[None] | None = None

    @endpoint("GET", "/traces", "ListTraces")
    async def sizes(self) -> Sizes:
        """The trace files of all nodes, with their sizes in bytes. All nodes must be up."""
        self._directory("this node")  # with tracing off, a retry would not help
        found, failures = await self._relay.call_all(self.of_node, OfNode)
        if failures:
            raise PeerError(f"the traces of all nodes are needed, but {failures[min(failures)]}")
        return {name: size_bytes for sizes in found.values() for name, size_bytes in sizes.items()}

    @endpoint("GET", "/nodes/{node}/traces", "ListNodeTraces", needs=("admin:ListTraces",))
    async def of_node(self, params: OfNode) -> Sizes:
        """The trace files of one node, with their sizes in bytes."""
        self._flush()
        # not in a thread: the event loop writes the trace, so here a file never ends within a line
        sizes = {
            file.name: file.stat().st_size for file in self._directory(params.node).glob(f"{params.node}.*.ndjson")
        }
        if not sizes:
            raise NeverWritten(f"the trace files of {params.node} were deleted")
        return sizes

    @endpoint("GET", "/nodes/{node}/traces/{name}", "ReadTrace")
    async def piece(self, params: OfTrace) -> bytes:
        """Up to 2 MiB of a trace file, in base64. Traces name objects, but never have their contents."""
        return await asyncio.to_thread(read_piece, self._directory(params.node) / params.name, params.offset)

    @endpoint("POST", "/nodes/{node}/verification", "StartVerification")
    async def start_verification(self, params: NewVerification) -> Verification:
        """Have a node replay the cluster's recent traces against the specification, unless it is doing so."""
        if self._verification.stage is None:
            self._verification, self._report = Verification("starting"), ""
            self._task = asyncio.create_task(self._verify(self._clock.now_ms() - int(params.minutes * 60_000)))
        return self._verification

    @endpoint("GET", "/nodes/{node}/verification", "GetVerification")
    async def verification(self, params: OfNode) -> Verification:
        """The progress or the verdict of a node's last verification."""
        return self._verification

    @endpoint("GET", "/nodes/{node}/verification/report", "GetVerificationReport", needs=("admin:GetVerification",))
    async def report(self, params: OfNode) -> str:
        """The checker's HTML report of that verification, as a JSON string."""
        if not self._report:
            raise NeverWritten(f"{params.node} has no report; start a verification there")
        return self._report

    async def read(self, name: str, offset: int) -> bytes:
        """A piece of any node's trace (`TraceSource`)."""
        return await self._relay.call(self.piece, OfTrace(name.partition(".")[0], name, offset))

    async def close(self) -> None:
        """End a verification."""
        if self._task is not None:
            self._task.cancel()

    def _directory(self, node: str) -> Path:
        if not self._settings.enabled or self._settings.directory is None:
            raise InvalidArgument(f"{node} writes no trace; set trace.enabled before a cluster's first start")
        return self._settings.directory

    async def _verify(self, since_ms: int) -> None:
        def on_stage(stage: str) -> None:
            self._verification.stage = stage

        try:
            with tempfile.TemporaryDirectory(prefix="amberio-verify-") as directory:
                report = Path(directory) / REPORT
                self._verification.verdict = await verify(self, report.parent, since_ms, on_stage, CHECKED_BYTES_MAX)
                self._report = report.read_text(encoding="utf-8") if report.exists() else ""
        except OSError as error:
            self._verification.verdict = VerificationResult(status="unchecked", reasons=[str(error)])
        finally:
            self._verification.stage = None
