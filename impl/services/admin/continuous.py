"""Continuous verification: each pass checks the nodes' new trace events, and then lets the nodes delete them.

One node runs the passes. That node stores its *progress*: how far each node's trace has been checked, and the checker's
checkpoint at that point. A pass stores any refusal first, then the progress, and only then has traces deleted, so a
pass that is killed can simply be repeated. A second node keeps a copy of the progress, and each pass begins with the
latest progress that any node has, so another node can take over.

A pass needs the traces of all serving nodes. It also reads the traces of *former* members (dead or removed nodes) if
they respond. Once the membership has changed, traces are replayed against spec/membership instead of spec/register.

If there is a gap between the progress and the traces, verification *begins again* at the end of the traces, without a
checkpoint. The checker then follows only the paths that are created from that point on (checker/trace/piece.py).
The same happens after an upgrade that has changed the trace schema, but does not count as a restart.
"""

import asyncio
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Final, Protocol

import msgspec
import structlog

from impl.base.environment import Clock, Disk
from impl.base.errors import InternalError, NotReady
from impl.protocol.events import SCHEMA
from impl.services.admin.snapshot import PIECE_BYTES, Sizes
from impl.services.admin.verification import CHECKPOINT, REPORT, RESUME, VerificationResult, verify_piece
from impl.storage.records import INCARNATIONS
from impl.tracing.segments import Numbered, Segment, has_moved_earlier

FAILURES_MAX: Final = 3
"""The number of consecutive passes without a verdict after which verification restarts at the end of the traces.

The unchecked traces are given up because they may themselves be the cause of the failures.
"""
REFUSALS_KEPT: Final = 3
REFUSAL: Final = "refusal.txt"
UPGRADED: Final = "the cluster was upgraded, so only paths that are created from now on are checked"

log = structlog.get_logger(__name__)


class Scope(msgspec.Struct, frozen=True):
    """The conditions under which a node writes its trace: its setting `trace.share` and its membership epoch.

    `is_stable` is false while slots are moving between nodes.
    """

    share: float
    epoch: int = 0
    is_stable: bool = True


class Kept(msgspec.Struct, frozen=True):
    """A node's report of the trace segments that it still stores, oldest first.

    `serial` is the serial number of the node's copy of the verification progress, or 0 if it has none.
    """

    scope: Scope
    segments: list[Segment]
    serial: int = 0


class Position(msgspec.Struct, frozen=True):
    """A position in a node's trace: an incarnation (one run of the process) and a byte offset in its trace."""

    incarnation: int = 1
    offset: int = 0


class Progress(msgspec.Struct, frozen=True):
    """The stored state of continuous verification: how far each node's trace has been checked.

    `positions` is keyed by node id. `scope` is the scope that all nodes had when verification began, or None if they
    differed or slots were moving.
    """

    scope: Scope | None
    positions: dict[str, Position]
    has_checked: bool = False
    """Whether the latest pass that found events could check any of them. A pass that finds none keeps this value."""
    has_epochs: bool = False
    """Whether any node has left the epoch of `scope`."""
    serial: int = 0
    """A number that increases each time that any node stores new progress. The highest marks the latest copy."""
    schema: int = SCHEMA
    """The schema of the traces that were checked. It is also the format number of this record."""


UNFOLLOWED: Final = Position(incarnation=0)
"""The position of a node that left the cluster before verification began. Its trace is never checked."""


class TracedCluster(Protocol):
    """The interface through which the continuous verifier reads and releases the traces of all nodes.

    The asynchronous methods must raise `AmberioError` if a node that they need does not respond.
    """

    def former(self) -> Collection[str]:
        """Return the ids of the nodes that are dead or removed."""

    async def kept(self, nodes: Collection[str] | None = None) -> dict[str, Kept]:
        """Return the trace segments that each node stores, by node id.

        Args:
            nodes: The nodes to ask. None means all serving nodes, and the former members that respond.
        """

    async def read(self, name: str, offset: int) -> bytes:
        """Return some bytes of the named trace file, starting at `offset`, or b"" at the end of the file."""

    async def read_progress(self, node: str, serial: int, offset: int) -> bytes:
        """Return a piece of a node's stored progress, by calling `ContinuousVerifier.read_progress` there."""

    async def release(self, positions: Mapping[str, Position], is_verified: bool) -> None:
        """Have a second node copy the progress, and then have the nodes delete their old trace segments.

        Args:
            positions: For each node id, the position before which the node may delete its segments.
            is_verified: True if the segments were checked, and false if verification has given them up.
        """


