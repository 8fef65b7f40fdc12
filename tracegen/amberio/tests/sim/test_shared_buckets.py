"""Simulated shared buckets: TLC accepts the unmutated server's traces, and refuses forged ones and those of mutants."""

import json
import re
import shutil
from pathlib import Path

import pytest

from checker.support.resources import spec_file
from checker.tests.access import refusals_of
from checker.trace import manifest as manifests
from checker.verify import Options, verify
from tracegen.amberio.cluster.checking import check_log
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.simulator import simulate
from tracegen.amberio.targets.table import TARGETS
from tracegen.core.run_paths import RunPaths

ONE_JVM = Options(jvms=1)


def simulated(case: Case, root: Path) -> RunPaths:
    assert TARGETS["cluster:cache"].simulate(case, RunPaths(root)).found == ()
    return RunPaths(root)


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> RunPaths:
    return simulated(Case(1, scenario="shared-origin"), tmp_path_factory.mktemp("shared"))


@pytest.mark.deep
def test_a_run_is_the_same_each_time_and_takes_every_action_as_the_spec_allows(run: RunPaths, tmp_path: Path) -> None:
    again = simulated(Case(1, scenario="shared-origin"), tmp_path)
    assert again.cache_trace.read_bytes() == run.cache_trace.read_bytes()
    verdict = verify(run.root, ONE_JVM)
    assert verdict.status == "accepted", verdict
    actions = manifests.read(spec_file("spec/cache/manifest.toml")).kinds
    lacking = {each for each in verdict.replay.never_taken if each.split()[0] in actions}
    assert lacking <= {"Continue", "Spare", "WriteBack"}, "the next two tests take these"
    assert "Invalidate" in verdict.replay.never_taken


@pytest.mark.deep
def test_lists_of_a_store_with_snapshots_and_hidden_keys_are_as_the_spec_allows(tmp_path: Path) -> None:
    verdict = verify(simulated(Case(1, scenario="shared-origin-lists-snapshots"), tmp_path).root, ONE_JVM)
    assert verdict.status == "accepted", verdict
    assert {"Continue", "Spare"}.isdisjoint(verdict.replay.never_taken)


@pytest.mark.deep
def test_the_write_backs_after_the_return_of_a_replica_are_as_the_spec_allows(tmp_path: Path) -> None:
    verdict = verify(simulated(Case(1, scenario="shared-replica-returns"), tmp_path).root, ONE_JVM)
    assert verdict.status == "accepted", verdict
    assert "WriteBack" not in verdict.replay.never_taken


@pytest.mark.deep
@pytest.mark.parametrize(
    ("true", "forged", "action"),
    [
        ('"max_age_ms":500', '"max_age_ms":5000', "Answer"),
    ],
)
def test_tlc_refuses_a_forged_trace(run: RunPaths, true: str, forged: str, action: str, tmp_path: Path) -> None:
    copy = RunPaths(shutil.copytree(run.root, tmp_path / "run"))
    copy.cache_trace.write_text(re.sub(true, forged, run.cache_trace.read_text()))
    assert action in refused_actions(copy.root)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "action"),
    [
        ("publish-always-installs", "Publish"),
        ("publish-needs-no-majority", "Show"),
        ("read-needs-no-majority", "WriteBack"),
        ("agreement-needs-no-write-back", "Answer"),
        ("entry-outlives-its-ttl", "Read"),
        ("hit-uses-the-outage-limit", "Answer"),
        ("stale-called-a-hit", "Receive"),
    ],
)
def test_tlc_refuses_the_trace_of_a_mutant(mutant: str, action: str, tmp_path: Path) -> None:
    """TLC must refuse the first seed's run, whether or not a client has noticed the bug."""
    scenario = scenarios.find(catalogue.find(mutant).targets["cluster:cache"])
    simulate(scenario, 1, RunPaths(tmp_path), mutants=[mutant])
    assert action in refused_actions(tmp_path)


@pytest.mark.deep
@pytest.mark.parametrize(("term", "sent_after", "refused"), [(1, 3, []), (2, 3, ["Publish"]), (1, 2, ["Publish"])])
def test_tlc_refuses_an_entry_whose_term_has_ended_or_whose_note_is_late(
    term: int, sent_after: int, refused: list[str], tmp_path: Path
) -> None:
    events: list[dict[str, object]] = [
        {"event": "Begin", "max_age_ms": 0},
        {"event": "Route", "term": 1, "replicas": ["n1"]},
        {"event": "Note", "term": 1, "at_ms": 1},
        {"event": "Ask", "object": "a", "headers": "*"},
        {"event": "Route", "term": term, "replicas": ["n1"]},
        {"event": "Publish", "installs": True},
        {"event": "Store"},
        {"event": "Show"},
    ]
    events.insert(sent_after, {"event": "Dispatch"})
    log = RunPaths(tmp_path).cache_trace
    log.write_text("".join(json.dumps({"node": "n1", "key": "k", "request": "r"} | each) + "\n" for each in events))
    verdict = check_log(log, "spec/cache/manifest.toml")
    assert [each.event.action for each in refusals_of(verdict) if each.event] == refused


@pytest.mark.gate
def test_an_expired_entry_is_served_only_if_the_bucket_allows_it_and_the_client_is_told(tmp_path: Path) -> None:
    cases = [
        {"key": "right", "serves_stale": True, "is_stale": True},
        {"key": "not allowed", "serves_stale": False, "is_stale": True},
        {"key": "not told", "serves_stale": True, "is_stale": False},
    ]
    common = {"node": "n1", "key": cases, "term": 1, "replicas": ["n1"], "object": "a", "headers": "*", "client": 1}
    miss = {"request": "miss", "max_age_ms": 0, "at_ms": 0, "installs": True}
    hit = {"request": "hit", "max_age_ms": 9000, "at_ms": 5000, "is_list": False, "may_be_stale": True}
    exchange = ("Begin", "Route", "Note", "Dispatch", "Ask", "Route", "Publish", "Store")
    events: list[dict[str, object]] = [
        {"event": "SetTtl", "ttl_ms": 1000},
        *(miss | {"event": each} for each in exchange),
        *(hit | {"event": each} for each in ("Call", "Begin", "Route", "Read", "Answer", "Receive")),
    ]
    (log := tmp_path / "cache.ndjson").write_text("".join(json.dumps(common | each) + "\n" for each in events))
    refusals = refusals_of(check_log(log, "spec/cache/manifest.toml"))
    refused = {each.key: each.event.action for each in refusals if each.event}
    assert refused == {"not allowed": "Receive", "not told": "Receive"}


def refused_actions(root: Path) -> set[str]:
    return {each.event.action for each in refusals_of(verify(root, ONE_JVM)) if each.event}
