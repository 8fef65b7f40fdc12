"""`tracegen block`: its options, the ways to break a server, and its verdict."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Annotated

import typer

from checker.history.blocks import Guarantee, promise_checks
from checker.progress import Progress
from checker.report import echo_verdict, write_reports
from checker.terminal import echo, echo_json
from checker.verdict import Verdict, run_check
from tracegen.backends.spawning import spawn
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, last_lines, new_run
from tracegen.runner.checking import UNCHECKED
from tracegen.systems.block.iscsi import IscsiDevice
from tracegen.systems.block.nbd import NbdDevice
from tracegen.systems.block.run import Connection, Plan, Run

Connect = Callable[[], Awaitable[Connection]]


def block_command(
    nbd: Annotated[list[str] | None, typer.Option(metavar="URI", help="nbd://HOST:PORT/EXPORT, or nbd+unix.")] = None,
    iscsi: Annotated[list[str] | None, typer.Option(metavar="URL", help="iscsi://HOST:PORT/TARGET/LUN.")] = None,
    overwrite: Annotated[bool, typer.Option("--overwrite", help="Confirm that its data may be destroyed.")] = False,
    server: Annotated[
        str | None, typer.Option(metavar="COMMAND", help="Run the server; each round kills and restarts it.")
    ] = None,
    crash: Annotated[
        str | None, typer.Option(metavar="COMMAND", help="Your own way to break the server, run in each round.")
    ] = None,
    claim: Annotated[list[Guarantee] | None, typer.Option(help="A further promise to hold it to; repeatable.")] = None,
    rounds: Annotated[int, typer.Option(min=1, help="How many breaks.")] = Plan.rounds,
    requests: Annotated[int, typer.Option(min=1, help="Requests before each.")] = Plan.requests,
    depth: Annotated[int, typer.Option(min=1, max=256, help="Requests in flight.")] = Plan.depth,
    blocks: Annotated[int, typer.Option(min=1, max=8192, help="How many blocks of 4 KiB to use.")] = Plan.blocks,
    seed: Annotated[int, typer.Option(help="Decides the requests.")] = Plan.seed,
    patience: Annotated[float, typer.Option(min=0, help="Seconds for a round, or to come back.")] = Plan.timeout_s,
    runs: Annotated[Path, typer.Option(help="Where the run's directory is made.")] = Path("runs"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Test whether a block device keeps its promises when connections or its server break. This destroys its data.

    If a device has several addresses, repeat --nbd or --iscsi: the next one is used whenever one fails.

    \b
    Example: tracegen block --nbd nbd://127.0.0.1/scratch --overwrite --claim prefix
             tracegen block --nbd nbd://127.0.0.1 --overwrite --server "nbdkit -f -i 127.0.0.1 file disk.raw"
    """
    try:
        connect = _connector(nbd or [], iscsi or [])
        if not overwrite:
            raise HarnessError(f"this overwrites the first {4 * blocks} KiB of the device; give --overwrite if it may")
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(UNCHECKED) from None
    run_paths = new_run(runs, "block")
    breaker = _Breaker(server, crash, run_paths)
    run = Run(
        Plan(rounds, requests, depth, blocks, seed, patience), connect, breaker.crash if server or crash else None
    )
    trouble = asyncio.run(_execute(run, breaker))
    verdict = Verdict(run=str(run_paths.root), checks=promise_checks(run.load.history, claim or ())).extended(
        run_check((), [trouble] if trouble else []),
        notes=[] if server or crash else ["only connections were broken; to test durability, give --server or --crash"],
    )
    run.load.save(run_paths.history)
    write_reports(verdict, run_paths.root)
    if as_json:
        echo_json(verdict)
    else:
        echo_verdict(verdict)
    raise typer.Exit(verdict.exit_code)


def _connector(nbd: Sequence[str], iscsi: Sequence[str]) -> Connect:
    if bool(nbd) == bool(iscsi) or not all(uri.startswith(("nbd://", "nbd+unix://")) for uri in nbd):
        raise HarnessError("give either --nbd nbd://HOST:PORT/EXPORT (there is no TLS), or --iscsi URL")
    return with_failover([partial(NbdDevice.connect if nbd else IscsiDevice.connect, each) for each in nbd or iscsi])


def with_failover(ways: Sequence[Connect]) -> Connect:
    """Connects in one way until that fails, and then in the next."""
    turns = cycle(ways)
    way = next(turns)

    async def connect() -> Connection:
        nonlocal way
        try:
            return await way()
        except Exception:
            way = next(turns)
            raise

    return connect


class _Breaker:
    """Runs the user's shell commands. With both, `crash` runs while the server is down."""

    def __init__(self, server: str | None, crash: str | None, run_paths: RunPaths) -> None:
        self.log = run_paths.log("server")
        self.log.parent.mkdir(parents=True)
        self._server = server
        self._crash = crash
        self._running: asyncio.subprocess.Process | None = None

    async def start(self) -> None:
        if self._server is not None:
            self._running = await self._shell(self._server)

    async def kill(self) -> None:
        running, self._running = self._running, None
        if running is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(running.pid, signal.SIGKILL)
            await running.wait()

    async def crash(self) -> None:
        await self.kill()
        if self._crash is not None and (code := await (await self._shell(self._crash)).wait()):
            raise HarnessError(f"--crash ended with exit code {code}")
        await self.start()

    async def _shell(self, command: str) -> asyncio.subprocess.Process:
        with self.log.open("ab") as log:
            return await spawn(("bash", "-c", command), log)


async def _execute(run: Run, breaker: _Breaker) -> str:
    """Returns why the run ended early, or ""."""
    try:
        await breaker.start()
        with Progress("block") as progress:
            await run.execute(progress.notify)
    except HarnessError as error:
        return f"{error}{last_lines(breaker.log)}"
    finally:
        await breaker.kill()
    return ""
