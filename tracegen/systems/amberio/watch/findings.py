"""All fast checks of a run, without TLC: its traces, its clients' history, and the problems that it reports.

An honest cluster must give no finding with any seed. TLC judges all runs with findings, and a sample of the others.
"""

from dataclasses import dataclass
from functools import cache
from typing import Literal

from checker.history import amberio
from checker.resources import spec_file
from checker.run_file import read_run_file
from checker.trace import manifest
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.report import RunReport
from tracegen.systems.amberio.watch import events, guards, register, stripes
from tracegen.systems.amberio.watch.reached import Reached, reached_in

By = Literal["trace", "history", "run"]


@dataclass(frozen=True)
class Finding:
    """Something that must not happen. `by` is the check that reports it: of traces, of the history, or the run itself.

    `position` is that of the refused event in its path's trace, from 1; 0 if no event is refused.
    """

    by: By
    key: str
    rule: str
    text: str
    position: int = 0


@dataclass(frozen=True)
class Findings:
    """The findings in one run, the number of events in its traces, and what they reached."""

    found: tuple[Finding, ...]
    events: int
    reached: frozenset[Reached] = frozenset()

    @property
    def by(self) -> tuple[By, ...]:
        """The checks that have findings, in the order of the checks."""
        sides: tuple[By, ...] = ("trace", "history", "run")
        return tuple(side for side in sides if any(finding.by == side for finding in self.found))

    @property
    def first_refused(self) -> int:
        """The lowest position at which an object's trace is refused; 0 if none is."""
        return min((finding.position for finding in self.found if finding.position), default=0)


def look(run_paths: RunPaths, report: RunReport) -> Findings:
    """Check a completed run."""
    found, count, tuples = _in_traces(run_paths)
    faults = amberio.check(run_paths.root, _answers(report.manifest), about=read_run_file(run_paths.root))
    found += [Finding("history", fault.key, fault.rule, fault.text) for fault in faults]
    found += [Finding("run", "", "problem", problem) for problem in report.problems]
    return Findings(tuple(found), count, tuples)


@cache
def _answers(name: str) -> manifest.Answers | None:
    return manifest.read(spec_file(name)).answers


def _in_traces(run_paths: RunPaths) -> tuple[list[Finding], int, frozenset[Reached]]:
    try:
        files = events.load(run_paths.traces)
        violations = register.judge(files)
    except HarnessError as error:
        # traces that cannot be read or ordered prove nothing, so they count against the run
        return [Finding("trace", "", "order", str(error))], 0, frozenset()
    count = sum(map(len, files.values()))
    found = [Finding("trace", each.key, each.rule, str(each), each.position) for each in violations]
    found += [
        Finding("trace", event.stripe, guard, f"{type(event).__name__} {event.id} of {event.stripe}: not {guard}")
        for event, guard in stripes.judge(files)
    ]
    found += [
        Finding("trace", event.path, guard, f"Guard {event.id} of {event.path} does not follow {guard}")
        for event, guard in guards.judge(files)
    ]
    return found, count, reached_in(files)
