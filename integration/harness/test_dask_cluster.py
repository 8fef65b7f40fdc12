"""A Dask cluster of real processes gets the same results as this machine, even if a worker is killed.

If it fails, every kind of failure is reported in one line that says what to do.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

import checker.cli.main
import tracegen.cli.main
from checker.errors import CannotCheck
from checker.replay import replay
from checker.support import dask_cluster
from checker.support.dask_cluster import RemoteCall, connect
from checker.tests.conftest import LockRun
from integration.harness.dask_cluster import STOP_S, Farm, farm
from integration.support.cluster import wait_until
from integration.support.packages import ROOT

pytestmark = pytest.mark.deep

MUTANT = ("--mutant", "quorum-of-one")  # most seeds show it, so most runs are kept
SEEDS = "1..8"


@pytest.fixture(scope="module")
def scheduler(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Farm]:
    with farm(tmp_path_factory.mktemp("farm"), {"DASK_DISTRIBUTED__SCHEDULER__ALLOWED_FAILURES": "1"}) as started:
        yield started


@pytest.fixture
def two_workers(scheduler: Farm) -> Farm:
    """Two workers; those killed by an earlier test are restarted."""
    for name, process in tuple(scheduler.workers.items()):
        if process.poll() is not None:
            del scheduler.workers[name]
    scheduler.add(*{"one", "two"} - scheduler.workers.keys())
    return scheduler


@pytest.fixture
def lock(tmp_path: Path) -> LockRun:
    return LockRun(tmp_path)


def swarm(keep: Path, *arguments: str) -> tuple[int, dict[str, Any]]:
    """Run `tracegen sim`, and return its exit code and those results that do not depend on the order of runs."""
    result = CliRunner().invoke(
        tracegen.cli.main.app,
        ["sim", "--no-shrink", "--json", "--runs", str(keep), *MUTANT, *arguments],
    )
    assert result.stdout, result.stderr
    report = json.loads(result.stdout)
    totals = {key: report[key] for key in ("results", "faults", "coverage", "details")}
    findings = {json.dumps(each["identity"]): each["runs"] for each in report["findings"]}
    return result.exit_code, totals | {"refused": sorted(report["refused"]), "findings": findings}


def files(folder: Path) -> dict[str, bytes | None]:
    """Return the contents of all files below a folder, with None for folders. Timings are removed from run.json."""
    found = {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}
    for name, text in found.items():
        if name.endswith("run.json"):
            found[name] = json.dumps(json.loads(text or b"") | {"stages": {}}).encode()
    return found


def test_a_swarm_with_a_worker_killed_midway_gives_the_same_results_as_a_local_one(
    two_workers: Farm, tmp_path: Path
) -> None:
    arguments = ("--seeds", SEEDS)
    with two_workers.killed_midway("one"):
        there = swarm(tmp_path / "there", "--cluster", two_workers.address, *arguments)
    here = swarm(tmp_path / "here", "--jobs", "2", *arguments)
    assert there == here
    assert here[0] == 0 and sum(here[1]["results"].values()) == 8 and len(here[1]["refused"]) > 3
    # The runs that are kept end up here, identical to the byte. Which ones are kept depends on the order of their ends.
    kept = [name for name in here[1]["refused"] if all((tmp_path / side / name).exists() for side in ("here", "there"))]
    assert kept and all(files(tmp_path / "there" / name) == files(tmp_path / "here" / name) != {} for name in kept)


def verdict(lock: LockRun, *arguments: str) -> tuple[int, dict[str, Any]]:
    """Run `checker verify`, and return its exit code and its verdict without timings."""
    result = CliRunner().invoke(
        checker.cli.main.app,
        ["verify", str(lock.path), "--manifest", str(lock.manifest), "--jvms", "2", "--json", *arguments],
    )
    found = json.loads(result.stdout)
    del found["stages"]
    return result.exit_code, found


def test_a_big_trace_with_a_worker_killed_midway_gets_the_verdict_that_this_machine_gives(
    two_workers: Farm, lock: LockRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replay, "BATCH_EVENTS_MIN", 20)
    for door in range(4):  # two in each partition, and one of all four is refused
        lock.turns(10, f"door {door}", step=0 if door == 2 else 10)
    lock.write()
    with two_workers.killed_midway("two"):
        there = verdict(lock, "--cluster", two_workers.address)
    assert there == verdict(lock)
    assert there[0] == 1
    [refusal] = there[1]["checks"][0]["anomalies"]
    assert (refusal["key"], refusal["event"]["state"]) == ("door 2", {"holder": "none", "fence": "5"})


def test_a_call_that_kills_every_worker_is_named_and_given_up(two_workers: Farm) -> None:
    with (
        connect(two_workers.address) as cluster,
        pytest.raises(CannotCheck, match="seeds 1 to 3: given up after 2 deaths of workers at tcp://"),
    ):
        cluster.call(RemoteCall("seeds 1 to 3", os._exit, (1,)))


def test_a_call_times_out_if_the_cluster_has_lost_all_workers(
    two_workers: Farm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dask_cluster, "ALONE_S", 0.5)
    two_workers.kill("two")
    alone = f"the cluster at {two_workers.address} had no worker for 0.5 s"
    with connect(two_workers.address) as cluster, pytest.raises(CannotCheck, match=f"{alone} while it had seed 7;"):
        cluster.call(RemoteCall("seed 7", os._exit, (1,)))
    with pytest.raises(CannotCheck, match=f"{alone}; start some with `dask worker tcp:"), connect(two_workers.address):
        pass


def test_a_worker_with_other_code_is_refused_by_name(two_workers: Farm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dask_cluster, "code_digest", lambda packages: "other")
    with (
        connect(two_workers.address) as cluster,
        pytest.raises(CannotCheck, match=r"the worker tcp://127\.0\.0\.1:\d+: runs another Amberio"),
    ):
        cluster.call(RemoteCall("a sum", sum, ([1, 2],)))


def test_a_waiting_caller_gets_an_error_when_all_calls_are_cancelled(two_workers: Farm) -> None:
    with connect(two_workers.address) as cluster:
        stopping = threading.Timer(0.5, cluster.stop)
        stopping.start()
        with pytest.raises(CannotCheck, match="all running tasks are lost"):
            cluster.call(RemoteCall("a nap", time.sleep, (60,)))
        stopping.join()
        wait_until(lambda: not two_workers.busy())


def test_ctrl_c_ends_a_swarm_and_cancels_its_seeds(two_workers: Farm, tmp_path: Path) -> None:
    # a shell's background job, as CI may use, ignores SIGINT, and so do its children
    heeding = "import signal as s; s.signal(s.SIGINT, s.default_int_handler); import tracegen.__main__ as t; t.main()"
    command = [sys.executable, "-c", heeding, "sim", "--seeds", "1..9999", "--cluster", two_workers.address]
    with subprocess.Popen([*command, "--runs", str(tmp_path)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as sim:
        try:
            wait_until(lambda: len(two_workers.busy()) == 2)
            sim.send_signal(signal.SIGINT)
            output, _ = sim.communicate(timeout=STOP_S)
        finally:
            sim.kill()
    assert sim.returncode != 0 and b"Traceback" not in output, output
    wait_until(lambda: not two_workers.busy())


def test_pending_calls_fail_when_the_scheduler_dies(tmp_path: Path) -> None:
    with farm(tmp_path) as own:
        own.add("one")
        with connect(own.address) as cluster, pytest.raises(CannotCheck, match="is gone, and all running tasks"):
            killing = threading.Timer(0.5, own.scheduler.kill)
            killing.start()
            cluster.call(RemoteCall("a nap", time.sleep, (60,)))


def refused(lock: LockRun, tmp_path: Path, address: str, *more: str) -> list[str]:
    """Run `tracegen sim` and `checker verify` on an unusable cluster, and return their errors.

    Both must exit with 2.
    """
    lock.turns(1)
    lock.write()
    sim = CliRunner().invoke(
        tracegen.cli.main.app, ["sim", "--seeds", "1..2", "--runs", str(tmp_path / "kept"), "--cluster", address, *more]
    )
    arguments = ["verify", str(lock.path), "--manifest", str(lock.manifest), "--cluster", address, *more]
    check = CliRunner().invoke(checker.cli.main.app, arguments)
    assert (sim.exit_code, check.exit_code) == (2, 2), (sim.output, check.output)
    line = sim.stdout.splitlines()[-1]
    return [line, *(line for line in check.stdout.splitlines() if line.startswith("could not check"))]


@pytest.mark.parametrize(
    ("address", "why"),
    [
        ("tcp://127.0.0.1:{free}", "Timed out trying to connect to"),
        ("127.0.0.1:{mute}", "the listener does not respond"),
        ("smtp://there:1", "unknown address scheme 'smtp'"),
        ("no such host", "missing port number"),
    ],
)
def test_an_unreachable_scheduler_is_reported_in_one_line(
    lock: LockRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, address: str, why: str
) -> None:
    monkeypatch.setattr(dask_cluster, "CONNECT_S", 0.5)
    with socket.create_server(("127.0.0.1", 0)) as free, socket.create_server(("127.0.0.1", 0)) as mute:
        named = address.format(free=free.getsockname()[1], mute=mute.getsockname()[1])
        free.close()
        lines = refused(lock, tmp_path, named)
    assert len(lines) == 2
    assert all(f"no Dask scheduler answers at {named} ({why}" in line and "`dask scheduler`" in line for line in lines)


def test_the_address_of_a_worker_is_not_taken_for_that_of_the_scheduler(two_workers: Farm) -> None:
    address = next(iter(two_workers.client.scheduler_info()["workers"]))
    with pytest.raises(CannotCheck, match="it is the address of a Worker"), connect(address):
        pass


def test_without_dask_the_commands_say_what_to_install(
    lock: LockRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)
    lines = refused(lock, tmp_path, "tcp://127.0.0.1:1")
    assert len(lines) == 2 and all("pip install 'amberio[cluster]'" in line for line in lines)


def test_local_only_options_are_refused_with_a_cluster(lock: LockRun, tmp_path: Path) -> None:
    sim = CliRunner().invoke(tracegen.cli.main.app, ["sim", "--jobs", "2", "--cluster", "tcp://127.0.0.1:1"])
    assert sim.exit_code == 2 and "--jobs is for the processes of this machine" in sim.stderr
    lock.turns(1)
    arguments = ["verify", str(lock.write()), "--manifest", str(lock.manifest), "--tlc-jar", str(tmp_path / "a.jar")]
    check = CliRunner().invoke(checker.cli.main.app, [*arguments, "--cluster", "tcp://127.0.0.1:1"])
    assert check.exit_code == 2 and "--tlc-jar is a file of this machine" in check.stdout


def test_a_search_of_a_plugin_brings_its_findings_back(two_workers: Farm, tmp_path: Path) -> None:
    system = (f"--system={ROOT}/tracegen/search/tests/flawed", "--set=bug=bad-service", "--set=manifest=manifest.toml")
    short = ("--faults=kill", "--seconds=0", "--fault-seconds=0.1", "--seed=1", "--max-runs=2", f"--runs={tmp_path}")
    result = CliRunner().invoke(tracegen.cli.main.app, ["search", *system, *short, f"--cluster={two_workers.address}"])
    assert result.exit_code == 1 and "1 new finding in 2 of 2 runs" in result.stdout, result.output
    assert len(list(tmp_path.glob("search-flawed-1/flawed-?/traces/n1.ndjson"))) == 2
