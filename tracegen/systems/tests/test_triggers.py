"""Faults on real nodes begin at the events that the nodes log."""

import asyncio
import json
import math
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from checker.history import Fault
from tracegen.core.errors import HarnessError, ScenarioError
from tracegen.core.history import RunClock
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import Node, System
from tracegen.faults import triggers
from tracegen.faults.events import WatchedEvent, rare_trigger
from tracegen.faults.schedule import armed_early
from tracegen.faults.watcher import EventWatcher
from tracegen.runner.report import RunReport, read_faults
from tracegen.runner.run import record
from tracegen.runner.scenario_file import to_toml
from tracegen.search.shrink.rerunning import injected_schedule
from tracegen.systems.loading import TOY, default_scenario, load, scenario_for

EVENTS = """
[[events]]
pattern = '^stored'
event = '{"event": "Store", "is_new": true}'
"""
MANIFEST = """
name = "toy"
canary = [{ event = "Store", field = "is_new" }]
spec = { module = "Toy" }
event.Store = { action = "Store", fields = { is_new = "bool" }, branches = ["is_new"] }
event.Never = { action = "Never" }
"""
NATIVE = 'start = { event = "Start", version_field = "format", version = 1 }'


def toy(folder: Path, log: str = 'log.event = "event"') -> System:
    """Return the toy store with a manifest. Only its primary, n1, logs Store."""
    shutil.copy(TOY / "server.py", folder)
    (folder / "system.toml").write_text(f'manifest = "toy.toml"\n{(TOY / "system.toml").read_text()}{EVENTS}')
    (folder / "toy.toml").write_text(MANIFEST + log)
    (folder / "Toy.tla").write_text("---- MODULE Toy ----\n====\n")
    return load(str(folder))


def recorded(system: System, scenario: Scenario) -> tuple[RunReport, list[Fault]]:
    paths = RunPaths(system.folder / "run")
    return asyncio.run(record(system, scenario, paths)), read_faults(paths)


def planned(system: System, *faults: FaultSpec) -> Scenario:
    return replace(default_scenario(system, duration_s=1.0, operations_per_fault=1), rotation=None, faults=faults)


def line(**fields: object) -> str:
    return json.dumps({"event": "Store", "is_new": True, **fields}) + "\n"


def watched(system: System, name: str, before: str, after: str) -> WatchedEvent:
    """Return the first event for a fault that begins to wait 1 s into a run. The file gets `after` at 2 s."""
    folder, readings_s = system.folder, [0.0]
    system.cluster = {node: Node(node, 1, {}, {}, {}, folder, folder, folder / node, folder) for node in system.nodes}
    watcher = EventWatcher(system, default_scenario(system), folder, RunClock(lambda: readings_s[-1], epoch_ms=0))

    async def watch() -> WatchedEvent:
        (folder / name).write_text(before)
        readings_s.append(1.0)
        first = asyncio.create_task(watcher.first(lambda _: True))
        await asyncio.sleep(0)
        (folder / name).write_text(before + after)
        readings_s.append(2.0)
        asyncio.get_running_loop().call_soon(watcher.stop)
        await watcher.run()
        return await asyncio.wait_for(first, 5)

    return asyncio.run(watch())


def test_an_old_or_malformed_line_is_no_trigger_but_one_that_is_written_in_halves_is(tmp_path: Path) -> None:
    new = line(node="n2")
    assert watched(toy(tmp_path, NATIVE), "a.ndjson", line(node="n1") + "{\n" + new[:9], new[9:]).node == "n2"


@pytest.mark.parametrize(("time_ms", "logged_us"), [(1500, 1_499_000), (None, 1_000_000), (60_000, 1_000_000)])
def test_an_event_dates_from_a_plausible_stamp_or_else_from_the_previous_poll(
    time_ms: int | None, logged_us: int, tmp_path: Path
) -> None:
    assert watched(toy(tmp_path, NATIVE), "n1.1.ndjson", "", line(time_ms=time_ms)).logged_us == logged_us


def test_a_log_is_read_as_its_manifest_says(tmp_path: Path) -> None:
    system = toy(tmp_path, 'log = { files = "*.jsonl", event = "what", node = "at.host", where = { level = 1 } }')
    lines = (line(what="Never", at={"host": host}, level=level) for level, host in enumerate(("n1", "n3")))
    event = watched(system, "all.jsonl", "", "".join(lines))
    assert (event.kind, event.node) == ("Never", "n3")


def test_an_event_of_an_unknown_node_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(HarnessError, match="which of n1, n2, n3"):
        watched(toy(tmp_path), "all.ndjson", "", line())


