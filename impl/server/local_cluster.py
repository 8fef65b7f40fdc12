"""Runs several nodes on one machine, each in its own process. They start together, and stop together on Ctrl-C."""

import asyncio
import ctypes
import shlex
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import urllib3

from impl.config.cluster import Replication
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.environment import RealClock
from impl.host.progress import progress
from impl.server.program import complain
from impl.server.stopping import StopSignals

HEALTH: Final = "/_/api/v1/healthz"
RESPONSE_S: Final = 2.0
LOOKS_EVERY_S: Final = 0.1
LAST_BYTES: Final = 4096
_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)


class Child(msgspec.Struct, frozen=True):
    """A node that was started; its output goes to the file `log`."""

    node_id: str
    address: Address
    command: Sequence[str]
    log: Path
    process: asyncio.subprocess.Process


async def run_cluster(configuration: Path, settings: Settings, greeting: str) -> int:
    """Run all nodes of a configuration until SIGINT, SIGTERM or SIGHUP; `greeting` is printed once all of them serve.

    If a node exits by itself, that is reported, with the consequences for the others; if not all nodes serve yet, the
    others are stopped as well. Returns the exit code: 0 if asked to stop, 1 if no node is left, 2 if not all have
    started.
    """
    stop = StopSignals()
    stop.listen()
    print(f"Starting {len(settings.nodes)} nodes ...", file=sys.stderr)
    children = [await _start(configuration, node.node_id, node.advertise_addr) for node in settings.nodes]
    serving = asyncio.create_task(_wait_until_all_serve(children))
    ends = [
        asyncio.create_task(_report_end(child, children, settings.replication, stop, serving)) for child in children
    ]
    stopping = asyncio.create_task(stop.leave.wait())
    with progress("waiting until all nodes serve"):
        await asyncio.wait({serving, stopping, *ends}, return_when=asyncio.FIRST_COMPLETED)
    have_started = serving.done() and not any(end.done() for end in ends)
    if have_started:
        print(greeting, flush=True)
        all_ended = asyncio.create_task(asyncio.wait(ends))
        await asyncio.wait({stopping, all_ended}, return_when=asyncio.FIRST_COMPLETED)
    was_stopped = stop.leave.is_set()
    stop.leave.set()
    serving.cancel()
    await _end(children, stop)
    return 0 if was_stopped else 1 if have_started else 2


async def _start(configuration: Path, node_id: str, address: Address) -> Child:
    command = [sys.executable, "-m", "impl.server", "start", "--conf", str(configuration), "--node", node_id]
    file = configuration.with_name(f"{node_id}.log")
    with file.open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,  # Ctrl-C must reach only us, or a node would get two signals
            preexec_fn=_end_with_parent if sys.platform == "linux" else None,
        )
    return Child(node_id, address, command, file, process)


def _end_with_parent() -> None:
    """Runs in the child before the node starts: the kernel will send SIGINT when the parent dies, even by kill -9."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGINT)


async def _report_end(
    child: Child,
    children: Sequence[Child],
    replication: Replication,
    stop: StopSignals,
    serving: asyncio.Task[Mapping[str, int]],
) -> None:
    """Wait until a node exits, and report it unless it was asked to stop."""
    code = await child.process.wait()
    if stop.leave.is_set():
        return
    how = f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"
    complain(f"{child.node_id} {how}")
    if code > 0:  # a killed process has no time to log why
        for line in _last_lines(child.log, serving.result()[child.node_id] if serving.done() else 0):
            complain(f"  {child.log.name}: {line}")
    if serving.done():
        responses = await asyncio.gather(*(asyncio.to_thread(_status, each.address) for each in children))
        running = sum(status is not None for status in responses)
        complain(f"{outlook(running, len(children), replication)}; to start it again: {shlex.join(child.command)}")


def outlook(running: int, nodes: int, replication: Replication) -> str:
    """What the cluster can still do with this many running nodes, judged by the slots that lost the most replicas."""
    if not running:
        return "no node is left"
    replicas = replication.factor - (nodes - running)
    missing = replication.min_write_replicas - replicas
    if missing <= 0:
        return "the others go on"
    can_read = replicas > replication.factor - replication.min_write_replicas
    what = "written" if can_read else "read or written"
    some = "nothing can" if nodes == replication.factor else "some objects cannot"
    again = "one is" if missing == 1 else f"{missing} are"
    return f"no quorum is left: {some} be {what} until {again} started again"


def _last_lines(log: Path, after_bytes: int, count: int = 5) -> list[str]:
    """The last lines that were logged after this offset."""
    with log.open("rb") as opened:
        opened.seek(max(after_bytes, log.stat().st_size - LAST_BYTES))
        return opened.read().decode(errors="replace").splitlines()[-count:]


async def _wait_until_all_serve(children: Sequence[Child]) -> Mapping[str, int]:
    """Wait until all nodes serve. Returns the size of each node's log at that time, which covers its start."""
    clock = RealClock()
    for child in children:
        # any status but 503 will do: health checks may require credentials
        while await asyncio.to_thread(_status, child.address) in (None, 503):
            await clock.sleep(LOOKS_EVERY_S)
    return {child.node_id: child.log.stat().st_size for child in children}


def _status(address: Address) -> int | None:
    """The status of a node's health check; None if no node answers."""
    try:
        response = urllib3.request("GET", f"http://{address}{HEALTH}", timeout=RESPONSE_S, retries=False)
    except urllib3.exceptions.HTTPError:
        return None
    return response.status if response.headers.get("Server") == "amberio" else None


async def _end(children: Sequence[Child], stop: StopSignals) -> None:
    """Ask all nodes to stop, and wait until they have; another signal to this process kills them."""
    for child in children:
        if child.process.returncode is None:
            child.process.send_signal(signal.SIGINT)
    ended = asyncio.ensure_future(asyncio.gather(*(child.process.wait() for child in children)))
    impatient = asyncio.create_task(stop.cut.wait())
    tasks: set[asyncio.Future[Any]] = {ended, impatient}
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    impatient.cancel()
    for child in children:
        if child.process.returncode is None:
            child.process.kill()
    await ended
