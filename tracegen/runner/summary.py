"""Summarises a run in a few lines of text. Pure: reports in, lines out."""

from collections.abc import Sequence
from typing import Final

from checker.operations import Operation, describe_outcomes
from checker.report import as_text
from tracegen.core.run_paths import RunPaths
from tracegen.faults.inject import Injection
from tracegen.runner.checking import Checked
from tracegen.runner.report import RunReport

WIDTH: Final = 11
PROBLEMS_SHOWN: Final = 5


def of_run(report: RunReport, injections: Sequence[Injection], operations: Sequence[Operation]) -> list[str]:
    """The scenario, the faults, and whether the run is adequate as evidence."""
    copies = report.replication
    lines = [
        line("scenario", f"{report.scenario}, seed {report.seed}: {report.says}"),
        line(
            "nodes",
            f"{' '.join(report.nodes)}; {copies['factor']} replicas, {copies['min_write_replicas']} must have a write",
        ),
        line("operations", f"{len(operations):,} in {report.duration_s:g} s: {describe_outcomes(operations)}"),
    ]
    if report.archive is not None:
        modes = sorted({mode.replace("_", "-") for mode in report.archive.modes.values()} - {"none"})
        lines.insert(
            2,
            line("archive", f"{' and '.join(modes)} to {'a simulated S3' if report.backend == 'sim' else 'S3 (moto)'}"),
        )
    if "links" in report.versions:
        lines.append(line("links", report.versions["links"]))
    if report.mutants:
        lines.append(line("mutants", f"{', '.join(report.mutants)}: broken on purpose"))
    titles = ["faults", *[""] * len(injections)]
    load_us = report.load_from_us  # times shown to users begin with the load
    lines += [line(title, _fault(injection, load_us)) for title, injection in zip(titles, injections, strict=False)]
    lines += [line("problem", problem) for problem in report.problems[:PROBLEMS_SHOWN]]
    lines += [line("inadequate", reason) for reason in report.inadequate]
    return lines


def of_check(checked: Checked) -> list[str]:
    """The checker's verdict."""
    return [as_text(checked.verdict)]


def of_time(report: RunReport, checked: Checked | None, run_paths: RunPaths) -> list[str]:
    """How long each stage took, and where to find the report."""
    stages = dict(report.stages)
    if checked is not None:
        stages["verify"] = checked.seconds
    times = ", ".join(f"{name} {seconds:.1f} s" for name, seconds in stages.items())
    lines = [line("time", f"{times}; {sum(stages.values()):.1f} s in all")]
    if checked is not None and run_paths.html.exists():
        lines.append(line("report", str(run_paths.html)))
    else:
        lines.append(line("run", str(run_paths.root)))
    return lines


def line(title: str, text: str) -> str:
    """A titled line of a summary; the text may have several lines."""
    indented = text.replace("\n", "\n" + " " * WIDTH)
    return f"{title:{WIDTH}}{indented}"


def _fault(injection: Injection, load_us: int) -> str:
    hit = ", ".join(injection.nodes)
    span = f"{(injection.start_us - load_us) / 1e6:.1f} to {(injection.end_us - load_us) / 1e6:.1f} s"
    if not injection.bit:
        return f"{injection.nemesis} {hit}, {span}: DID NOT BITE: {injection.probe}"
    return f"{injection.nemesis} {hit}, {span}, during {injection.overlapping:,} operations: {injection.probe}"
