"""The verdict on a search: its findings, and what it has and has not covered. No I/O."""

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from checker.systems.bucket.finding import explain
from checker.systems.bucket.replay import s3_check
from checker.verdict import Anomaly, Check, KnownAnomalies, Verdict, run_check
from checker.verdict.known import HIDES_OTHERS
from checker.verdict.schedule_coverage import CoverageRow, ScheduleCoverage, Tally
from checker.verdict.scope import Detail, counted
from tracegen.core.redaction import redacted
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.checks import operations_of
from tracegen.systems.application.description import Description
from tracegen.systems.application.findings import ATTEMPTS, Finding
from tracegen.systems.application.naming import RequestKind
from tracegen.systems.application.planning import Plan, Shard
from tracegen.systems.application.schedule import CREATION, Schedule, Stage
from tracegen.systems.application.search import SearchResults, SearchSettings
from tracegen.systems.application.trial import Trial

SCHEDULES_FILE: Final = "schedules.ndjson"
REASONS_MAX: Final = 3


def search_verdict(
    results: SearchResults, description: Description, settings: SearchSettings, command: Sequence[str]
) -> Verdict:
    """Return the verdict on a search. `command` has the words that precede `--replay` in a finding's command."""
    replayed = [each for each in results.trials if each.number in results.replayed]
    coverage = _coverage(results, settings) if results.plan else ScheduleCoverage(is_replay=bool(settings.replay))
    return Verdict(
        checks=[
            *_application_checks(results, description, command),
            s3_check([each.log for each in replayed], [results.replayed[each.number] for each in replayed]),
            run_check((), _reasons(results, settings, coverage)),
        ],
        about={"application": description.version or description.name}
        | ({"seed": str(coverage.seed)} if results.plan else {}),
        notes=[*_limits(results, description, settings), *map(Detail, _times(results))],
        scope=results.scope,
        coverage=coverage,
    )


def schedule_records(results: SearchResults) -> Iterator[dict[str, object]]:
    """Yield the lines of `SCHEDULES_FILE`: one for each trial, and then one for each single fault that is untried."""
    first_pass = set(results.plan.first_pass if results.plan else ())
    for each in results.trials:
        yield {
            "trial": each.number,
            "schedule": str(each.schedule),
            "first_pass": each.schedule in first_pass,
            "covered": each.is_covered,
            "rival_blocked": each.was_rival_blocked,
            "failed_calls": [record.call.function for record in each.under_faults if not record.is_ok],
            "anomalies": sorted({anomaly.name for _, anomaly in results.anomalies(each)}),
            "application_us": each.application_us,
            "store_us": each.store_us,
            "harness_us": _harness_us(each),
        }
    for schedule in _untried(results):
        yield {"schedule": str(schedule), "first_pass": schedule in first_pass, "covered": False}


def _reasons(results: SearchResults, settings: SearchSettings, coverage: ScheduleCoverage) -> Iterator[str]:
    """Yield each reason why the search cannot be accepted, even without a finding."""
    yield from results.findings.unconfirmed[:REASONS_MAX]
    if results.survey_failure:
        yield results.survey_failure
    if coverage.first_pass_left and not results.findings.confirmed:
        left = counted(coverage.first_pass_left, "schedule")
        yield f"the first pass has {left} left, because {results.ending}; raise that limit, or use more shards"
    elif not any(each.is_covered and each.schedule.injections for each in results.searched):
        advice = "allow more --minutes or --faults" + (", or use fewer shards" if coverage.shard else "")
        advice = "check the requests that --replay names" if settings.replay else advice
        yield f"no schedule's faults took effect with a result that could be checked; {advice}"


