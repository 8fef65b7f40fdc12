"""Runs an application without faults, to see that it works and to learn which requests it sends at each stage."""

from collections.abc import Sequence

from checker.systems.bucket.finding import headline
from checker.systems.bucket.log import Invoke
from tracegen.core.errors import HarnessError
from tracegen.systems.application.checks import operations_of
from tracegen.systems.application.naming import kind_of, learn_patterns
from tracegen.systems.application.planning import Baseline
from tracegen.systems.application.pool import USE_THE_BUCKET, TrialPool
from tracegen.systems.application.schedule import READ, REMOVE, Schedule, Stage
from tracegen.systems.application.stages import USUAL_WRITE, new_stages, survey_stage, surveyed_kinds, usual_stages
from tracegen.systems.application.trial import Trial


async def record_baseline(pool: TrialPool) -> tuple[Baseline, str]:
    """Run the survey and each stage. Return what they have shown, and why the survey has failed, or "" if it has not.

    A failed survey does not prevent the search of the usual stages.

    Raises:
        HarnessError: A stage fails or breaks a promise, or does not use the bucket.
    """
    description = pool.description
    stages = usual_stages(description)
    # Two equal runs show which keys are random. Only a removal sends requests that the usual write's trial has not.
    repeated = [stage for stage in stages if stage in (USUAL_WRITE, Stage((REMOVE,)))]
    schedules = map(Schedule, [survey_stage(description), *stages, *repeated])
    survey, *trials = await pool.run_all(schedules, with_protocol=True)
    for trial in trials:
        require_success(pool, trial)
    if failure := _survey_failure(pool, survey):
        pool.results.checks[survey.number] = []
        return _baseline(pool, trials), failure
    require_success(pool, survey)
    baseline = _baseline(pool, trials)
    usual = (each for stage, sent in baseline.sent.items() for each in sent if each.invoke.client == stage.client)
    surveyed = surveyed_kinds(description, survey.sent(description.model), baseline.patterns)
    further = list(new_stages(surveyed, (kind_of(each, baseline.patterns) for each in usual)))
    for trial in await pool.run_all(map(Schedule, 2 * further), with_protocol=True):
        require_success(pool, trial)
        trials.append(trial)
    baseline = _baseline(pool, trials)
    surveyed = surveyed_kinds(description, survey.sent(description.model), baseline.patterns)
    return baseline._replace(surveyed={kind for kinds in surveyed.values() for kind in kinds}), ""


def require_success(pool: TrialPool, trial: Trial) -> None:
    """Raise HarnessError unless a trial without faults has used the bucket, and has kept every promise."""
    description, stage = pool.description, trial.schedule.stage
    if failure := pool.failure_without_faults(trial):
        raise HarnessError(failure)
    requests = [each.invoke.request for each in trial.sent(description.model) if each.invoke.client == stage.client]
    if stage == USUAL_WRITE and not any(each.written_keys for each in requests):
        function = description.model.write_function
        raise HarnessError(f"{description.file}: `{function}` never wrote to the bucket; {USE_THE_BUCKET}")
    if stage.steps == (READ,) and not requests:
        raise HarnessError(f"{description.file}: `read` never contacted the bucket; {USE_THE_BUCKET}")
    operations = operations_of(trial, description.model)
    for check in pool.results.checks[trial.number]:
        for text in (*(headline(each, operations) for each in check.anomalies), *check.reasons):
            raise HarnessError(
                f"{description.file}: the check '{check.name}' fails without any fault in '{stage}': {text}"
            )


def _survey_failure(pool: TrialPool, survey: Trial) -> str:
    failed = next((each for each in survey.calls if not each.is_ok), None)
    if failed is None:
        return ""
    function = pool.description.model.write_function
    writes = sum(each.call.function == function for each in survey.calls[: survey.calls.index(failed)])
    return (
        f"`{failed.call.function}` fails without any fault after {writes} writes, so the later life of the application "
        f"was not searched; correct that, or lower the description's `survey_writes`: {failed.reply.error}"
    )


def _baseline(pool: TrialPool, trials: Sequence[Trial]) -> Baseline:
    firsts: dict[Stage, Trial] = {}
    equal_runs = []
    for trial in trials:
        if (first := firsts.setdefault(trial.schedule.stage, trial)) is not trial:
            equal_runs.append((_keys(first), _keys(trial)))
    sent = {stage: trial.sent(pool.description.model) for stage, trial in firsts.items()}
    return Baseline(sent, learn_patterns(equal_runs), has_shared_files=any(each.has_shared_files for each in trials))


def _keys(trial: Trial) -> list[str]:
    return [event.request.key for event in trial.log.events if isinstance(event, Invoke)]
