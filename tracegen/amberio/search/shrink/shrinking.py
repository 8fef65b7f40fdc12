"""Shrinks the directory of a failing run to a small scenario that still fails in the same way."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.history import Fault
from checker.support.progress import Notify
from checker.systems.amberio.operations import ObjectOperation, read_operations
from checker.verdict import Check, Verdict
from checker.verdict.identity import Identity
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.shrink.attempts import Attempts
from tracegen.amberio.search.shrink.passes import renamed, smaller
from tracegen.amberio.search.shrink.recorded import FINAL_CLIENT, recorded
from tracegen.amberio.targets.case import findings
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.faults.registry import NEMESES
from tracegen.runner.report import read_faults, read_report
from tracegen.runner.scenario_file import to_toml

BUDGET_S: Final = 120.0


@dataclass(frozen=True)
class Shrunk:
    """The result of shrinking a run: the small scenario, how it fails, and the size of the original."""

    scenario: AmberioScenario
    mutants: tuple[str, ...]
    verdict: Verdict
    timeline: tuple[str, ...]
    operations_before: int
    faults_before: int
    runs: int
    seconds: float


def shrink(
    run_paths: RunPaths, budget_s: float = BUDGET_S, notify: Notify = lambda _: None, finding: Identity | None = None
) -> Shrunk:
    """Reduce a failing run of Amberio to a small scenario that fails in the same way in the simulator.

    `budget_s` is the approximate limit on CPU time. When it is used up, the smallest scenario so far is returned.
    That scenario has `finding`, or any of the run's findings if `finding` is None.

    Raises:
        HarnessError: The run has no anomaly, does not fail when it is replayed, or also fails without its mutants.
    """
    began_s = time.monotonic()
    report = read_report(run_paths)
    whole = recorded(run_paths)
    original, _ = check_run(run_paths)
    if finding:
        checks = (
            Check(own.name, [each for each in own.anomalies if each.identity == finding]) for own in original.checks
        )
        original = Verdict(checks=list(checks))
    if not original.anomalies:
        raise HarnessError(f"{run_paths.root}: nothing is wrong with this run; there is nothing to shrink")
    with Attempts(report.mutants, budget_s) as attempts:
        notify(f"{len(whole.operations)} operations, done again")
        attempts.aim_at(original, report.seed)
        start = attempts.failing(whole)
        if start is None and attempts.fails_unmutated(whole):
            raise HarnessError(
                f"{run_paths.root}: it fails without {', '.join(report.mutants)}, too; shrink a run without mutants"
            )
        if start is None:
            raise HarnessError(
                f"{run_paths.root}: the failure does not recur when the run is replayed operation by operation"
            )
        small = smaller(start, [anomaly.key for anomaly in original.anomalies], attempts)
        small = attempts.failing(renamed(small)) or small
        last = RunPaths(attempts.root / "last")
        verdict = attempts.verdict(small, last)
        lines = _timeline_of(last, small) if last.run.exists() else []
        return Shrunk(
            scenario=replace(
                small,
                description=f"Shrunk: {verdict.anomalies[0].explanation}" if verdict.anomalies else small.description,
            ),
            mutants=report.mutants,
            verdict=verdict,
            timeline=tuple(lines),
            operations_before=len(whole.operations),
            faults_before=len(whole.faults),
            runs=attempts.runs,
            seconds=round(time.monotonic() - began_s, 1),
        )


def _timeline_of(run_paths: RunPaths, scenario: AmberioScenario) -> list[str]:
    history = read_operations(run_paths.history)
    injections = read_faults(run_paths)
    return timeline(history, injections, read_report(run_paths).load_from_us, scenario.key_prefix)


def write(shrunk: Shrunk, file: Path) -> None:
    """Write a scenario file that reproduces the failure, with an explanation at the top."""
    small = shrunk.scenario
    command = " ".join(("tracegen run", file.name, "--backend sim", *(f"--mutant {name}" for name in shrunk.mutants)))
    preface = [
        f"Shrunk from {small.name}: of {shrunk.operations_before} operations and {shrunk.faults_before} faults, "
        f"{len(small.operations)} and {len(small.faults)} are left.",
        f"To see it fail: {command}",
        "",
        *shrunk.timeline,
        "",
        *first_findings(shrunk.verdict),
        "",
    ]
    file.write_text(to_toml(small, preface), encoding="utf-8")


# -- the timeline at the top of a shrunk scenario's file: who did what and when, and what is wrong

FINDINGS_SHOWN: Final = 4
_HOW: Final = {False: "", True: " as parts"}
_ASKED: Final = {
    "none": "",
    "absent": " if nothing is there",
    "exists": " if something is there",
    "generation_is": " if its generation is still what was last seen",
    "etag_is": " if it is still what was last seen",
    "etag_is_not": " if it is no longer what was last seen",
}


def timeline(
    history: Sequence[ObjectOperation], injections: Sequence[Fault], load_from_us: int, prefix: str
) -> list[str]:
    """Return a readable line for each operation and fault of a run, in the order of their start times.

    Times are relative to `load_from_us`, the start of the load, and keys are shown without `prefix`. A single last line
    stands for the final reads, in which every node is asked for every key.
    """
    entries = [
        (each.invoke_us, _operation(each, prefix)) for each in history if not each.client.startswith(FINAL_CLIENT)
    ]
    entries += [(each.start_us, _fault(each)) for each in injections]
    lines = [f"{(at_us - load_from_us) / 1e6:7.3f} s  {what}" for at_us, what in sorted(entries)]
    return [*lines, "    then     every node is asked for everything"]


def first_findings(verdict: Verdict) -> list[str]:
    """Return lines with a verdict's first `FINDINGS_SHOWN` anomalies and their checks, and a count of any others."""
    lines = list(findings(verdict)[:FINDINGS_SHOWN])
    more = len(verdict.anomalies) - FINDINGS_SHOWN
    return [*lines, f"(and {more} findings more)"] if more > 0 else lines