def _application_checks(results: SearchResults, description: Description, command: Sequence[str]) -> Iterator[Check]:
    findings, by_name = results.findings, defaultdict[str, list[tuple[Trial, Check]]](list)
    for trial in results.trials:
        for check in results.checks[trial.number]:
            by_name[check.name].append((trial, check))
    known_names = {anomaly.name for matches in findings.known.values() for _, anomaly in matches}
    for name, own in by_name.items():
        anomalies = [_explained(each, description, command) for each in findings.confirmed if each.check.name == name]
        intact = [(trial, check) for trial, check in own if not results.anomalies(trial)]
        reasons = {reason: f"in '{trial.schedule}': {reason}" for trial, check in intact for reason in check.reasons}
        failed = next((trial for trial, check in own if check.anomaly_counts.keys() - known_names), None)
        if failed and not anomalies:
            reasons[""] = f"'{failed.schedule}' failed the check '{name}', which is not a confirmed finding of its own"
        known = [
            KnownAnomalies(entry.identity, entry.reason, len(matches), 0, matches[0][1])
            for entry, matches in findings.known.items()
            if matches[0][0] == name
        ]
        notes = [note for _, check in own for note in check.notes if note not in check.details]
        yield Check(
            name,
            anomalies,
            list(reasons.values())[:REASONS_MAX],
            promise=own[0][1].promise,
            observations=sum(check.observations for _, check in own),
            notes=list(dict.fromkeys(notes + ([HIDES_OTHERS] if known else []))),
            model=own[0][1].model,
            known=known,
        )


def _explained(finding: Finding, description: Description, command: Sequence[str]) -> Anomaly:
    trial = finding.trial
    return explain(
        finding.anomaly,
        trial.log,
        operations_of(trial, description.model),
        start_us=trial.stage_us or 0,
        outputs={client: redacted(text, description.settings) for client, text in trial.outputs.items()},
        promise=finding.check.promise,
        schedule=trial.schedule.in_words(),
        reproduced=finding.reproduced,
        attempts=ATTEMPTS,
        replay=shlex.join([*command, "--replay", str(trial.schedule)]),
    )


def _coverage(results: SearchResults, settings: SearchSettings) -> ScheduleCoverage:
    plan, selection = results.plan, settings.selection
    assert plan is not None
    tried = {each.schedule for each in results.trials}
    covered = {each.schedule for each in results.trials if each.is_covered}
    failed = {each.schedule for each in results.trials if results.anomalies(each)}

    def tally(schedules: Iterable[Schedule]) -> Tally:
        planned = set(schedules)
        return Tally(len(planned), len(planned & tried), len(planned & covered), len(planned & failed))

    return ScheduleCoverage(
        seed=selection.seed,
        shard="" if selection.shard == Shard() else str(selection.shard),
        first_pass=tally(plan.first_pass),
        first_pass_excluded=plan.first_pass_excluded,
        first_pass_s=results.first_pass_s and round(results.first_pass_s, 1),
        singles=tally(plan.singles),
        pairs_covered=sum(len(each.injections) > 1 for each in covered),
        rows=tuple(
            CoverageRow(str(stage), kind.function, str(kind), {fault: tally(own) for fault, own in cells.items()})
            for (stage, kind), cells in _table(plan).items()
        ),
    )


def _table(plan: Plan) -> dict[tuple[Stage, RequestKind], dict[str, list[Schedule]]]:
    """Return the schedules with one fault by their stage and kind of request, and then by their fault."""
    table: dict[tuple[Stage, RequestKind], dict[str, list[Schedule]]] = {row: {} for row in plan.kinds}
    for schedule, kind in plan.singles.items():
        table[schedule.stage, kind].setdefault(schedule.injections[0].fault, []).append(schedule)
    return table


