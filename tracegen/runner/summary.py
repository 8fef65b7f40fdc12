"""Summarises a run in a few lines of text."""

from collections.abc import Mapping
from typing import Final

from checker.history import History
from checker.operations import describe_outcomes
from tracegen.core.run_paths import RunPaths
from tracegen.runner.report import RunReport

WIDTH: Final = 11
PROBLEMS_SHOWN: Final = 5


def of_run(report: RunReport) -> list[str]:
    """The scenario and the cluster."""
    copies = "; {factor} replicas, {min_write_replicas} must have a write" if report.replication else ""
    lines = [
        line("scenario", f"{report.scenario}, seed {report.seed}: {report.says}"),
        line("nodes", " ".join(report.nodes) + copies.format_map(report.replication)),
    ]
    if report.archive is not None:
        modes = " and ".join(sorted({mode.replace("_", "-") for mode in report.archive["modes"].values()} - {"none"}))
        lines.append(line("archive", f"{modes} to {'a simulated S3' if report.backend == 'sim' else 'S3 (moto)'}"))
    if "links" in report.versions:
        lines.append(line("links", report.versions["links"]))
    if report.mutants:
        lines.append(line("mutants", f"{', '.join(report.mutants)}: broken on purpose"))
    return lines


def of_record(report: RunReport, history: History) -> list[str]:
    """What happened, for a run that is not checked."""
    outcomes = describe_outcomes(history.operations)
    return [
        line("operations", f"{len(history.operations):,} in {report.duration_s:g} s: {outcomes}"),
        *(line("fault", f"{fault}: {fault.detail}") for fault in history.faults),
        *(line("problem", problem) for problem in report.problems[:PROBLEMS_SHOWN]),
        *(line("inadequate", reason) for reason in report.inadequate),
    ]


def of_time(stages: Mapping[str, float], run_paths: RunPaths) -> list[str]:
    """How long each stage took, and where to find the report."""
    times = ", ".join(f"{name} {seconds:.1f} s" for name, seconds in stages.items())
    where = line("report", str(run_paths.html)) if run_paths.html.exists() else line("run", str(run_paths.root))
    return [line("time", f"{times}; {sum(stages.values()):.1f} s in all"), where]


def line(title: str, text: str) -> str:
    """A titled line of a summary; the text may have several lines."""
    indented = text.replace("\n", "\n" + " " * WIDTH)
    return f"{title:{WIDTH}}{indented}"
