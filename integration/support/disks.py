"""Functions for tests of full, lost and restored disks, which fill a disk, inspect it, or await a node's recovery."""

import subprocess
import time
from pathlib import Path

import apsw
import pytest

from integration.support.cluster import HEALTH, WAIT_S, Nodes


def fill(disk: Path) -> Path:
    """Create a file in `disk` that takes all free space of the file system, and return its path."""
    filler = disk / "filler"
    with filler.open("wb", buffering=0) as file, pytest.raises(OSError, match="No space left"):
        while True:
            file.write(bytes(4096))
    return filler


def query_number(database: Path, query: str) -> int:
    """Run a read-only query on a node's SQLite database, and return the first column of the first row."""
    connection = apsw.Connection(str(database), flags=apsw.SQLITE_OPEN_READONLY)
    try:
        return int(connection.execute(query).fetchone()[0])
    finally:
        connection.close()


def disk_generation(nodes: Nodes, node: str, disk: str = "") -> int:
    return query_number(
        nodes.disk(node) / disk / "registers.db", "SELECT value FROM node WHERE key = 'disk_generation'"
    )


def accepted(nodes: Nodes, node: str, disk: str = "") -> int:
    """Return the number of paths for which a node's disk has an accepted write, not counting system paths."""
    return query_number(
        nodes.disk(node) / disk / "registers.db",
        "SELECT count(*) FROM registers WHERE accepted_node <> '' AND path NOT LIKE '/%'",
    )


def started(nodes: Nodes, node: str, init: bool = False) -> "subprocess.Popen[bytes]":
    """Start a node without waiting for it, and return its process, which `nodes` does not track or kill."""
    with (nodes.root / f"{node}.log").open("ab") as log:
        return subprocess.Popen([*nodes.command(node), *(["--init"] if init else [])], stdout=log, stderr=log)


def wait_for_health_text(nodes: Nodes, node: str, text: str) -> None:
    """Wait until a node's health endpoint answers with status 503 and a body that contains `text`."""
    end_s = time.monotonic() + WAIT_S
    while True:
        try:
            reply = nodes.ask(node, "GET", HEALTH, timeout_s=2)
            response = f"{reply.status} {reply.body!r}"
            if reply.status == 503 and text in reply.body.decode():
                return
        except OSError as error:
            response = str(error)
        assert time.monotonic() < end_s, f"{node} answers {response}, without {text!r}: {nodes.log(node)}"
        time.sleep(0.05)


def is_back(nodes: Nodes, node: str) -> bool:
    """Return whether a rejoining node has caught up, and assert that it does not report itself healthy earlier."""
    try:
        is_healthy = nodes.ask(node, "GET", HEALTH).status == 200
        has_caught_up = "\namberio_rejoin_slots_behind 0.0\n" in nodes.scrape(node).decode()
        assert has_caught_up or not is_healthy, "an operator would go on to the next node"
        return has_caught_up
    except OSError:
        return False  # the listener of the uninitialised node is closed, and the real one is not open yet


def wait_until_caught_up(nodes: Nodes, node: str) -> None:
    """Wait until a rejoining node has caught up on all its slots, or fail with the end of its log."""
    end_s = time.monotonic() + WAIT_S
    while not is_back(nodes, node):
        assert time.monotonic() < end_s, nodes.log(node)[-2000:]
        time.sleep(0.05)