def common_scope(kept: Mapping[str, Kept]) -> Scope | None:
    """Return the scope that all nodes report, or None if their scopes differ or slots are moving."""
    first, *others = {own.scope for own in kept.values()}
    return first if first.is_stable and not others else None


def why_discontinued(progress: Progress, kept: Mapping[str, Kept]) -> str:
    """Return the reason why verification cannot resume from `progress`, or "" if it can.

    Verification can resume if `trace.share` is unchanged and each node in `kept` still has its trace, without a gap,
    from the position that was last checked.
    """
    if progress.scope is None:
        return "the membership or trace.share was changing when it began"
    if any(own.scope.share != progress.scope.share for own in kept.values()):
        return "trace.share has changed"
    for node in kept:
        at = progress.positions.get(node, Position())
        later = [segment for segment in kept[node].segments if segment.incarnation >= at.incarnation]
        while later and later[0].incarnation == at.incarnation and later[0].end < at.offset:
            del later[0]
        if not later or later[0].incarnation != at.incarnation or later[0].begin > at.offset:
            return (
                f"{node} lacks a part of its trace: it has reached trace.bytes_max, or a disk was restored or is back"
            )
        if not all(_follows(before, after) for before, after in pairwise(later)):
            return f"{node} has run without a trace, or has lost a part of it"
    return ""


def _follows(before: Segment, after: Segment) -> bool:
    """Return whether two segments are consecutive. A new disk begins a new range of incarnations."""
    if after.incarnation == before.incarnation:
        return after.begin == before.end
    return after.begin == 0 and (after.incarnation == before.incarnation + 1 or after.incarnation % INCARNATIONS == 1)


