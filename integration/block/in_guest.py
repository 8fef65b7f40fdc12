"""Tests in which a Linux guest uses volumes through its own ext4 driver and NVMe initiator.

Emulation is slow, so only `make guest` runs this file.
"""

import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from impl.components.volumes.block.nvme.target import PREFIX
from integration.block.guest import HOST, booted, build
from integration.block.nodes import BlockNodes, run

IDENTITY = "--hostnqn nqn.2026-12.org.example:guest --hostid 11111111-2222-4333-8444-555555555555"


@pytest.fixture(scope="module")
def built(nodes: BlockNodes, tmp_path_factory: pytest.TempPathFactory) -> Path:
    build(directory := tmp_path_factory.mktemp("guest"))
    nodes.do(f"volumes import linux {directory}/root")
    nodes.do("volumes snapshots create linux@installed")
    return directory


def test_a_guest_on_a_clone_loses_power_with_its_gateway_and_no_committed_row(nodes: BlockNodes, built: Path) -> None:
    nodes.do("volumes snapshots clone linux@installed database")
    with booted(built, nodes.nbd("database")) as guest:
        guest.run("sqlite3 /srv/db 'pragma journal_mode=wal; create table rows(content)'")
        insert = "pragma synchronous=full; insert into rows values(randomblob(9000)); select 'row', count(*) from rows;"
        guest.type(f'yes "{insert}" | sqlite3 /srv/db')
        output = guest.read_until(r"row\|150$")
        nodes.kill("n1")
        guest.process.kill()
        output += "".join(guest.process.stdout or ())
    nodes.start("n1")
    run("nbdcopy", nodes.nbd("database", "n2"), built / "after")
    run("e2fsck", "-p", "-E", "journal_only", built / "after")
    run("e2fsck", "-fn", built / "after")
    (built / "files").mkdir()
    run("debugfs", "-R", f"rdump /srv {built}/files", built / "after")
    with closing(sqlite3.connect(built / "files/srv/db")) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        (count,) = database.execute("select count(*) from rows").fetchone()
    assert count >= max(map(int, re.findall(r"row\|(\d+)", output)))


def test_the_kernels_nvme_initiator_uses_every_command_and_goes_on_when_a_node_dies(
    nodes: BlockNodes, built: Path
) -> None:
    nodes.do("volumes snapshots clone linux@installed initiator")
    nodes.do("volumes create shared 16M")
    portals = [f"-t tcp -a {HOST} -s {nodes.listener_ports[node, 'nvme']} {IDENTITY}" for node in ("n1", "n2")]
    device = "/dev/nvme0n1"
    with booted(built, nodes.nbd("initiator", "n3")) as guest:

        def wait_for(condition: str) -> None:
            guest.run(f"timeout 60 sh -c 'until {condition}; do sleep 0.5; done'")

        guest.run(f"nvme connect {portals[0]} -n {PREFIX}shared --hdr-digest --data-digest")
        wait_for(f"test -b {device}")
        guest.run(f"head -c 2097152 /dev/urandom > /dev/noise && dd if=/dev/noise of={device} bs=1M oflag=direct")
        guest.run(f"nvme connect {portals[1]} -n {PREFIX}shared")
        wait_for("grep -q inaccessible /sys/block/nvme0c1n1/ana_state")
        assert guest.run(f"nvme discover {portals[1]}").count(f"{PREFIX}shared") == 3
        compare = f"nvme compare {device} -c 7 -z 4096"
        guest.run(f"{compare} -d /dev/noise && ! {compare} -d /dev/zero && nvme flush {device}")
        guest.run(f"nvme write-zeroes {device} -s 0 -c 7 && {compare} -d /dev/zero")
        guest.run(f"blkdiscard -o 4096 -l 4096 {device} && {compare} -s 8 -d /dev/zero")
        nodes.do("volumes resize shared 32M")
        wait_for("grep -q 65536 /sys/block/nvme0n1/size")

        nodes.do("volumes qos shared --iops 40 --burst 0")
        guest.run(f"dd if=/dev/noise of={device} bs=8k seek=1024 oflag=direct & sleep 1")
        nodes.kill("n1")
        guest.run(f"wait $! && dd if={device} bs=1M skip=8 count=2 iflag=direct | cmp - /dev/noise")
        assert nodes.do("volumes stats shared", "n2")["n2"]["operations"]["write"]["requests"] > 0
    nodes.start("n1")
