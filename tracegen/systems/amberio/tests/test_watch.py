"""The fast check of traces: it accepts what a cluster did, and refuses exactly what TLC refuses, at the same event."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from checker.replay.replay import Replay
from checker.tests.support import event_of
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.behaviours import by_key
from checker.trace.load import load
from checker.trace.order import linear_extension
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio.simulator import simulate
from tracegen.systems.amberio.tests.corruption import ComposedRun, Line, can_be_ordered, corrupted, stories
from tracegen.systems.amberio.watch.check import check_traces

pytestmark = pytest.mark.gate

NODES = ("n1", "n2", "n3")
STORIES = 160
REFUSED_AT_LEAST = 60
EVENTS_MAX = 120


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory, is_small: bool) -> list[RunPaths]:
    """Simulated runs with kills, restarts and a partition."""
    made = []
    for name in ("rolling-restarts", "kill-one", "minority-partition")[: 1 if is_small else None]:
        scenario = scenarios.find(name)
        run_paths = RunPaths(tmp_path_factory.mktemp(name))
        simulate(replace(scenario, workload=replace(scenario.workload, think_ms=40.0)), 5, run_paths)
        made.append(run_paths)
    return made


def test_what_a_cluster_did_is_accepted(runs: list[RunPaths]) -> None:
    for run_paths in runs:
        assert check_traces(run_paths.root).anomalies == []
        kinds = {each[0] for each in check_traces(run_paths.root).reached}
        assert kinds >= {"Claim", "Propose", "Promise", "Accept", "Read", "Acknowledge"}


def refused_by_tlc(run: Path) -> dict[str, str]:
    """What the checker refuses, by TLC or because of causes: each path with its first refused event."""
    manifest = manifests.read(manifests.find())
    traces = load(run, manifest)
    refused: dict[int, int] = {}
    with Replay(manifest, traces, tlc.locate(None), jvms=1) as replay:
        replay.start(by_key(traces, linear_extension(traces)))
        replayed = replay.finish()
        assert replayed.reasons == [] and not replayed.is_stopped
        for key, place in replayed.refused.items():
            assert place is not None
            refused[key] = place
        for key, fault in replay.broken_rules.items():
            refused[key] = min(fault.position, refused.get(key, fault.position))
        return {traces.keys[key]: traces.id(replay.behaviour(key)[place]) for key, place in refused.items()}


def asked_twice(baseline: list[list[Line]]) -> list[Line]:
    """A story in which a read's request arrives twice, and is answered twice."""
    story = next(story for story in baseline if any(line["event"] == "Report" for line in story))
    place = next(place for place, line in enumerate(story) if line["event"] == "Report")
    return [*story[: place + 1], dict(story[place]), *story[place + 1 :]]


@pytest.mark.deep
def test_what_it_refuses_tlc_refuses_at_the_same_event_and_only_that(runs: list[RunPaths], tmp_path: Path) -> None:
    draw = random.Random("corruption")
    baseline = stories(runs[0].root, EVENTS_MAX)
    composed = ComposedRun(NODES)
    wrong: dict[str, str] = {}
    for attempt in range(STORIES):
        what, lines = corrupted(draw.choice(baseline), draw)
        if can_be_ordered(lines):
            wrong[str(attempt)] = what
            composed.add(str(attempt), lines)
    composed.add("asked twice", asked_twice(baseline))
    composed.write(tmp_path / "run")
    fast = {violation.key: event_of(violation).id for violation in check_traces(tmp_path / "run").anomalies}
    slow = refused_by_tlc(tmp_path / "run")
    differ = [(what, fast.get(key), slow.get(key)) for key, what in wrong.items() if fast.get(key) != slow.get(key)]
    assert differ == []
    assert "asked twice" not in fast.keys() | slow.keys()
    assert REFUSED_AT_LEAST <= len(fast) < len(wrong)
