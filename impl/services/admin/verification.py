"""Verification of a snapshot of a running cluster's traces.

The checker runs as a separate process. The server never imports it.
"""

import asyncio
import importlib.util
import mmap
import os
from bisect import bisect_left
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from impl.base.errors import AmberioError, InternalError, NotYetBuilt, TooLarge
from impl.host.child_python import module_command, module_path
from impl.host.release import release
from impl.services.admin.snapshot import Line, TraceSource, decode_line, take_snapshot
from impl.storage.records import INCARNATIONS

BINS: Final = 90
REFUSALS_MAX: Final = 50
NICENESS: Final = 15
REPORT: Final = "report.html"
RESUME: Final = "resume.json"
CHECKPOINT: Final = "checkpoint.json"


class Refusal(msgspec.Struct):
    """The first event of a path that the specification does not allow, and why."""

    key: str
    event: str
    text: str
    time_ms: int = 0


class VerificationResult(msgspec.Struct, kw_only=True):
    """A summary of the checker's verdict on the traces of a cluster.

    `traces` and `events` are the numbers of paths and events that were checked. `skipped` counts the events that
    continuous verification left out because it does not know the past of their paths. `reasons` explains a status of
    "unchecked". `timeline` gives each node's number of events in equal intervals from `since_ms` to `until_ms`.
    """

    status: Literal["accepted", "refused", "unchecked"]
    events: int = 0
    skipped: int = 0
    traces: int = 0
    refused: list[Refusal] = []
    reasons: list[str] = []
    coverage: dict[str, dict[str, int]] = {}
    since_ms: int = 0
    until_ms: int = 0
    timeline: dict[str, list[int]] = {}


async def verify(
    source: TraceSource, run: Path, since_ms: int, on_stage: Callable[[str], None], bytes_max: float
) -> VerificationResult:
    """Check the whole history of each path that was used since `since_ms` against the specification.

    If the traces cannot be copied or checked, no error is raised: the result is "unchecked" and gives the reason. A
    refusal that a missing trace could explain is also reported as "unchecked".

    Args:
        run: The working directory, in which the copied traces and the file `REPORT` are left.
        on_stage: Called with a short description whenever a new stage of the work begins.
        bytes_max: The maximum total size of the traces.
    """
    try:
        files = await _copy(source, run, on_stage, bytes_max)
        began_ms = min(file.line_at(0).time_ms for file in files)
        members = await asyncio.to_thread(_ever_members, run)
        spec = "membership" if members else "register"
        verdict = await _check(run, spec, members, began_ms, f"--since-ms={since_ms}")
        _add_timeline(verdict, files, max(began_ms, since_ms))
    except (AmberioError, OSError, msgspec.DecodeError) as error:
        return VerificationResult(status="unchecked", reasons=[str(error)])
    if verdict.status != "accepted" and (removed := _untraced(members, files)):
        verdict.status = "unchecked"
        verdict.reasons.append(
            f"there is no trace of {', '.join(removed)}, which may explain all this; copy the trace directory of each "
            "node that was removed, and name it in `amberio verify --removed DIR`"
        )
    if verdict.status == "refused" and (missing := _missing(files)):
        verdict.status = "unchecked"
        verdict.reasons.append(
            f"there is no trace of {', '.join(missing)}, which may explain the refusals; tracing must be on from a "
            "cluster's first start, and all trace files must be kept"
        )
    return verdict


async def verify_piece(
    source: TraceSource, run: Path, spec: str, nodes: Collection[str], on_stage: Callable[[str], None], bytes_max: float
) -> VerificationResult:
    """Check the next piece of a cluster's traces, resuming from the checker's previous checkpoint.

    Empty traces are accepted, and leave no new checkpoint. If the traces are damaged or too large, or the checker
    fails, the result is "unchecked".

    Args:
        run: The working directory. The checker resumes from the file `RESUME` there, if it exists, and writes its new
            state to the file `CHECKPOINT`.
        spec: The folder in spec/ that contains the manifest, such as "register".
        nodes: The ids of the cluster's nodes.
        on_stage: Called with a short description whenever a new stage of the work begins.
        bytes_max: The maximum total size of the traces.

    Raises:
        AmberioError: A node does not respond, or has just restarted.
    """
    try:
        if not (files := await _copy(source, run, on_stage, bytes_max)):
            return VerificationResult(status="accepted")
        began_ms = min(file.line_at(0).time_ms for file in files)
        resume = [f"--resume={RESUME}"] if (run / RESUME).exists() else []
        verdict = await _check(run, spec, nodes, began_ms, f"--checkpoint={CHECKPOINT}", *resume)
        _add_timeline(verdict, files, began_ms)
    except msgspec.DecodeError as error:
        reason = f"a trace does not continue where it was last checked, as after a restore or a power cut: {error}"
        return VerificationResult(status="unchecked", reasons=[reason])
    except (NotYetBuilt, TooLarge, InternalError, OSError) as error:
        return VerificationResult(status="unchecked", reasons=[str(error)])
    return verdict