def _operation(operation: ObjectOperation, prefix: str) -> str:
    again = f", then {', then '.join(operation.tried[1:])}" if len(operation.tried) > 1 else ""
    node = (operation.tried[0] if operation.tried else operation.node) + again
    return f"{operation.client}/{operation.op} asks {node} to {_wanted(operation, prefix)}: {_response(operation)}"


def _wanted(operation: ObjectOperation, prefix: str) -> str:
    key = operation.path.removeprefix(prefix)
    if operation.kind == "list":
        return f"list everything, {operation.page} at a time"
    if operation.kind == "list_versions":
        return f"list every version, {operation.page} at a time"
    if operation.kind == "get":
        span = f" bytes {operation.span[0]} to {operation.span[1]}" if operation.span else ""
        return f"get {key}{_version(operation.of_version)}{span}{_ASKED[operation.condition]}"
    size = f" ({operation.size_bytes} bytes{_HOW[bool(operation.parts)]})" if operation.kind == "put" else ""
    if operation.kind == "copy":
        size = f" from {(operation.source or '').removeprefix(prefix)}"
    size += _version(operation.of_version)
    first = (operation.write_id or "").rpartition("-")[2]
    once_more = f" once more, as its write {first}" if first and first != str(operation.op) else ""
    return f"{operation.kind} {key}{size}{_ASKED[operation.condition]}{once_more}"


def _version(version: int | None) -> str:
    return "" if version is None else f" (version {version or 'null'})"


def _response(operation: ObjectOperation) -> str:
    if operation.outcome == "unknown":
        return "it never learns the outcome"
    if operation.outcome == "failed":
        return f"refused, {operation.status}" if operation.status else "no answer, and nothing done"
    for listed, what in ((operation.paths, "paths"), (operation.listed, "paths"), (operation.versions, "versions")):
        if listed is not None:
            return f"{len(listed)} {what}"
    match operation.status:
        case 404 if not operation.generation:
            return "there is nothing"
        case 404:
            return f"it is not there, generation {operation.generation}"
        case 405:
            return f"it is a delete marker, generation {operation.generation}"
        case 410:
            return f"it is deleted, generation {operation.generation}"
        case 304 | 412 | 416:
            return f"no, {operation.status}"
    return f"generation {operation.generation}"


def _fault(injection: Fault) -> str:
    lasted_s = ((injection.end_us or injection.start_us) - injection.start_us) / 1e6
    names = ", ".join(injection.nodes)
    return f"{names} {NEMESES[injection.kind].predicate}, for {lasted_s:.2f} s"
