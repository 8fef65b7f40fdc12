"""The process backend against stub nodes: real processes, real signals, real sockets."""

import asyncio
import os
import signal
import stat
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import pytest
import yaml

from impl.tests.waiting import WAIT_S, until
from tracegen.amberio.tests.stub import stub_cluster
from tracegen.core.errors import HarnessError


def test_each_node_dials_the_others_through_proxies_and_keeps_its_secret_to_itself(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path, 3):
            file = tmp_path / "config" / "n1" / "config.yaml"
            assert stat.S_IMODE(file.stat().st_mode) == 0o600
            config = yaml.safe_load(file.read_text())
            assert set(config["routes"]) == {"n2", "n3"}
            own = {node["node_id"]: node["advertise_addr"] for node in config["initial_cluster"]["nodes"]}
            assert all(address != own[node] for node, address in config["routes"].items())
            assert config["trace"]["directory"] == str(tmp_path / "traces")

    asyncio.run(main())


def test_a_node_can_be_killed_and_comes_back_on_its_own_port(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            assert cluster.state("n1") == "running"
            assert await cluster.kill("n1") == -signal.SIGKILL
            assert cluster.state("n1") == "gone"
            assert (await cluster.probe_link("n2", "n1", WAIT_S)).result == "broken"
            assert cluster.unexpected_deaths() == []
            await cluster.start_node("n1")
            assert (await cluster.probe_link("n2", "n1", WAIT_S)).result == "answered"

    asyncio.run(main())


def test_a_paused_node_is_seen_paused_and_its_links_stall(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            cluster.pause("n1")
            await until(lambda: cluster.state("n1") == "paused")
            assert (await cluster.probe_link("n2", "n1", 0.15)).result == "stalled"
            cluster.resume("n1")
            assert (await cluster.probe_link("n2", "n1", WAIT_S)).result == "answered"

    asyncio.run(main())


def test_an_unexpected_exit_of_a_node_is_reported(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            os.kill(cluster.processes["n2"].pid, signal.SIGKILL)
            await until(lambda: cluster.state("n2") == "gone")
            (line,) = cluster.unexpected_deaths()
            assert line.startswith("n2 ended by itself with exit code -9")

    asyncio.run(main())


def test_a_node_that_cannot_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        monkeypatch.setenv("AMBERIO_STUB_EXIT", "2")
        with pytest.raises(HarnessError, match=r"ended by itself with exit code 2\n.*exiting on request"):
            async with stub_cluster(tmp_path):
                pass

    asyncio.run(main())


def test_a_clean_stop_reports_no_problem_and_removes_the_disks(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path) as cluster:
            cluster.pause("n1")  # a paused node must be resumed before it can stop
            assert await cluster.terminate("n2") == 0
            assert (tmp_path / "disks" / "n1").is_dir()
            assert await cluster.stop() == []
            assert not (tmp_path / "disks").exists()

    asyncio.run(main())


def test_disks_are_kept_when_asked_to(tmp_path: Path) -> None:
    async def main() -> None:
        async with stub_cluster(tmp_path, keep=True):
            pass
        assert (tmp_path / "disks" / "n1").is_dir()

    asyncio.run(main())


@pytest.mark.deep
@pytest.mark.skipif(sys.platform != "linux", reason="the kernel's parent-death signal is Linux's")
def test_nodes_die_with_a_harness_that_is_killed(tmp_path: Path) -> None:
    script = textwrap.dedent(
        """
        import asyncio, os, sys
        from pathlib import Path
        from tracegen.amberio.tests.stub import stub_cluster

        async def main():
            async with stub_cluster(Path(sys.argv[1])) as cluster:
                print(*(one.pid for one in cluster.processes.values()), flush=True)
                os.kill(os.getpid(), 9)

        asyncio.run(main())
        """
    )
    root = str(Path(__file__).parents[3])
    ended = subprocess.run(
        [sys.executable, "-c", script, str(tmp_path)], capture_output=True, text=True, check=False, cwd=root
    )
    assert ended.returncode == -signal.SIGKILL
    pids = ended.stdout.split()
    assert len(pids) == 2
    end_s = time.monotonic() + 60
    while any(_runs(pid) for pid in pids) and time.monotonic() < end_s:
        time.sleep(0.02)
    assert not any(_runs(pid) for pid in pids)


def _runs(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False
