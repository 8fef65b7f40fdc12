"""Checks the directory of a simulated run. Every target that writes traces calls `check_run`.

The checks are those of `checker verify`, in this process and with a TLC that stays alive between runs. The verdict is
adapted to a search in two ways. A refusal becomes one line, and is named after the condition that is false, so that a
shrinker can recognise the same failure. And a run that could not be checked fails, so that it is not overlooked.
"""

import os
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.replay.explain import NOT_A_STEP
from checker.replay.replay import NO_CANARY
from checker.replay.session import Session
from checker.run.provenance.choice import WhichSpecs
from checker.run.run_file import RunFile, earlier_parts
from checker.support.resources import spec_file
from checker.systems.amberio import claims
from checker.verdict import COMPATIBILITY, HISTORY, TRACE, Anomaly, Check, Verdict, run_check
from checker.verify import NOTHING_TO_CHECK, Options, verify
from tracegen.amberio.cluster.reached import Reached, reached_by_run
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

HARNESS: Final = "harness"
"""The check name under which a failure is reported if the harness itself could not complete or check the run."""
TLC_TIMEOUT_S: Final = 240.0
MALFORMED: Final = "malformed-trace"


class FailedRun(AssertionError):
    """The error with which a regression test fails. `findings` has the identities of its run's anomalies."""

    def __init__(self, message: str, anomalies: Iterable[Anomaly] = ()) -> None:
        super().__init__(message)
        self.findings = frozenset(each.identity for each in anomalies)


def check_run(run_paths: RunPaths) -> tuple[Verdict, frozenset[Reached]]:
    """Check a finished run, and return its verdict and the spec actions and states that its traces reached.

    The run is checked even if it exercised too little to count as evidence. Both results include the parts of the run
    in `earlier/`. A directory that has only traces, without `run.json` and a history, can be checked too.

    Raises:
        HarnessError: This machine cannot run TLC.
    """
    root = run_paths.root
    traced = [part for part in (*earlier_parts(root), root) if any(RunPaths(part).traces.glob("*.ndjson"))]
    try:
        reached = frozenset[Reached]().union(*map(reached_by_run, traced))
    except CannotCheck as error:  # the server wrote these traces, so that counts against it
        malformed = Check(TRACE, [Anomaly(MALFORMED, _relative(str(error), root))])
        return Verdict(checks=[malformed, run_check(RunFile.read(root).problems)]), frozenset()
    return _verdict(root).extended(*check_site_claims(root)), reached


def check_site_claims(run: Path) -> list[Check]:
    """Return a check for each part of a run, of what its traces claim about the origin's fences and manifests.

    A fence is the object that names the one site (cluster) that may write to the origin. The claims are compared with
    the run's single log of the origin's responses, which outlasts the sites. The result is empty if `checker verify`
    checks the run's history, because that includes this comparison.
    """
    parts = (*earlier_parts(run), run) if RunFile.read(run).history_checked_by else ()
    return [claims.check_site(RunPaths(part).traces, run / claims.RESPONSES) for part in parts]


def check_traces(run: Path) -> Verdict:
    """Check the nodes' traces in a run's directory against the spec, without the history, and return the verdict."""
    return _verdict(RunPaths(run).traces)


def check_log(file: Path, manifest: str) -> Verdict:
    """Check an event log that the run's `run.json` does not cover against a spec, and return the verdict.

    `manifest` names the file that maps the log's events to the spec, such as "spec/cache/manifest.toml".
    """
    return _verdict(file, spec_file(manifest))


def share_tlc_with_forks() -> None:
    """Start this process's long-lived TLC now, so that later forks share it instead of each starting their own."""
    if resident := _session().tool.resident:
        resident.start()


def tlc_cpu_s() -> float:
    """Return the CPU time that this process's long-lived TLC has used so far, or 0 if there is none.

    `os.times` does not include this time until TLC has exited.
    """
    resident = _session().tool.resident
    return resident.cpu_s if resident else 0.0


def own_cpu_s() -> float:
    """Return the processor time of this process, of its children that have ended, and of its resident TLC."""
    return sum(os.times()[:4]) + tlc_cpu_s()


@cache
def _session() -> Session:
    try:
        return Session()
    except CannotCheck as error:
        raise HarnessError(str(error)) from error


def _verdict(source: Path, manifest: Path | None = None) -> Verdict:
    """Check a directory or a log, and return a reproducible verdict, without timings or temporary paths."""
    options = Options(
        manifest, jvms=1, timeout_s=TLC_TIMEOUT_S, is_brief=True, session=_session(), specs=WhichSpecs.CURRENT
    )
    verdict = verify(source, options)
    checks = [replace(check, anomalies=[*map(_in_one_line, check.anomalies)]) for check in verdict.checks]
    return Verdict(checks=checks, replay=verdict.replay).extended(*_failures_to_check(verdict, source))


def _in_one_line(anomaly: Anomaly) -> Anomaly:
    if (event := anomaly.event) is None:
        return anomaly
    name, text = anomaly.name, anomaly.explanation.partition("\n")[0]
    if name in ("invariant", "property"):
        name = text.partition(f": {name}: ")[2]
    elif name == NOT_A_STEP and (false := next((each for each in event.conjuncts if each.holds is False), None)):
        name = " ".join(false.text.split())
        sides = f" (left: {false.left}; right: {false.right})" if false.left else ""
        text = f"{anomaly.key}: {event.action} {event.id} breaks: {name}{sides}"
    return replace(anomaly, name=name, explanation=text, event=replace(event, file=Path(event.file).name, context=[]))


def _failures_to_check(verdict: Verdict, source: Path) -> Iterator[Check]:
    """Yield a failed check for each reason why traces or history could not be checked, except too few events."""
    for check in verdict.checks:
        if check.anomalies or not (check.name in (TRACE, COMPATIBILITY) or (check.name == HISTORY and not check.model)):
            continue
        for reason in check.reasons:
            if reason.endswith((NO_CANARY, NOTHING_TO_CHECK)):
                continue
            if check.name == TRACE and str(source) in reason:  # it names the event that is at fault
                yield Check(TRACE, [Anomaly(MALFORMED, _relative(reason, source))])
            else:
                yield Check(HARNESS, [Anomaly("unchecked", reason)])


def _relative(text: str, folder: Path) -> str:
    return text.replace(f"{folder}/", "")
