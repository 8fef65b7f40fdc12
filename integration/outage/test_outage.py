"""Real clients keep working through three containers while the uplink is down (`make outage-test`)."""

import asyncio
import json
from pathlib import Path

import pytest

from checker.verdict import TRACE, read_verdict
from integration.outage.jobs import five_jobs
from integration.outage.scenario import run_outage
from tracegen.amberio import CACHE_MANIFEST_NAME
from tracegen.amberio.cluster.checking import check_log
from tracegen.amberio.tests.images import need_engine
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.containers


@pytest.fixture(scope="module", params=["refuses", pytest.param("silent", marks=pytest.mark.deep)])
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> RunPaths:
    """Provide a checked run of the scenario, with an uplink that resets connections or one that drops everything."""
    need_engine()
    run_paths = RunPaths(tmp_path_factory.mktemp("outage") / "run")
    asyncio.run(run_outage(five_jobs(days=2, rows=2000, documents=5, samples=12), request.param, run_paths))
    return run_paths


def test_jobs_have_the_same_results_without_an_uplink_and_after_all_nodes_have_restarted(run: RunPaths) -> None:
    verdict = read_verdict(run.verdict)
    assert verdict.status == "accepted", "\n".join(
        [*verdict.reasons, *(each.explanation for each in verdict.anomalies)]
    )
    assert {"cache", "register", "lookup", "pages"} <= set(verdict.replay.spec.split(" and "))
    assert verdict.replay.canary and verdict.replay.coverage["Answer"]["is_list=true"] > 0


def test_tlc_notices_if_a_cached_list_after_the_restart_omits_an_object(run: RunPaths, tmp_path: Path) -> None:
    events = [json.loads(line) for line in run.cache_trace.read_text().splitlines()]
    restarted = max(number for number, event in enumerate(events) if event["event"] == "Restart")
    lists = (event for event in events[restarted:] if event["event"] == "Answer" and event["is_list"])
    omitted = next(part for event in lists for part in event["key"] if part["object"])
    omitted.update(object="", headers="*")
    forged = RunPaths(tmp_path).cache_trace
    forged.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    anomalies = check_log(forged, CACHE_MANIFEST_NAME).check(TRACE).anomalies
    assert [(each.key, each.event and each.event.action) for each in anomalies] == [(omitted["key"], "Answer")]
