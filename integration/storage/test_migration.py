"""A node that starts with the data of an older version continues with all of it; row B7."""

import contextlib
import random
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

from impl.base.errors import AmberioError, DiskFull
from impl.storage.sqlite import database, migrate
from impl.storage.sqlite.tests.old import OLD, make_old, old_registers, old_rows
from impl.storage.tests.rig import view_of
from integration.support.cluster import Nodes, running
from tracegen.amberio.cluster.sim.vfs import SimDisk

pytestmark = pytest.mark.gate

LARGE = bytes(range(256)) * 40_000


def downgrade(file: Path) -> None:
    """Remove the summaries from a database, and add the table that a later format drops."""
    connection = apsw.Connection(str(file))
    connection.execute(
        "DROP INDEX objects; ALTER TABLE registers DROP summary; ALTER TABLE registers DROP summary_checksum;"
        "CREATE INDEX objects ON registers (path, deletion, accepted_round, accepted_node) WHERE deletion = 0;"
        "CREATE TABLE imported (path)"
    )
    connection.pragma("user_version", OLD)
    connection.close()


def test_nodes_start_on_the_data_of_an_older_version_unless_migration_is_disabled(tmp_path: Path) -> None:
    bodies = {f"old/{number}": b"%d" % number if number % 4 else LARGE + b"%d" % number for number in range(12)}
    with running(Nodes(tmp_path, 3)) as nodes:
        for path, body in bodies.items():
            assert nodes.put("n1", path, body).status == 201
        for name in nodes.names:
            assert nodes.stop(name) == 0
            downgrade(nodes.disk(name) / "registers.db")

        command = [sys.executable, "-m", "impl.server", "--config", str(nodes.config("n2")), "--node", "n2"]
        refused = subprocess.run([*command, "--no-migrate"], capture_output=True, text=True, timeout=30, check=False)
        assert refused.returncode == 2
        assert f"registers.db: has format {OLD}" in refused.stderr and "without --no-migrate" in refused.stderr

        nodes.start()
        for path, body in bodies.items():
            got = nodes.get("n3", path)
            assert (got.status, got.body == body) == (200, True)
        assert nodes.put("n2", "new", b"x").status == 201
        for name in nodes.names:
            assert migrate.backup_of(nodes.disk(name) / "registers.db", OLD).exists()
            assert nodes.log(name).count('"migrated the data"') == 1


@pytest.mark.parametrize("seed", range(20))
def test_a_simulated_disk_is_migrated_through_kills_and_power_cuts(tmp_path: Path, seed: int) -> None:
    draw = random.Random(seed)
    disk = SimDisk(f"migration-{seed}", draw)
    file = tmp_path / "registers.db"
    try:
        make_old(file, old_rows(), is_log_left=seed % 2 == 0, vfs=disk.vfs)
        for writes in (draw.randrange(40), draw.randrange(40)):
            disk.break_off_after(writes)
            with contextlib.suppress(AmberioError):  # a killed node may find that its own writes are missing
                database.open_database(file, vfs=disk.vfs).close()
            if draw.random() < 0.7:
                disk.cut_power()
            disk.let_go()
        connection = database.open_database(file, vfs=disk.vfs)
        assert connection.pragma("user_version") == migrate.FORMAT
        for path, register in old_registers().items():
            assert view_of(connection).read_all([path]) == {path: register}
        connection.close()
    finally:
        disk.close()
    assert not list(tmp_path.iterdir())


def test_a_simulated_disk_without_space_for_the_backup_keeps_its_format(tmp_path: Path) -> None:
    disk = SimDisk("migration-full", random.Random(0))
    file = tmp_path / "registers.db"
    try:
        make_old(file, old_rows(), vfs=disk.vfs)
        disk.free_bytes = 6000
        with pytest.raises(DiskFull, match="no space for a backup"):
            database.open_database(file, vfs=disk.vfs)
        disk.free_bytes = None
        connection = apsw.Connection(str(file), vfs=disk.vfs)
        connection.pragma("locking_mode", "exclusive")
        assert connection.pragma("user_version") == OLD
        connection.close()
        database.open_database(file, vfs=disk.vfs).close()
    finally:
        disk.close()
