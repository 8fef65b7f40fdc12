"""The verdict on a search: its findings, and what it has and has not covered. No I/O."""

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from checker.bucket.finding import explain
from checker.bucket.replay import s3_check
from checker.scope import Detail, counted
from checker.verdict import Anomaly, Check, Verdict, run_check
from tracegen.systems.application.checks import operations_of
from tracegen.systems.application.description import Description
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.schedule import Schedule
from tracegen.systems.application.search import ATTEMPTS, Finding, SearchResults, SearchSettings
from tracegen.systems.application.trial import INITIAL_WRITER, SET_UP, Trial

SCHEDULES_FILE: Final = "schedules.ndjson"
REASONS_MAX: Final = 3


def search_verdict(
    results: SearchResults, description: Description, settings: SearchSettings, command: Sequence[str]
) -> Verdict:
    """Return the verdict on a search. `command` has the words that precede `--replay` in a finding's command."""
    replayed = [each for each in results.trials if each.number in results.replayed]
    reasons = results.unconfirmed[:REASONS_MAX]
    if not any(each.has_fired and each.schedule.injections for each in results.searched):
        advice = "check the requests that --replay names" if settings.replay else "allow more --minutes or --faults"
        reasons.append(f"no schedule's faults took effect; {advice}")
    return Verdict(
        checks=[
            *_application_checks(results, description, command),
            s3_check([each.log for each in replayed], [results.replayed[each.number] for each in replayed]),
            run_check((), reasons),
        ],
        about={"application": description.version or description.name},
        notes=[*_coverage(results, settings), Detail(f"time per schedule: {_times(results)}")],
        scope=results.scope,
    )


def schedule_records(results: SearchResults) -> Iterator[dict[str, object]]:
    """Yield the lines of `SCHEDULES_FILE`: one for each trial, and then one for each single fault that is untried."""
    for each in results.trials:
        yield {
            "trial": each.number,
            "schedule": str(each.schedule),
            "covered": each.has_fired,
            "rival_blocked": each.was_rival_blocked,
            "anomalies": sorted({name for check in results.checks[each.number] for name in check.anomaly_counts}),
            "application_us": each.application_us,
            "store_us": each.store_us,
            "harness_us": _harness_us(each),
        }
    yield from ({"schedule": str(each), "covered": False} for each in _untried(results))


def _application_checks(results: SearchResults, description: Description, command: Sequence[str]) -> Iterator[Check]:
    by_name = defaultdict[str, list[tuple[Trial, Check]]](list)
    for trial in results.trials:
        for check in results.checks[trial.number]:
            by_name[check.name].append((trial, check))
    for name, own in by_name.items():
        anomalies = [_explained(each, description, command) for each in results.findings if each.check.name == name]
        reasons = {reason: f"in '{trial.schedule}': {reason}" for trial, check in own for reason in check.reasons}
        if not anomalies and (failed := next((trial for trial, check in own if check.anomalies), None)):
            reasons[""] = f"'{failed.schedule}' failed the check '{name}', which is not a confirmed finding of its own"
        yield Check(
            name,
            anomalies,
            list(reasons.values())[:REASONS_MAX],
            promise=own[0][1].promise,
            observations=sum(check.observations for _, check in own),
            notes=list(dict.fromkeys(note for _, check in own for note in check.notes if note not in check.details)),
            model=own[0][1].model,
        )


def _explained(finding: Finding, description: Description, command: Sequence[str]) -> Anomaly:
    trial = finding.trial
    return explain(
        finding.anomaly,
        trial.log,
        [each for each in operations_of(trial, description.model) if each.client not in (SET_UP, INITIAL_WRITER)],
        promise=finding.check.promise,
        schedule=trial.schedule.in_words(),
        reproduced=finding.reproduced,
        attempts=ATTEMPTS,
        replay=shlex.join([*command, "--replay", str(trial.schedule)]),
    )


def _coverage(results: SearchResults, settings: SearchSettings) -> Iterator[str]:
    plan, fired = results.plan, {each.schedule for each in results.trials if each.has_fired}
    if stuck := [each for each in results.searched if each.stuck_calls]:
        yield (
            f"in {counted(len(stuck), 'schedule')}, a call did not end in time and was killed, such as "
            f"`{stuck[0].stuck_calls[0]}` in '{stuck[0].schedule}'"
        )
    if plan is None:
        yield "only the schedule of --replay was tried"
        return
    singles, pairs = len(fired.intersection(plan.singles)), sum(len(each.injections) > 1 for each in fired)
    yield (
        f"the search covered {singles:,} of {len(plan.singles):,} schedules with one fault, and "
        f"{pairs:,} with two; {SCHEDULES_FILE} lists them"
    )
    if results.ending:
        untried = _untried(results)
        left = f"{counted(len(untried), 'schedule')} with one fault" if untried else "further pairs of faults"
        yield f"not tried, because {results.ending}: {left}"
    if results.never_times_out:
        yield "applied-timeout is not covered, because a client was still waiting after the description's `timeout_s`"
    if unfired := [each.schedule for each in results.searched if not each.has_fired]:
        yield f"not covered, because the request did not come or did not allow the fault: {_by_fault(unfired)}"
    planned = {each.injections[0].fault for each in plan.singles}
    if impossible := [name for name in settings.faults if name not in planned]:
        yield f"the application sent no request at which these faults are possible: {', '.join(impossible)}"
    excluded = [name for name in FAULTS if name not in settings.faults] + ([] if settings.has_pairs else ["pairs"])
    if excluded:
        yield f"left out on request: {', '.join(excluded)}"
    if plan.equivalent:
        yield f"left out, because only independent requests change their order: {counted(plan.equivalent, 'schedule')}"
    if blocked := sum(each.was_rival_blocked for each in results.searched):
        yield f"in {counted(blocked, 'schedule')}, the rival was blocked or slow, and did not end within its window"
    if results.similar:
        yield f"{counted(results.similar, 'further schedule')} showed a reported anomaly at the same request"
    yield "a schedule has at most two faults and one rival, which never reads; the set-up and the views meet no faults"


def _untried(results: SearchResults) -> list[Schedule]:
    tried = {each.schedule for each in results.trials}
    return [each for each in results.plan.singles if each not in tried] if results.plan else []


def _by_fault(schedules: Iterable[Schedule]) -> str:
    counts = Counter(each.injections[-1].fault for each in schedules)
    return ", ".join(f"{name} ({counted(count, 'schedule')})" for name, count in counts.most_common())


def _harness_us(trial: Trial) -> int:
    return trial.total_us - trial.application_us - trial.store_us


def _times(results: SearchResults) -> str:
    totals_us = {
        "application": sum(each.application_us for each in results.trials),
        "store": sum(each.store_us for each in results.trials),
        "harness": sum(map(_harness_us, results.trials)),
        "TLC": results.tlc_s * 1e6,
    }
    return " + ".join(f"{us / 1e3 / len(results.trials):,.0f} ms {name}" for name, us in totals_us.items())