async def _copy(
    source: TraceSource, run: Path, on_stage: Callable[[str], None], bytes_max: float
) -> list["_TraceFile"]:
    if importlib.util.find_spec("checker") is None:
        raise NotYetBuilt("this installation has no checker; run `amberio verify` where pip has installed Amberio")
    on_stage("copying the traces")
    (run / "traces").mkdir(parents=True)
    await take_snapshot(source, run / "traces", bytes_max)
    on_stage("replaying them in TLC")
    return [_TraceFile(file) for file in sorted((run / "traces").iterdir()) if file.stat().st_size]


def _ever_members(run: Path) -> set[str]:
    """Return the ids of the members of all epochs in the traces, or an empty set if the membership never changed."""
    found: set[str] = set()
    for file in (run / "traces").iterdir():
        with file.open("rb") as lines:
            for entered in (msgspec.json.decode(line) for line in lines if b'"event":"Enter"' in line):
                found.update(entered["founders"], entered["serving"])
    return found


async def _check(run: Path, spec: str, nodes: Collection[str], began_ms: int, *options: str) -> VerificationResult:
    manifest = f"spec/{spec}/manifest.toml"
    described = {"id": "cluster", "manifest": manifest, "nodes": sorted(nodes), "traces_only": True}
    described |= {"release": release(), "epoch_ms_at_zero_us": began_ms}
    (run / "run.json").write_bytes(msgspec.json.encode(described))
    command = module_command("checker", "verify", ".", "--record", "--json", "--jvms=1", *options)
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, cwd=run, env=os.environ | module_path(), stdout=pipe, stderr=pipe
    )
    try:
        os.setpriority(os.PRIO_PROCESS, process.pid, max(NICENESS, os.getpriority(os.PRIO_PROCESS, 0)))
        printed, complaint = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.terminate()
    if not printed:
        raise InternalError(f"the checker ended with code {process.returncode}: {complaint[-500:].decode('latin-1')}")
    return _summarize(printed)


def _summarize(verdict_json: bytes) -> VerificationResult:
    """Reduce the checker's JSON verdict (checker/verdict/__init__.py) to the summary that the console shows."""
    verdict = msgspec.json.decode(verdict_json)
    unmade: dict[str, Any] = {"observations": 0, "anomalies": []}  # as for the traces of another release
    trace = next((check for check in verdict["checks"] if check["name"] == "trace"), unmade)
    return VerificationResult(
        status=verdict["status"],
        events=trace["observations"],
        skipped=verdict["replay"]["skipped_events"],
        traces=verdict["replay"]["traces"],
        refused=[
            Refusal(each["key"], each["event"]["id"], each["explanation"], each["event"]["time_ms"])
            for each in trace["anomalies"][:REFUSALS_MAX]
        ],
        reasons=[reason for check in verdict["checks"] for reason in check["reasons"]],
        coverage=verdict["replay"]["coverage"],
    )


class _TraceFile:
    """A memory-mapped trace file that is searched by bisection, because parsing it all would slow the node down."""

    def __init__(self, file: Path) -> None:
        self.name = file.stem
        self.node, _, incarnation = file.stem.partition(".")
        self.incarnation = int(incarnation)
        with file.open("rb") as opened:
            self._content = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
        self._offsets = range(len(self._content))
        self.last = self.line_at(self._offsets[-1])

    def line_at(self, offset: int) -> Line:
        return decode_line(self._content[self._content.rfind(b"\n", 0, offset) + 1 : self._content.find(b"\n", offset)])

    def cites(self, node: str) -> bool:
        """Return whether this trace refers to any event of the given node."""
        return self._content.find(f'"{node}.'.encode(), 0) >= 0

    def count_before(self, time_ms: int) -> int:
        offset = bisect_left(self._offsets, time_ms, key=lambda at: self.line_at(at).time_ms)
        return self.line_at(offset - 1).seq if offset else self.line_at(0).seq - 1


def _add_timeline(verdict: VerificationResult, files: Sequence[_TraceFile], since_ms: int) -> None:
    verdict.since_ms, verdict.until_ms = since_ms, max(since_ms, *(file.last.time_ms for file in files)) + 1
    edges_ms = [since_ms + (verdict.until_ms - since_ms) * step // BINS for step in range(BINS + 1)]
    for file in (file for file in files if file.last.time_ms >= since_ms):
        counts = verdict.timeline.setdefault(file.node, [0] * BINS)
        for step, (before, after) in enumerate(pairwise(map(file.count_before, edges_ms))):
            counts[step] += after - before


def _untraced(members: set[str], files: Sequence[_TraceFile]) -> list[str]:
    """Return the members that have no trace, although other traces refer to their events.

    A member that never started is left out, because its missing trace must not excuse a refusal.
    """
    absent = members - {file.node for file in files}
    return sorted(node for node in absent if any(file.cites(node) for file in files))


def _missing(files: Sequence[_TraceFile]) -> list[str]:
    """Return each "node.incarnation" that has no trace, although the next incarnation on the same disk has one."""
    earlier = {f"{file.node}.{file.incarnation - 1}" for file in files if file.incarnation % INCARNATIONS > 1}
    return sorted(earlier - {file.name for file in files})