def test_a_rare_branch_of_a_common_kind_is_rare(tmp_path: Path) -> None:
    assert watched(toy(tmp_path), "n1.ndjson", line() * 100, line(is_new=False)).mean_interval_s == 2.0


def test_a_second_of_common_events_seldom_pre_empts_a_rare_one() -> None:
    common = WatchedEvent("Send", "n1", logged_us=0, mean_interval_s=0.005)
    events = [*[common] * 200, WatchedEvent("Elect", "n1", logged_us=0, mean_interval_s=5.0)]
    draws = (rare_trigger(["n1"], ["Send", "Elect"], math.inf, str(seed)) for seed in range(200))
    drawn = [next((event.kind for event in events if is_drawn(event)), None) for is_drawn in draws]
    assert drawn.count("Elect") > 20 * drawn.count("Send")


def test_a_repeated_chain_is_armed_early_and_in_order() -> None:
    def at(at_s: float, waited_s: float) -> tuple[FaultSpec, WatchedEvent]:
        event = WatchedEvent("Elect", logged_us=0, mean_interval_s=1.0, waited_s=waited_s)
        return FaultSpec("kill", at_s, 2.0, when="any_event"), event

    repeated = armed_early([at(6.5, 5.0), at(1.5, 0.5), (FaultSpec("pause", 1.0, 2.0), None)])
    assert [(each.at_s, each.when) for each in repeated] == [(1.0, "at_once"), (1.05, "Elect"), (3.05, "Elect")]


@pytest.mark.parametrize(("log", "message"), [('log.format = "otlp"', "OTLP"), (NATIVE, "no event 'Stor'")])
def test_an_event_that_cannot_be_followed_is_refused_before_the_run(log: str, message: str, tmp_path: Path) -> None:
    system = toy(tmp_path, log)
    with pytest.raises(HarnessError, match=message):
        recorded(system, default_scenario(system, when=["Stor"]))


def test_a_scenario_names_events_only_if_its_system_has_a_manifest(tmp_path: Path) -> None:
    system, file = toy(tmp_path), tmp_path / "scenario.toml"
    file.write_text(to_toml(planned(system, FaultSpec("delay", 0.1, 0.1, when="Store"))))
    assert scenario_for(system, file).event_kinds() == ("Store", "Never")
    with pytest.raises(ScenarioError, match="has a `manifest`"):
        scenario_for(load("toy"), file)


@pytest.mark.gate
def test_a_planned_follow_up_ends_the_fault_in_its_way_and_hits_the_node_that_logged(tmp_path: Path) -> None:
    system, follow_up = toy(tmp_path), FaultSpec("partition", 0.6, 0.2, when="Store", follows_up=True)
    _, (first, second) = recorded(system, planned(system, FaultSpec("partition", 0.5, 20.0, target="n3"), follow_up))
    assert (second.nodes, second.event, second.late_ms is not None) == (("n1",), "Store", True)
    assert (first.end_us or math.inf) <= second.start_us


@pytest.mark.gate
def test_a_missing_event_makes_a_run_inadequate_unless_the_fault_is_a_follow_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(triggers, "WAIT_S_MAX", 0.1)
    monkeypatch.setattr(triggers, "FOLLOW_UP_TIMEOUT_S", 0.1)
    system, kill = toy(tmp_path), FaultSpec("kill", 0.1, 0.1, when="Never")
    report, _ = recorded(system, planned(system, kill, replace(kill, follows_up=True)))
    assert report.inadequate == ["kill-1 had no effect: no target logged Never within 0.1 s"]
    assert "kill-2 was left out" in report.unchecked[0]


@pytest.mark.gate
def test_the_follow_ups_of_a_rotation_can_be_repeated_as_planned_faults(tmp_path: Path) -> None:
    system = toy(tmp_path)
    recorded(system, default_scenario(system, ["pause"], 0.0, 1.0, when=["Store"]))
    _, follow_up, *_ = injected_schedule(system, RunPaths(tmp_path / "run")).faults
    assert (follow_up.when, follow_up.target, follow_up.follows_up) == ("Store", "random", True)


@pytest.mark.gate
def test_a_rotation_whose_event_never_comes_only_has_a_note(tmp_path: Path) -> None:
    system = toy(tmp_path)
    report, _ = recorded(system, default_scenario(system, ["pause"], 0.0, 0.2, when=["Never"]))
    assert (report.inadequate, report.unchecked) == ([], ("no fault began at Never: no such event was drawn",))
