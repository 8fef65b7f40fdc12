"""All fast checks of a run, without TLC: its traces, its clients' history, and the problems that it reports.

An unmutated cluster must have no anomaly with any seed. TLC checks all refused runs, and a sample of the others.
"""

from functools import cache

from checker.history.amberio.model import find_anomalies
from checker.resources import spec_file
from checker.run_file import RunFile
from checker.trace import manifest
from checker.verdict import HISTORY, TRACE, Anomaly, Check, RefusedEvent, Verdict, run_check
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.watch import events, guards, register, stripes
from tracegen.systems.amberio.watch.reached import Reached, reached_in


def check_run(run_paths: RunPaths) -> tuple[Verdict, frozenset[Reached]]:
    """The verdict on a completed run, whether it is adequate or not, and what its traces reached."""
    run = RunFile.read(run_paths.root)
    trace, reached = _check_traces(run_paths)
    history = Check(HISTORY, find_anomalies(run_paths.root, _answers(run.manifest)))
    return Verdict(run=run.id, checks=[trace, history, run_check(run.problems)]), reached


@cache
def _answers(name: str) -> manifest.Answers | None:
    return manifest.read(spec_file(name)).answers


def _check_traces(run_paths: RunPaths) -> tuple[Check, frozenset[Reached]]:
    try:
        files = events.load(run_paths.traces)
        violations = register.judge(files)
    except HarnessError as error:
        # traces that cannot be read or ordered prove nothing, so they count against the run
        return Check(TRACE, [Anomaly("order", str(error))]), frozenset()
    found = [
        Anomaly(each.rule, str(each), key=each.key, event=RefusedEvent(id="", action="", position=each.position))
        for each in violations
    ]
    found += [
        Anomaly(guard, f"{type(event).__name__} {event.id} of {event.stripe}: not {guard}", key=event.stripe)
        for event, guard in stripes.judge(files)
    ]
    found += [
        Anomaly(guard, f"Guard {event.id} of {event.path} does not follow {guard}", key=event.path)
        for event, guard in guards.judge(files)
    ]
    return Check(TRACE, found, observations=sum(map(len, files.values()))), reached_in(files)