def _limits(results: SearchResults, description: Description, settings: SearchSettings) -> Iterator[str]:
    plan, selection, declared = results.plan, settings.selection, description.declared
    if unchecked := sum(not each.is_checked for each in results.searched):
        yield f"in {counted(unchecked, 'schedule')}, `set_up` failed and could not be repeated, so nothing was checked"
    if killed := sum(each.has_killed_waiter for each in results.searched):
        yield f"in {counted(killed, 'schedule')}, a blocked client was killed, so that `recover` could run"
    if plan is None:
        return
    if unreached := ", ".join(f"{kind} in `{kind.function}`" for kind in plan.unreached):
        yield f"these requests of the survey met no faults, because no stage has sent them again: {unreached}"
    if results.ending:
        untried = _untried(results)
        left = f"{counted(len(untried), 'schedule')} with one fault" if untried else "further pairs of faults"
        yield f"not tried, because {results.ending}: {left}; {SCHEDULES_FILE} lists all schedules"
    if results.never_times_out:
        yield "applied-timeout is not covered, because a client was still waiting after the description's `timeout_s`"
    fired = {each.schedule for each in results.searched if each.has_fired}
    if unfired := {each.schedule: None for each in results.searched if each.schedule not in fired}:
        yield f"not covered, because the request did not come or did not allow the fault: {_by_fault(unfired)}"
    planned = {each.injections[0].fault for each in plan.singles}
    tried = {each.fault for trial in results.searched for each in trial.schedule.injections}
    if untried_faults := [name for name in selection.faults if name in planned - tried]:
        yield f"no schedule with these faults was tried: {', '.join(untried_faults)}"
    if impossible := [name for name in selection.faults if name not in plan.possible_faults | planned]:
        yield f"the application sent no request at which these faults are possible: {', '.join(impossible)}"
    excluded = [name for name in FAULTS if name not in selection.faults] + ([] if selection.has_pairs else ["pairs"])
    if excluded:
        yield f"left out on request: {', '.join(excluded)}"
    if plan.equivalent:
        yield f"left out, because only independent requests change their order: {counted(plan.equivalent, 'schedule')}"
    if blocked := sum(each.was_rival_blocked for each in results.searched):
        yield f"in {counted(blocked, 'schedule')}, the rival was blocked or slow, and did not end within its window"
    if outlasted := sum(map(_has_outlasted_fault, results.searched)):
        yield f"in {counted(outlasted, 'schedule')} with a lasting fault, no call failed"
    if results.findings.similar:
        yield f"{counted(results.findings.similar, 'further schedule')} showed a reported anomaly at the same request"
    for entry in settings.known:
        if entry not in results.findings.known:
            yield f"none of the schedules that were tried matched the known finding {entry.identity}"
    if declared.single_writer:
        yield "no two clients wrote at the same time, because the description sets `single_writer`"
    elif any(stage == CREATION for stage, _ in plan.kinds) and not declared.concurrent_set_up:
        yield "`set_up` met no rival, because the description does not set `concurrent_set_up`"
    yield f"a kind of request that first occurs after {declared.survey_writes} writes (`survey_writes`) meets no faults"
    yield "a schedule has at most two faults and one rival, which never reads; the views meet no faults"


def _has_outlasted_fault(trial: Trial) -> bool:
    is_lasting = any(FAULTS[each.fault].lasts_for for each in trial.schedule.injections)
    return is_lasting and trial.has_fired and all(each.is_ok for each in trial.under_faults)


def _untried(results: SearchResults) -> list[Schedule]:
    tried = {each.schedule for each in results.trials}
    return [each for each in results.plan.singles if each not in tried] if results.plan else []


def _by_fault(schedules: Iterable[Schedule]) -> str:
    counts = Counter(each.injections[-1].fault for each in schedules)
    return ", ".join(f"{name} ({counted(count, 'schedule')})" for name, count in counts.most_common())


def _harness_us(trial: Trial) -> int:
    return trial.total_us - trial.application_us - trial.store_us


def _times(results: SearchResults) -> Iterator[str]:
    if results.first_pass_s is not None:
        yield f"the first pass ended {results.first_pass_s:,.0f} s after the first set-up began"
    totals_us = {
        "application": sum(each.application_us for each in results.trials),
        "store": sum(each.store_us for each in results.trials),
        "harness": sum(map(_harness_us, results.trials)),
        "TLC": results.tlc_s * 1e6,
    }
    parts = (f"{us / 1e3 / len(results.trials):,.0f} ms {name}" for name, us in totals_us.items())
    yield f"time per schedule: {' + '.join(parts)}"
