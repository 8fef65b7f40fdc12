"""The report of a run (run.json), whether the run is adequate as evidence, and its summary for the terminal."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.history import Fault, History
from checker.operations import describe_outcomes
from checker.report.summary import summary_line
from checker.run.run_file import require_known_formats
from checker.verdict.scope import counted
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Address

OPERATIONS_MIN: Final = 50
OVERLAPPING_MIN: Final = 50
"""The minimum number of operations during a fault. Where thousands of small runs count together, one is enough."""
PROBLEMS_SHOWN: Final = 5


class RecordedNode(msgspec.Struct, frozen=True):
    """The number and the addresses that a plug-in's `Node` had in a run."""

    number: int
    listen: dict[str, Address]
    advertised: dict[str, Address]
    routes: dict[str, Address]


class RunReport(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of run.json, which describes how a run was made and what happened in it.

    The checker's `ClusterRunFile` describes `final_readers` and `origin`. `write_run_file` adds the run's format
    number, its release and its specs.

    Attributes:
        inadequate: The reasons why the run tested too little to be accepted.
        problems: The failures outside the protocol, such as a node that ended by itself.
        stages: The duration of each stage, in seconds of real time.
        unchecked: Notes on what the final checks had to leave out.
        manifest: The manifest with which the checker checks the run.
        load_from_us: The time at which the clients began, on the run's clock.
        stopped: The nodes that were asked to stop at the end, and did so cleanly.
        clients: The number of each client's last operation.
        crashes: Messages about nodes that ended by themselves. Each refuses the run, even if `problems` lacks it.
        served_until_us: The last time at which a system that has not recovered was seen to serve.
        injected: The faults that took effect on real nodes, as entries of `[[faults]]` with their actual times and
            targets. A fault at a trace event keeps its trigger, and is moved to a slightly earlier time.
        cluster: The nodes of a plug-in that has the method `event`, so that their logs can be converted again.
        is_of_search: Whether the run is one of a search, over all of whose runs the required actions are counted.
    """

    id: str
    scenario: str
    description: str
    seed: int
    backend: str
    started_ms: int
    epoch_ms_at_zero_us: int
    duration_s: float
    nodes: tuple[str, ...]
    adequate: bool
    inadequate: list[str]
    problems: list[str]
    operations: dict[str, int]
    kinds: dict[str, int]
    stages: dict[str, float]
    versions: dict[str, str]
    unchecked: tuple[str, ...] = ()
    manifest: str = ""
    history_checked_by: str = ""
    load_from_us: int = 0
    stopped: tuple[str, ...] = ()
    clients: dict[str, int] = {}
    final_readers: tuple[str, ...] = ()
    origin: dict[str, Any] | None = None
    replication: dict[str, int] = {}
    mutants: tuple[str, ...] = ()
    system: str = ""
    options: dict[str, str] = {}
    crashes: list[str] = []
    served_until_us: int | None = None
    command: str = ""
    injected: list[dict[str, Any]] = []
    cluster: dict[str, RecordedNode] = {}
    is_of_search: bool = False


def command_line(arguments: Sequence[str], options: Mapping[str, str]) -> str:
    """Return `arguments` (as in `sys.argv`) as a shell command with secrets masked, or "" unless it is `tracegen`."""
    if not arguments or Path(arguments[0].removesuffix("/__main__.py")).name != "tracegen":
        return ""
    words = ["tracegen"]
    for word in arguments[1:]:
        name, _, value = word.removeprefix("--set=").partition("=")
        if name == "--keys" and value:
            words.append("--keys=***")
        else:
            words.append("***" if words[-1] == "--keys" else redacted(redacted(word, {name: value}), options))
    return shlex.join(words)


def read_report(run_paths: RunPaths) -> RunReport:
    """Read a run's run.json. Raise `HarnessError` if the file is missing or malformed.

    Raise `Incompatible` if the run has a newer format.
    """
    require_known_formats(run_paths.root)
    try:
        return msgspec.json.decode(run_paths.run.read_bytes(), type=RunReport)
    except (OSError, msgspec.MsgspecError) as error:
        raise HarnessError(f"{run_paths.root} is not the directory of a run: {error}") from error


@dataclass(frozen=True)
class RunEvidence:
    """The faults and counts of operations that decide whether a run tested enough to be accepted.

    `operations_min` operations must succeed, and `overlapping_min` must overlap each fault. Scenarios that list their
    operations use lower minimums. The faults named in `cut_short` were ended by a follow-up, and need no overlap.
    """

    injections: tuple[Fault, ...]
    outcomes: Mapping[str, int]
    writes_acknowledged: int
    operations_min: int = OPERATIONS_MIN
    overlapping_min: int = OVERLAPPING_MIN
    cut_short: Collection[str] = ()


def reasons_against(evidence: RunEvidence) -> list[str]:
    """Return the reasons why a run tested too little, such as a fault without effect, or [] if it is adequate."""
    reasons = []
    for injection in evidence.injections:
        if not injection.took_effect:
            reasons.append(f"{injection.name} had no effect: {injection.detail}")
        elif (injection.overlapping or 0) < evidence.overlapping_min and injection.name not in evidence.cut_short:
            reasons.append(
                f"{injection.name} overlapped only {counted(injection.overlapping or 0, 'operation')} of clients; "
                f"{evidence.overlapping_min} at least"
            )
    total = sum(evidence.outcomes.values())
    if evidence.outcomes.get("ok", 0) < evidence.operations_min:
        reasons.append(
            f"only {evidence.outcomes.get('ok', 0)} of {total} operations succeeded; {evidence.operations_min} at least"
        )
    if not evidence.writes_acknowledged:
        reasons.append("no write was acknowledged")
    return reasons


def read_faults(run_paths: RunPaths) -> list[Fault]:
    """Read only the faults from a history that the runner wrote, without the cost of decoding its operations."""
    lines = run_paths.history.read_bytes().splitlines()
    return [msgspec.json.decode(line, type=Fault) for line in lines if line.startswith(b'{"type":"fault"')]


def describe_run(report: RunReport) -> list[str]:
    """Return the lines of the terminal summary that describe a run's scenario and cluster."""
    copies = "; {factor} replicas, {min_write_replicas} must have a write" if report.replication else ""
    lines = [
        summary_line("scenario", f"{report.scenario}, seed {report.seed}: {report.description}"),
        summary_line("nodes", " ".join(report.nodes) + copies.format_map(report.replication)),
    ]
    if report.origin is not None:
        modes = " and ".join(sorted({mode.replace("_", "-") for mode in report.origin["modes"].values()} - {"none"}))
        lines.append(
            summary_line("origin", f"{modes} to {'a simulated S3' if report.backend == 'sim' else 'S3 (moto)'}")
        )
    if "links" in report.versions:
        lines.append(summary_line("links", report.versions["links"]))
    if report.mutants:
        lines.append(summary_line("mutants", f"{', '.join(report.mutants)}: broken on purpose"))
    return lines


def describe_record(report: RunReport, history: History) -> list[str]:
    """Return summary lines with the operations, faults and problems of a run that was recorded but not checked."""
    outcomes = describe_outcomes(history.operations)
    return [
        summary_line("operations", f"{len(history.operations):,} in {report.duration_s:g} s: {outcomes}"),
        *(summary_line("fault", f"{fault}: {fault.detail}") for fault in history.faults),
        *(summary_line("problem", problem) for problem in report.problems[:PROBLEMS_SHOWN]),
        *(summary_line("inadequate", reason) for reason in report.inadequate),
    ]


def describe_times(stages: Mapping[str, float]) -> str:
    """Return a labelled line with the duration of each stage. `stages` has seconds by name."""
    times = ", ".join(f"{name} {seconds:.1f} s" for name, seconds in stages.items())
    return summary_line("time", f"{times}; {sum(stages.values()):.1f} s in all")
