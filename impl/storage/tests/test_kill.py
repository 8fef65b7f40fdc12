"""After `kill -9` at any moment, acknowledged writes survive, and the trace agrees exactly with the disk."""

import asyncio
import itertools
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from impl.base.model import Register
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.rig import only_disk, opened, store_on
from impl.storage.tests.victim import DATABASE, NODE, PATHS
from impl.tracing.segments import trace_file
from impl.tracing.tracer import complete

ENDS = (("kill", 40), ("kill", 1), ("die", 1), ("die", 30), ("kill", 90), ("die", 7), ("kill", 150))
"""The end of each incarnation: ("kill", n) is a kill after n acknowledgements, ("die", n) an exit after n commits."""


def load_then_kill(directory: Path, acknowledged: int, commits: int = -1) -> tuple[dict[str, int], int]:
    """Run `victim.py`, and kill it after `acknowledged` writes, unless it exits first after `commits` commits.

    Returns:
        The last acknowledged generation of each path, and the first round that the process reserved.
    """
    command = [sys.executable, "-m", "impl.storage.tests.victim", str(directory), str(commits)]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    first_round = int(process.stdout.readline().split()[1])
    generations: dict[str, int] = {}
    for line in itertools.islice(process.stdout, acknowledged):
        path, generation = line.split()
        generations[path] = int(generation)
    process.kill()
    for line in process.stdout:  # what it printed before the kill reached it
        if line.endswith("\n"):
            path, generation = line.split()
            generations[path] = int(generation)
    process.wait()
    process.stdout.close()
    return generations, first_round


async def on_disk(directory: Path) -> dict[str, Register]:
    async with opened(directory) as store:
        return {path: await store.registers.read(path) for path in PATHS}


def trace_lines(directory: Path, incarnation: int) -> list[dict[str, object]]:
    """Return the decoded lines of an incarnation's trace. A torn line raises an error."""
    return [msgspec.json.decode(line) for line in trace_file(directory, NODE, incarnation).read_bytes().splitlines()]


@pytest.mark.deep
def test_after_any_kill_everything_acknowledged_is_there_and_trace_and_disk_agree(tmp_path: Path) -> None:
    rounds = []
    accepted: dict[str, int] = {}
    for incarnation, (end, count) in enumerate(ENDS, start=1):
        generations, first_round = (
            load_then_kill(tmp_path, count) if end == "kill" else load_then_kill(tmp_path, 1 << 30, commits=count)
        )
        rounds.append(first_round)

        store = store_on(Sqlite(tmp_path / DATABASE), 0)
        assert store.records.incarnation == incarnation + 1
        complete(tmp_path, NODE, incarnation, only_disk(store).engine.events())
        disk = {path: register.accepted.round for path, register in only_disk(store).engine.read_all(PATHS).items()}
        only_disk(store).engine.close()

        lines = trace_lines(tmp_path, incarnation)
        assert [line["seq"] for line in lines] == list(range(1, len(lines) + 1))
        commits = [line["commit"] for line in lines if "commit" in line]
        assert commits == list(range(1, len(commits) + 1))
        for line in lines:
            if line["event"] == "Accept":
                accepted[str(line["path"])] = msgspec.convert(line["generation"], int)
        assert accepted == disk
        assert all(disk[path] >= generation for path, generation in generations.items())
    assert all(later >= earlier + 1000 for earlier, later in itertools.pairwise(rounds))


def test_a_start_that_is_killed_early_loses_no_events_of_the_previous_incarnation(tmp_path: Path) -> None:
    generations, _ = load_then_kill(tmp_path, 30)
    assert generations
    before = store_on(Sqlite(tmp_path / DATABASE), 0)
    events = only_disk(before).engine.events()
    only_disk(before).engine.close()  # killed here: it has opened the database, and has begun nothing

    again = store_on(Sqlite(tmp_path / DATABASE), 0)
    assert (again.records.incarnation, only_disk(again).engine.events()) == (before.records.incarnation, events)
    complete(tmp_path, NODE, again.records.incarnation - 1, only_disk(again).engine.events())
    again.records.begin()
    only_disk(again).engine.close()  # and here: its start counts, and there is nothing left to complete

    last = store_on(Sqlite(tmp_path / DATABASE), 0)
    assert last.records.incarnation == again.records.incarnation + 1 and not only_disk(last).engine.events()
    assert complete(tmp_path, NODE, last.records.incarnation - 1, only_disk(last).engine.events()) == 0
    only_disk(last).engine.close()
    traced_last = {
        str(line["path"]): line["generation"] for line in trace_lines(tmp_path, 1) if line["event"] == "Accept"
    }
    registers = asyncio.run(on_disk(tmp_path))
    assert traced_last == {path: register.generation for path, register in registers.items() if register.head}
