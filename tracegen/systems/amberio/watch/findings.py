"""All fast checks of a run, without TLC: its traces, its clients' history, and the problems that it reports.

An honest cluster must give no finding with any seed. TLC judges all runs with findings, and a sample of the others.
"""

from dataclasses import dataclass
from typing import Literal, get_args

from tracegen.core.run_paths import RunPaths
from tracegen.runner.report import RunReport
from tracegen.systems.amberio.watch.check import check_run
from tracegen.systems.amberio.watch.reached import Reached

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
    verdict, reached = check_run(run_paths)
    found = (
        Finding(by, each.key, each.name, each.explanation, each.event.position if each.event else 0)
        for by in get_args(By)
        for each in verdict.check(by).anomalies
    )
    return Findings(tuple(found), verdict.events, reached)
