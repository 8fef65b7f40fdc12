"""`tracegen block` catches each flaw of a server by the promise that it breaks, and refuses no correct server."""

import asyncio
import tempfile
from collections.abc import Collection
from functools import partial
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.systems.amberio.model import VOLUME_GUARANTEES
from checker.systems.blocks import GARBAGE, PROMISES, TORN, BlockRequest, Guarantee, find_anomalies
from tracegen.backends.spawning import free_ports
from tracegen.cli.main import app
from tracegen.core.run_paths import RunPaths
from tracegen.runner.run import record
from tracegen.systems.block.device import BlockPlan, BlockServer, requests_of
from tracegen.systems.block.flawed_server import FLAWS, FlawedServer
from tracegen.systems.block.nbd import NbdDevice


def history_of(flaw: str, seed: int, depth: int = 1) -> list[BlockRequest]:
    async def recorded(run_paths: RunPaths) -> list[BlockRequest]:
        async with await asyncio.start_server(FlawedServer(flaw).serve, "127.0.0.1", 0) as server:
            connect = partial(NbdDevice.connect, f"nbd://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            system = BlockServer(BlockPlan(rounds=6, requests=20, depth=depth, blocks=24, seed=seed), connect)
            await record(system, system.scenario, run_paths)
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
            return requests_of(run_paths)

    with tempfile.TemporaryDirectory() as directory:
        return asyncio.run(recorded(RunPaths(Path(directory))))


def broken(history: list[BlockRequest], claims: Collection[Guarantee]) -> set[str]:
    return {fault.name for fault in find_anomalies(history, claims)}


@pytest.mark.parametrize(("flaw", "promise"), [*FLAWS.items(), ("", "write-through")])
def test_a_flaw_is_caught_and_a_promise_that_is_not_made_is_not_required(flaw: str, promise: str) -> None:
    claims = [claim for claim in Guarantee if claim == promise]
    histories = (history_of(flaw, seed) for seed in range(50))
    history = next(each for each in histories if promise in broken(each, claims))
    assert not claims or broken(history, ()) == set()


@pytest.mark.parametrize(
    ("value", "read_at_us", "claims", "is_allowed"),
    [
        (TORN, 15, (), True),
        (TORN, 25, (), False),
        (TORN, 15, [Guarantee.ATOMIC_BLOCKS], False),
        (GARBAGE, 15, (), False),
    ],
)
def test_a_sector_may_be_torn_only_while_it_is_written(
    value: int, read_at_us: int, claims: Collection[Guarantee], is_allowed: bool
) -> None:
    request = partial(BlockRequest, session=0, count=1)
    history = [
        request(number=1, kind="write", invoke_us=10, return_us=20),
        request(number=2, kind="read", invoke_us=read_at_us, return_us=30, seen=[[value]]),
        request(number=3, kind="read", invoke_us=40, return_us=50, seen=[[1]]),
    ]
    assert broken(history, claims) == (set() if is_allowed else {"no-block-from-nowhere"})


def test_every_promise_has_its_flaw() -> None:
    assert {*FLAWS.values(), "write-through"} == PROMISES.keys()


def test_a_correct_server_that_loses_its_cache_is_accepted(is_small: bool) -> None:
    for seed in range(4 if is_small else 40):
        assert find_anomalies(history_of("", seed, depth=1 + seed % 8), VOLUME_GUARANTEES) == []


def test_there_is_no_verdict_without_consent_or_without_a_device(tmp_path: Path) -> None:
    command = ["block", f"--nbd=nbd://127.0.0.1:{free_ports(1)[0]}", f"--runs={tmp_path}", "--timeout=0.1"]
    for more, why in (([], "confirm with --overwrite"), (["--overwrite"], "could not check: no progress")):
        ended = CliRunner().invoke(app, command + more)
        assert ended.exit_code == 2 and why in ended.output
