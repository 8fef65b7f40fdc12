"""A node that cannot open its database says what to do in the last line of its output."""

import random
import shutil
import sqlite3
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from checker.verify import Options, verify
from integration.support.cluster import Nodes, running
from integration.support.disks import wait_until_caught_up
from integration.traces.recombination import run_of_processes

pytestmark = pytest.mark.deep


def is_a_directory(file: Path) -> None:
    file.unlink()
    file.mkdir()


def has_corrupt_pages(file: Path) -> None:
    """Overwrite all pages but the first, whose header makes the file a database."""
    file.write_bytes(file.read_bytes()[:4096] + random.Random(7).randbytes(file.stat().st_size - 4096))


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Nodes:
    """One node, stopped."""
    with running(Nodes(tmp_path_factory.mktemp("damaged"), 1)) as nodes:
        nodes.put("n1", "a", b"1")
        nodes.stop("n1")
    return nodes


@pytest.mark.parametrize("damage", [is_a_directory, has_corrupt_pages])
def test_a_node_that_cannot_open_its_database_says_what_to_do(stopped: Nodes, damage: Callable[[Path], None]) -> None:
    disk = stopped.disk("n1")
    kept = disk.with_name("kept")
    shutil.copytree(disk, kept)
    damage(disk / "registers.db")
    ended = subprocess.run(stopped.command("n1"), capture_output=True, text=True, timeout=60, check=False)
    last = ended.stderr.splitlines()[-1]
    assert ended.returncode == 2 and last.startswith("amberio: ")
    assert f"move {disk} aside and start the node again" in last
    shutil.rmtree(disk)
    kept.rename(disk)


def test_a_node_with_a_damaged_database_recovers_from_its_peers(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3)) as nodes:
        nodes.put("n1", "kept", b"before")
        nodes.stop("n2")
        flip_a_bit(nodes.disk("n2") / "registers.db", "node")
        nodes.put("n1", "later", b"meanwhile")
        nodes.start("n2")
        assert (nodes.disk("n2") / "registers.db.damaged").exists()
        wait_until_caught_up(nodes, "n2")
        nodes.kill("n1")
        assert (nodes.get("n2", "kept").body, nodes.get("n2", "later").body) == (b"before", b"meanwhile")


def test_events_that_are_corrupted_before_they_are_in_the_trace_cause_no_false_positive(tmp_path: Path) -> None:
    """The trace goes on with a new disk generation of the node, and not with what is corrupt."""
    run = run_of_processes(tmp_path / "run", str(Path(__file__).with_name("corrupt-events.toml")))
    verdict = verify(run, Options())
    assert verdict.status == "accepted", verdict.reasons
    assert sum('"event":"Lose"' in file.read_text() for file in run.glob("traces/n2.*.ndjson")) == 1


def flip_a_bit(file: Path, table: str) -> None:
    """Flip a bit in the first page of a table."""
    connection = sqlite3.connect(file)
    ((page,),) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = ?", (table,))
    connection.close()
    content = bytearray(file.read_bytes())
    content[(page - 1) * 4096 + 4000] ^= 1
    file.write_bytes(content)
