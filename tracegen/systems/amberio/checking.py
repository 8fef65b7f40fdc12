"""Checks the directory of a simulated run. Every target that writes traces calls `check_run`.

The checks are those of `checker verify`, in this process and with a TLC that stays alive between runs. The verdict is
adapted to a search in two ways. A refusal becomes one line, and is named after the condition that is false, so that a
shrinker can recognise the same failure. And a run that could not be checked fails, so that it is not overlooked.
"""

import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.history.amberio import claims
from checker.replay.explain import NOT_A_STEP
from checker.replay.replay import NO_CANARY
from checker.resources import spec_file
from checker.run_file import RunFile, earlier_parts
from checker.session import Session
from checker.verdict import HISTORY, TRACE, Anomaly, Check, Verdict, run_check
from checker.verify import NOTHING_TO_CHECK, Options, verify
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.reached import Reached, reached_by_run

HARNESS: Final = "harness"
"""In place of a check's name, for a run that the harness itself could not complete."""
TLC_TIMEOUT_S: Final = 240.0
MALFORMED: Final = "malformed-trace"


def check_run(run_paths: RunPaths) -> tuple[Verdict, frozenset[Reached]]:
    """Return the verdict on a completed run, whether it is adequate or not, and what its traces reached.

    Both include the run's earlier parts. A run without run.json and a history needs only its folder of traces.
    Raises HarnessError if this machine has no TLC.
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
    """Compare the fences and manifests of each part of a run with the one log of the origin, which outlasts the sites.

    Return no checks for a run whose history `checker verify` checks, because that includes this comparison.
    """
    parts = (*earlier_parts(run), run) if RunFile.read(run).history_checked_by else ()
    return [claims.check_site(RunPaths(part).traces, run / claims.RESPONSES) for part in parts]


def check_traces(run: Path) -> Verdict:
    """Return the verdict on only the nodes' traces in a run's directory."""
    return _verdict(RunPaths(run).traces)


def check_log(file: Path, manifest: str) -> Verdict:
    """Return the verdict on a log that run.json does not cover. `manifest` is a name such as spec/x/manifest.toml."""
    return _verdict(file, spec_file(manifest))


def share_tlc_with_forks() -> None:
    """Make later forks of this process use its TLC, instead of each starting one."""
    if resident := _session().tool.resident:
        resident.start()


def tlc_cpu_s() -> float:
    """Return the processor time of this process's resident TLC so far. `os.times` lacks it until that has ended."""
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
    """Verify a directory or a log. The result is the same each time: it has no timings or temporary paths."""
    options = Options(manifest, jvms=1, timeout_s=TLC_TIMEOUT_S, is_brief=True, session=_session())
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
    """Yield a failure for each check that was prevented. A run with too few events to check is only inadequate."""
    for check in verdict.checks:
        if check.anomalies or not (check.name == TRACE or (check.name == HISTORY and not check.model)):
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
