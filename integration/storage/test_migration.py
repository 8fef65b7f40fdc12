"""A node that starts with the data of an older version continues with all of it."""

import contextlib
import random
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

from impl.base.environment import RealDisk
from impl.base.errors import AmberioError, DiskFull
from impl.storage.layout import AGREED_SETTINGS, DISK_TABLE, NEEDS_ORIGIN, SLOTS
from impl.storage.sqlite import convert, database, migrate
from impl.storage.sqlite.tests.old import OLD, make_old, old_registers, old_row, old_rows
from impl.storage.tests.rig import view_of
from integration.support.cluster import Nodes, running
from tracegen.amberio.cluster.sim.vfs import SimDisk

pytestmark = pytest.mark.gate

LARGE = bytes(range(256)) * 40_000


def downgrade(file: Path) -> None:
    """Give a database the names of format 11, and the node the files of that time."""
    (file.parent / DISK_TABLE).unlink(missing_ok=True)
    connection = apsw.Connection(str(file))
    connection.execute(
        "ALTER TABLE registers RENAME is_finalized TO is_settled; ALTER TABLE disk_generations RENAME TO lives;"
        "ALTER TABLE registers RENAME quarantined TO set_aside;"
        "UPDATE node SET key = 'life' WHERE key = 'disk_generation';"
        "UPDATE node SET key = 'is_settled' WHERE key = 'is_finalized';"
        "UPDATE node SET key = substr(key, 6) WHERE key LIKE 'watermark%'"
    )
    connection.pragma("user_version", OLD)
    connection.close()


@pytest.mark.deep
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


@pytest.mark.parametrize("mode", ["write_through", "none"])
def test_an_evicted_body_is_read_from_the_archive_after_a_conversion(tmp_path: Path, mode: str) -> None:
    archive = {"archive_type": "directory", "directory": {"path": "$ROOT/archive"}}
    with running(Nodes(tmp_path, 1, more={"archive": archive})) as nodes:
        assert nodes.put("n1", "evicted", LARGE).status == 201
        assert nodes.stop("n1") == 0
        disk = nodes.disk("n1")
        with contextlib.closing(database.open_database(disk / "registers.db")) as connection:
            shipped = view_of(connection).read_all(["evicted"])["evicted"]
        for name in ("registers.db", DISK_TABLE, AGREED_SETTINGS, SLOTS):
            RealDisk().remove_all(disk / name)
        make_old(disk / "registers.db", [old_row("evicted", shipped)])
        marker = b"This node was told to evict or to import, so some bodies may be in the archive only.\n"
        (disk / NEEDS_ORIGIN).write_bytes(marker)

        nodes.more = {"archive": archive | {"mode": mode}}
        nodes.start()
        assert nodes.get("n1", "evicted").body == LARGE
        assert (disk / NEEDS_ORIGIN).read_bytes().startswith(b"Some bodies of this node may be in archive-")


@pytest.mark.parametrize("number", convert.FORMATS)
@pytest.mark.parametrize("seed", range(20))
def test_a_simulated_disk_is_migrated_through_kills_and_power_cuts(tmp_path: Path, seed: int, number: int) -> None:
    draw = random.Random(seed)
    disk = SimDisk(f"migration-{seed}", draw)
    file = tmp_path / "registers.db"
    try:
        make_old(file, old_rows(number), number=number, is_log_left=seed % 2 == 0, vfs=disk.vfs)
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