class ContinuousVerifier:
    """The verifier that checks a running cluster's traces incrementally, one pass at a time.

    The verifier keeps its progress and the evidence of refusals in `directory`. The attribute `events` counts trace
    events under the keys "checked" and "skipped".
    """

    def __init__(self, cluster: TracedCluster, directory: Path, disk: Disk, clock: Clock) -> None:
        self._cluster = cluster
        self._directory = directory
        self._file = directory / "progress"
        self._disk = disk
        self._clock = clock
        self._failures = 0
        self._failure = ""
        self.events = Counter(checked=0, skipped=0)
        self.restarts = 0
        self.report = ""

    def refusals(self) -> list[Path]:
        """Return the directories with the evidence of refused traces, oldest first. Only operators remove them."""
        return sorted(self._directory.glob("refused-*"))

    def problems(self) -> Iterator[str]:
        """Yield a message for the operator about each stored refusal, and about a current failure to verify."""
        for directory in self.refusals():
            yield f"the specification has refused what this cluster did; see {directory / REFUSAL}"
        if self._failure:
            yield f"the traces could not be verified: {self._failure}"

    def serial(self) -> int:
        """Return the serial number of this node's progress, or 0 if it has none. Blocks."""
        try:
            return msgspec.json.decode(self._piece(0).partition(b"\n")[0], type=Progress).serial
        except (OSError, msgspec.DecodeError):
            return 0

    def read_progress(self, serial: int, offset: int) -> bytes:
        """Return a piece of this node's progress file from `offset` on, or b"" at the end of the file.

        The file holds the progress and the checker's checkpoint. This method blocks.

        Raises:
            NotReady: The stored progress no longer has the given serial number.
            OSError: The file cannot be read.
        """
        piece = self._piece(offset)
        if self.serial() != serial:
            raise NotReady("another node has just verified the traces; try again")
        return piece

    async def adopt(self, node: str, serial: int) -> None:
        """Replace this node's progress with a copy from another node, if `serial` is higher than the local one.

        Raises:
            AmberioError: The other node does not respond, or its progress no longer has that serial number, or a later
                release has stored this node's progress.
            OSError: The copy cannot be written.
        """
        await asyncio.to_thread(self._stored_schema)  # never replace the progress of a later release
        if serial > await asyncio.to_thread(self.serial):
            pieces: list[bytes] = []
            while piece := await self._cluster.read_progress(node, serial, sum(map(len, pieces))):
                pieces.append(piece)
            await asyncio.to_thread(self._disk.write_durably, self._file, pieces)

    async def run_pass(self, on_stage: Callable[[str], None], bytes_max: int) -> VerificationResult:
        """Check the events that were traced since the last pass, store the progress, and return the verdict.

        The nodes then delete the checked segments. If the traces have a gap, verification restarts at their end, and
        the verdict is "unchecked".

        Args:
            on_stage: Called with a short description whenever a new stage of the work begins.
            bytes_max: The maximum total size of the new traces. Above it, the verdict is "unchecked".

        Raises:
            AmberioError: A node does not respond, has just restarted, or has just entered another epoch.
            OSError: The verifier's files cannot be read or written.
        """
        kept, former = await self._cluster.kept(), self._cluster.former()
        latest = max(kept, key=lambda node: kept[node].serial)
        await self.adopt(latest, kept[latest].serial)
        serving = {node: own for node, own in kept.items() if node not in former}
        if await asyncio.to_thread(self._stored_schema) < SCHEMA:
            return await self._begin_again(serving, UPGRADED)
        progress, checkpoint = await asyncio.to_thread(self._load, serving)
        reason = why_discontinued(progress, serving)
        if reason and not progress.serial:
            reason = "the cluster is older than its traces, so only paths that are created from now on are checked"
        if reason or self._failures >= FAILURES_MAX:
            return await self._begin_again(serving, reason or self._failure)
        if progress.scope != common_scope(serving):
            progress = msgspec.structs.replace(progress, has_epochs=True)
        scopes = {node: own.scope for node, own in kept.items() if not why_discontinued(progress, {node: own})}
        return await self._check(_After(self._cluster, progress, scopes), checkpoint, on_stage, bytes_max)

    async def _check(
        self, source: "_After", checkpoint: bytes, on_stage: Callable[[str], None], bytes_max: int
    ) -> VerificationResult:
        spec, former = ("membership", self._cluster.former()) if source.progress.has_epochs else ("register", ())
        run = await asyncio.to_thread(self._prepare, checkpoint)
        try:
            verdict = await verify_piece(source, run, spec, {*source.scopes, *former}, on_stage, bytes_max)
            advanced = await asyncio.to_thread(self._store, run, verdict, source)
        finally:
            await asyncio.to_thread(shutil.rmtree, run, ignore_errors=True)
        if advanced is None:
            self._failures, self._failure = self._failures + 1, "; ".join(verdict.reasons)
            log.warning("the traces could not be verified", reason=self._failure)
            return verdict
        self._failures, self._failure = 0, ""
        self.events.update(checked=verdict.events, skipped=verdict.skipped)
        log.info("traces verified", status=verdict.status, checked=verdict.events, skipped=verdict.skipped)
        await self._cluster.release({node: advanced.positions.get(node, Position()) for node in source.scopes}, True)
        if verdict.status == "accepted" and not advanced.has_checked:
            reason = "the latest traces have no event of a path that was created after verification began"
            return msgspec.structs.replace(verdict, status="unchecked", reasons=[reason])
        return verdict

    async def _begin_again(self, kept: Mapping[str, Kept], reason: str) -> VerificationResult:
        ends = {node: Position(own.segments[-1].incarnation, own.segments[-1].end) for node, own in kept.items()}
        positions = dict.fromkeys(self._cluster.former(), UNFOLLOWED) | ends
        await asyncio.to_thread(self._save, Progress(common_scope(kept), positions), b"")
        self._failures, self.restarts, self.report = 0, self.restarts + (reason != UPGRADED), ""
        log.warning("verification begins again, with the paths that are created from now on", reason=reason)
        await self._cluster.release(ends, is_verified=False)
        return VerificationResult(status="unchecked", reasons=[f"verification begins again: {reason}"])

    def _stored_schema(self) -> int:
        """Return the trace schema of the stored progress. Raises InternalError if a later release has stored it.

        If there is no progress, the result is below `SCHEMA` only if an earlier release has left traces here.
        """
        try:
            schema = msgspec.json.decode(self._piece(0).partition(b"\n")[0], type=Numbered).schema
        except msgspec.DecodeError:
            return 0 if has_moved_earlier(self._directory.parent) and not self._file.exists() else SCHEMA
        if schema > SCHEMA:
            raise InternalError(
                f"{self._file} is from a later release of Amberio: it has the trace schema {schema}, and this release "
                f"has {SCHEMA}; start that release, or remove the file"
            )
        return schema

    def _load(self, kept: Mapping[str, Kept]) -> tuple[Progress, bytes]:
        """Return the stored progress and checkpoint, or those of a new cluster if the file is missing or invalid."""
        try:
            progress, _, checkpoint = self._disk.read(self._file).partition(b"\n")
            return msgspec.json.decode(progress, type=Progress), checkpoint
        except (FileNotFoundError, msgspec.DecodeError):
            return Progress(Scope(kept[min(kept)].scope.share), {}), b""

    def _piece(self, offset: int) -> bytes:
        end = min(offset + PIECE_BYTES, self._disk.size_bytes(self._file) or 0)
        return self._disk.read(self._file, range(offset, end)) if offset < end else b""

    def _save(self, progress: Progress, checkpoint: bytes) -> None:
        progress = msgspec.structs.replace(progress, serial=self.serial() + 1)
        self._disk.write_durably(self._file, (msgspec.json.encode(progress), b"\n", checkpoint))

    def _prepare(self, checkpoint: bytes) -> Path:
        """Create and return a working directory with the checkpoint, and delete those of earlier passes.

        Each pass gets a new directory, because a checker that a killed node started may still be running.
        """
        self._directory.mkdir(exist_ok=True)
        for left in self._directory.glob("pass-*"):
            shutil.rmtree(left, ignore_errors=True)
        run = Path(tempfile.mkdtemp(prefix="pass-", dir=self._directory))
        if checkpoint:
            (run / RESUME).write_bytes(checkpoint)
        return run

    def _store(self, run: Path, verdict: VerificationResult, source: "_After") -> Progress | None:
        """Store the outcome of a pass, and return the new progress.

        The result is None if the pass failed, so that the checker left no checkpoint.
        """
        self.report = (run / REPORT).read_text(encoding="utf-8") if (run / REPORT).exists() else ""
        advanced = source.advanced_by(run / "traces")
        if verdict.events or verdict.skipped:
            advanced = msgspec.structs.replace(advanced, has_checked=verdict.events > 0)
        checkpoint = (run / CHECKPOINT).read_bytes() if (run / CHECKPOINT).exists() else None
        if verdict.status == "refused":
            self._keep(run, verdict)
        if checkpoint is None:
            return advanced if verdict.status == "accepted" and advanced == source.progress else None
        self._save(advanced, checkpoint)
        return advanced

    def _keep(self, run: Path, verdict: VerificationResult) -> None:
        text = "\n\n".join(refusal.text for refusal in verdict.refused)
        log.error("the specification has refused what this cluster did", reason=text.partition("\n")[0])
        if len(self.refusals()) < REFUSALS_KEPT:
            kept = self._directory / f"refused-{self._clock.now_ms()}"
            self._disk.move(run, kept)
            self._disk.write_durably(kept / REFUSAL, (text.encode(), b"\n"))
            self._disk.keep_names(self._directory)


