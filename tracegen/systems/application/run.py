"""The test of an application as one run of the runner: the store is the system, and the search is its workload."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from checker.support.progress import Notify
from checker.systems.bucket.log import BUCKET_FILE, write_logs
from checker.verdict import Verdict
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import System
from tracegen.core.workload import RunContext, Suite, Workload
from tracegen.runner.run import run
from tracegen.systems.application.clients import Application
from tracegen.systems.application.pool import TrialPool
from tracegen.systems.application.search import Search, SearchResults, SearchSettings
from tracegen.systems.application.verdict import SCHEDULES_FILE, schedule_records, search_verdict
from tracegen.systems.loading import default_scenario
from tracegen.systems.s3.session import S3Target


async def run_application(
    application: Application,
    settings: SearchSettings,
    store: System,
    target: S3Target,
    run_paths: RunPaths,
    command: Sequence[str],
    notify: Notify,
) -> Verdict:
    """Search an application's schedules, write the run's directory, and return the verdict.

    Args:
        target: The store's address and keys. If it has no URL, the first node of `store` is used.
        command: The words that precede `--replay` in the command that repeats a finding.

    Raises:
        HarnessError: The store cannot be used, or the application fails without any fault or never uses the bucket.
    """
    description, results = application.description, SearchResults()

    def running_target() -> S3Target:
        return replace(target, urls=target.urls or (f"http://{store.cluster[store.nodes[0]].address}",))

    async def check(paths: RunPaths) -> Verdict:
        write_logs((each.log for each in results.trials), paths.root / BUCKET_FILE)
        (paths.root / SCHEDULES_FILE).write_bytes(msgspec.json.Encoder().encode_lines(schedule_records(results)))
        return search_verdict(results, description, settings, command)

    scenario = replace(
        default_scenario(store, (), 0.0, 0.0, workload="app"),
        name=description.name,
        seed=settings.selection.seed,
        description="A search through the faults that S3 may cause at the application's requests.",
    )
    with TemporaryDirectory(prefix="tracegen-trials-", ignore_cleanup_errors=True) as directory:

        def workloads(context: RunContext) -> list[Workload]:
            pool = TrialPool(application, settings.jobs, running_target, Path(directory), context.recorder, results)
            return [Search(pool, settings, results, context.notify)]

        secrets = description.settings | target.secrets
        return await run(store, scenario, run_paths, suite=Suite(workloads, [check]), notify=notify, secrets=secrets)
