"""`tracegen block`: tests an NBD or iSCSI device under faults."""

import subprocess
from collections.abc import Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Annotated

import typer

from checker.cli.options import Verbose
from checker.systems.blocks import Guarantee
from tracegen.cli.options import AsJson, Runs
from tracegen.cli.run import checked_run, exit_with
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.systems.block.device import SERVER, BlockPlan, BlockServer, Connect, DeviceConnection
from tracegen.systems.block.iscsi import IscsiDevice
from tracegen.systems.block.nbd import NbdDevice


def block_command(
    nbd: Annotated[
        list[str] | None,
        typer.Option(metavar="URI", help="Test the NBD device at nbd://HOST:PORT/EXPORT, or at an nbd+unix:// URI."),
    ] = None,
    iscsi: Annotated[
        list[str] | None, typer.Option(metavar="URL", help="Test the iSCSI device at iscsi://HOST:PORT/TARGET/LUN.")
    ] = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Confirm that the device's data may be destroyed.")
    ] = False,
    server: Annotated[
        str | None,
        typer.Option(metavar="COMMAND", help="Start the server with this command. Each round kills and restarts it."),
    ] = None,
    crash: Annotated[
        str | None, typer.Option(metavar="COMMAND", help="Run this shell command in each round to break the server.")
    ] = None,
    claim: Annotated[
        list[Guarantee] | None,
        typer.Option(metavar="PROMISE", help=f"Also check one of these promises: {', '.join(Guarantee)}."),
    ] = None,
    rounds: Annotated[
        int, typer.Option(min=1, metavar="N", help="Break the connection or the server this many times.")
    ] = BlockPlan.rounds,
    requests: Annotated[
        int, typer.Option(min=1, metavar="N", help="Send this many requests in each round.")
    ] = BlockPlan.requests,
    depth: Annotated[
        int, typer.Option(min=1, max=256, metavar="N", help="Keep this many requests in flight.")
    ] = BlockPlan.depth,
    blocks: Annotated[
        int,
        typer.Option(min=1, max=8192, metavar="N", help="Use this many blocks of 4 KiB at the start of the device."),
    ] = BlockPlan.blocks,
    seed: Annotated[int, typer.Option(metavar="N", help="Draw the requests with this seed.")] = BlockPlan.seed,
    timeout: Annotated[
        float, typer.Option(min=0, metavar="SECONDS", help="Give up if a round or a restart takes longer than this.")
    ] = BlockPlan.timeout_s,
    runs: Runs = Path("runs"),
    as_json: AsJson = False,
    is_verbose: Verbose = False,
) -> None:
    """Test a block device under faults. This destroys its data.

    If a device has several addresses, repeat --nbd or --iscsi: the next one is used whenever one fails.

    Example: tracegen block --nbd nbd://127.0.0.1/scratch --overwrite --claim prefix
             tracegen block --nbd nbd://127.0.0.1 --overwrite --server "nbdkit -f -i 127.0.0.1 file disk.raw"
    """
    connect = _connector(nbd or [], iscsi or [])
    if not overwrite:
        raise HarnessError(f"this overwrites the first {4 * blocks} KiB of the device; confirm with --overwrite")
    plan, run_paths = BlockPlan(rounds, requests, depth, blocks, seed, timeout, claim or ()), new_run(runs, "block")
    system = BlockServer(plan, connect, partial(_crash, crash, run_paths, timeout) if crash else None, server)
    exit_with(checked_run(system, system.scenario, run_paths), as_json, is_verbose)


def _connector(nbd: Sequence[str], iscsi: Sequence[str]) -> Connect:
    if bool(nbd) == bool(iscsi) or not all(uri.startswith(("nbd://", "nbd+unix://")) for uri in nbd):
        raise HarnessError("give either --nbd nbd://HOST:PORT/EXPORT (there is no TLS), or --iscsi URL")
    return with_failover([partial(NbdDevice.connect if nbd else IscsiDevice.connect, each) for each in nbd or iscsi])


def with_failover(ways: Sequence[Connect]) -> Connect:
    """Return a function that connects by one of `ways`, and changes to the next after each failure.

    A failed attempt still raises its error. The next call uses the next way, and the first follows the last.
    """
    turns = cycle(ways)
    way = next(turns)

    async def connect() -> DeviceConnection:
        nonlocal way
        try:
            return await way()
        except Exception:
            way = next(turns)
            raise

    return connect


def _crash(command: str, run_paths: RunPaths, timeout_s: float) -> None:
    with run_paths.log(SERVER).open("ab") as log:
        code = subprocess.call(
            ["bash", "-c", command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=timeout_s
        )
    if code:
        raise HarnessError(f"--crash ended with exit code {code}")