class _After:
    """A `TraceSource` with only the unchecked part of each trace: offset 0 is the position in `progress`.

    The source covers the nodes in `scopes`. `sizes` raises `NotReady` if one of them has entered another epoch. This
    ensures that the copied traces contain all events that led to each epoch in them.
    """

    def __init__(self, source: TracedCluster, progress: Progress, scopes: Mapping[str, Scope]) -> None:
        self.scopes = scopes
        self._source = source
        self.progress = progress

    async def sizes(self) -> Sizes:
        kept = await self._source.kept(self.scopes)
        if any(own.scope != self.scopes[node] for node, own in kept.items()):
            raise NotReady("the membership or trace.share has just changed; try again")
        sizes = {segment.name: segment.end for own in kept.values() for segment in own.segments}
        return {name: size - begin for name, size in sizes.items() if (begin := self._begin(name)) is not None}

    async def read(self, name: str, offset: int) -> bytes:
        return await self._source.read(name, offset + (self._begin(name) or 0))

    def advanced_by(self, copies: Path) -> Progress:
        """Return the progress advanced to the end of the copied trace files in the directory `copies`."""
        positions = dict(self.progress.positions)
        for file in sorted(copies.glob("*.ndjson"), key=lambda file: _named(file.name)):
            node, incarnation = _named(file.name)
            positions[node] = Position(incarnation, (self._begin(file.name) or 0) + file.stat().st_size)
        return msgspec.structs.replace(self.progress, positions=positions)

    def _begin(self, name: str) -> int | None:
        node, incarnation = _named(name)
        at = self.progress.positions.get(node, Position())
        if incarnation < at.incarnation:
            return None
        return at.offset if incarnation == at.incarnation else 0


def _named(name: str) -> tuple[str, int]:
    node, incarnation, _ = name.split(".")
    return node, int(incarnation)
