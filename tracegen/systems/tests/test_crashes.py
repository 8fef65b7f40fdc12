"""A node that ends by itself refuses its run, unless a fault explains the exit."""

import asyncio
import os
import resource
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from tracegen.backends import cluster as backend
from tracegen.backends.process import ProcessCluster
from tracegen.core.control import Control
from tracegen.core.errors import NotReady
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import ClientSession, Generator, Node, System
from tracegen.systems.loading import TOY
from tracegen.systems.tests.support import run_system, running
from tracegen.systems.toy.system import ToySystem


@pytest.fixture(autouse=True, scope="module")
def _no_core_files() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))


class Shell(System):
    """A node that runs `script`, which must create the file `ready`. By default, it exits with 0 on SIGUSR1."""

    nodes = ("n1",)
    script = "trap 'exit 0' USR1; touch ready; while :; do sleep 0.01; done"

    def command(self, node: Node) -> Sequence[object]:
        (node.home / "ready").unlink(missing_ok=True)
        return "sh", "-c", self.script

    def is_ready(self, node: Node) -> bool:
        return (node.home / "ready").exists()


async def _exit(cluster: ProcessCluster) -> None:
    os.kill(cluster.processes["n1"].pid, signal.SIGUSR1)
    while cluster.state("n1") != "gone":  # noqa: ASYNC110
        await asyncio.sleep(0.01)


async def _restart_with(cluster: ProcessCluster, script: str) -> None:
    system = cluster.system
    assert isinstance(system, Shell)
    await cluster.kill("n1")
    system.script = script
    with suppress(NotReady):
        await cluster.start_node("n1")
    del system.script


async def _play(cluster: ProcessCluster, step: str) -> None:
    match step:
        case "exit":
            await _exit(cluster)
        case "start":
            await cluster.start_node("n1")
        case "kill":
            await cluster.kill("n1")
        case "stop":
            await cluster.terminate("n1")
        case "fault":
            with cluster.may_end(["n1"], "disk_full"):
                pass
        case "exit-in-fault" | "exit-in-other-fault":
            with cluster.may_end(["n2" if "other" in step else "n1"], "disk_full"):
                await _exit(cluster)
        case "wait":
            await asyncio.sleep(1.2 * backend.EXIT_DELAY_S)
        case "refuse-start":
            await _restart_with(cluster, "exit 3")
        case "abort-in-start":
            await _restart_with(cluster, "kill -ABRT $$")
        case "abort-when-stopped":
            await _restart_with(cluster, f"trap 'kill -ABRT $$' TERM; {Shell.script}")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("steps", "crashes", "notes"),
    [
        ("exit", 1, 0),
        ("exit start exit start", 2, 0),
        ("kill start stop start", 0, 0),
        ("exit-in-fault start", 0, 1),
        ("exit-in-other-fault", 1, 0),
        ("exit fault", 1, 0),
        ("fault exit wait", 0, 1),
        ("fault wait exit", 1, 0),
        ("exit-in-fault start exit", 1, 1),
        ("refuse-start start", 0, 0),
        ("abort-in-start start", 1, 0),
        ("abort-when-stopped stop start", 1, 0),
    ],
)
def test_an_exit_is_a_crash_unless_a_fault_explains_it(
    steps: str, crashes: int, notes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "wait" in steps:
        monkeypatch.setattr(backend, "EXIT_DELAY_S", 1.0 if notes else 0.05)

    async def play() -> ProcessCluster:
        async with running(ProcessCluster(Shell("shell", tmp_path, {}), RunPaths(tmp_path))) as cluster:
            for step in steps.split():
                await _play(cluster, step)
        return cluster

    cluster = asyncio.run(play())
    assert (len(cluster.unexpected_deaths()), len(cluster.notes)) == (crashes, notes)


@pytest.mark.gate
def test_a_run_whose_node_dies_after_the_last_request_is_refused(tmp_path: Path) -> None:
    def step(session: ClientSession) -> None:
        session.invoke("write", key := session.key(), session.unique())
        session.invoke("read", key)

    def last(_: ClientSession) -> None:
        os.kill(int((tmp_path / "config/n1/pid").read_text()), signal.SIGUSR1)

    class Dying(ToySystem):
        def command(self, node: Node) -> list[object]:
            return ["sh", "-c", 'echo $$ > pid; exec "$@"', "sh", *super().command(node)]

        def own_faults(self) -> dict[str, Callable[[Control], str]]:
            return {"harmless": lambda _: "done"}

    system: System = Dying("dying", TOY, {})
    system.nodes, system.workloads = ["n1"], [Generator("dying", "register", step, last)]
    verdict = run_system(system, RunPaths(tmp_path), ["harmless"], fault_s=0.1)
    assert [str(each) for each in verdict.findings] == ["problem: _ ended by itself with exit code -10"]
