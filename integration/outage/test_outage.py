"""Real clients keep working through three containers while the uplink is down (`make outage-test`)."""

import asyncio
import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest
from botocore.credentials import Credentials

from checker.verdict import TRACE, read_verdict
from integration.outage.jobs import five_jobs
from integration.outage.scenario import run_outage
from integration.support import other_stores
from integration.support.cluster import boto_client
from tracegen.amberio import CACHE_MANIFEST_NAME
from tracegen.amberio.cluster.checking import check_log
from tracegen.amberio.cluster.origin.s3 import BUCKET, KEY
from tracegen.amberio.tests.images import need_engine
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.containers
CASES: Final = [
    pytest.param(("moto", "refuses"), id="moto-refuses"),
    pytest.param(("moto", "silent"), id="moto-silent"),
    pytest.param(("minio", "refuses"), id="minio-refuses"),
]


@pytest.fixture(scope="module", params=CASES)
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> RunPaths:
    """Provide a checked run of the scenario, with an uplink that resets connections or one that drops everything."""
    need_engine()
    (store, outage), run_paths, address = request.param, RunPaths(tmp_path_factory.mktemp("outage") / "run"), None
    with ExitStack() as started:
        if store == "minio":
            address = "127.0.0.1", started.enter_context(other_stores.minio(tmp_path_factory.mktemp(store), *KEY))
            boto_client("s3", "http://{}:{}".format(*address), Credentials(*KEY)).create_bucket(Bucket=BUCKET)
        asyncio.run(run_outage(five_jobs(days=2, rows=2000, documents=5, samples=12), outage, run_paths, address))
    return run_paths


def test_jobs_have_the_same_results_without_an_uplink_and_with_one_node_down(run: RunPaths) -> None:
    verdict = read_verdict(run.verdict)
    assert verdict.status == "accepted", "\n".join(
        [*verdict.reasons, *(each.explanation for each in verdict.anomalies)]
    )
    assert {"cache", "pin", "register", "lookup", "pages"} <= set(verdict.replay.spec.split(" and "))
    assert verdict.replay.canary and verdict.replay.coverage["Answer"]["is_list=true"] > 0
    assert verdict.replay.coverage["BeginRound"]["is_exclusive=true"] > 0


def test_tlc_notices_if_a_pin_is_called_ready_with_one_copy(run: RunPaths, tmp_path: Path) -> None:
    events = [json.loads(line) for line in run.cache_trace.read_text().splitlines()]
    inspected = [
        part for event in events if event["event"] == "Inspect" and event["node"] == "n2" for part in event["key"]
    ]
    key = next(part["key"] for part in inspected if part["held"])
    for part in (each for each in inspected if each.get("key") == key):
        part["held"] = []
    assert refusals(events, tmp_path) == [(key, "Report")]


def test_tlc_notices_if_a_cached_list_after_the_restart_omits_an_object(run: RunPaths, tmp_path: Path) -> None:
    events = [json.loads(line) for line in run.cache_trace.read_text().splitlines()]
    restarted = max(number for number, event in enumerate(events) if event["event"] == "Restart")
    lists = (event for event in events[restarted:] if event["event"] == "Answer" and event["is_list"])
    omitted = next(part for event in lists for part in event["key"] if part["object"])
    omitted.update(object="", headers="*")
    assert refusals(events, tmp_path) == [(omitted["key"], "Answer")]


def refusals(events: list[Any], folder: Path) -> list[tuple[str, str | None]]:
    """Replay a forged trace of the cache, and return the key and the action of each refused event."""
    (forged := RunPaths(folder).cache_trace).write_text("".join(f"{json.dumps(event)}\n" for event in events))
    anomalies = check_log(forged, CACHE_MANIFEST_NAME).check(TRACE).anomalies
    return [(each.key, each.event and each.event.action) for each in anomalies]
