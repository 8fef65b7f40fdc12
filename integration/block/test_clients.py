"""Other people's clients use volumes on three nodes, and an operator manages them with the `amberio` command."""

import json
import os
import random
from pathlib import Path

import pytest

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.block.nodes import MIB, BlockNodes, assert_identical, qemu_io, run
from integration.support.packages import need, unpacked

pytestmark = pytest.mark.clients


@pytest.mark.deep
def test_libnbd_uses_every_command_and_both_kinds_of_block_status(nodes: BlockNodes) -> None:
    need("nbdsh=python3-libnbd")
    nodes.do("volumes create api 1T")
    job = ("/usr/bin/python3", "-I", Path(__file__).with_name("libnbd_job.py"), nodes.nbd("api"))
    run(*job, "write")
    assert_moved(nodes.scrape(), metrics.VOLUME_ERRORS)  # the job also reads and writes beyond the end
    nodes.do("volumes snapshots create api@earlier", "n2")
    qemu_io(nodes.nbd("api"), "write 4k 4k", "discard 12k 4k")
    nodes.do("volumes snapshots create api@later", "n3")
    run(*job, "compare")
    listed = json.loads(run("nbdinfo", "--list", "--json", nodes.nbd("", "n2")))["exports"]
    (export,) = (each for each in listed if each["export-name"] == "api")
    assert export["export-size"] == 1 << 40 and all(export[key] for key in export if key.startswith("can_"))


@pytest.mark.deep
def test_an_ext4_image_survives_its_gateway_and_is_whole_in_a_flattened_clone(
    nodes: BlockNodes, tmp_path: Path
) -> None:
    need("mke2fs=e2fsprogs")
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/file").write_bytes(content := random.randbytes(5 * MIB))
    run("mke2fs", "-t", "ext4", "-d", tmp_path / "tree", tmp_path / "image", "64M")
    created = nodes.do("volumes create ext4 64M")
    run("nbdcopy", "--flush", tmp_path / "image", nodes.nbd("ext4"))
    nodes.kill("n1")
    try:
        for line in ("create ext4@made", "clone ext4@made copy", "delete ext4@made"):
            nodes.do(f"volumes snapshots {line}", "n2")
    finally:
        nodes.start("n1")
    assert nodes.do("volumes show ext4")["id"] == created["id"]
    nodes.do("volumes delete ext4")
    assert nodes.do("volumes flatten copy")["moved_bytes"] > 5 * MIB < nodes.do("volumes collect")["size_bytes"]
    run("nbdcopy", nodes.nbd("copy@live", "n3"), tmp_path / "back")
    run("e2fsck", "-fn", tmp_path / "back")
    run("debugfs", "-R", f"dump /file {tmp_path}/dumped", tmp_path / "back")
    assert (tmp_path / "dumped").read_bytes() == content
    assert_moved(nodes.scrape(), metrics.VOLUME_COLLECTED_BYTES)


@pytest.mark.deep
def test_fio_verifies_its_random_writes_after_all_nodes_were_killed(nodes: BlockNodes) -> None:
    need("fio")
    nodes.do("volumes create fio 9M")
    job = "fio --name=job --ioengine=nbd --rw=randwrite --bsrange=512-32k --size=8M --iodepth=16 --verify=crc32c"
    job += " --verify_state_save=0"
    run(*job.split(), f"--uri={nodes.nbd('fio')}", "--do_verify=0", "--fsync=50")
    qemu_io(nodes.nbd("fio"), "write 8M 4k", "flush")  # for the writes after fio's last flush
    for node in nodes.names:
        nodes.kill(node)
    nodes.start()
    assert "READ:" in run(*job.split(), f"--uri={nodes.nbd('fio', 'n2')}", "--verify_only")


@pytest.mark.deep
def test_images_and_incremental_backups_come_back_as_they_were(nodes: BlockNodes, tmp_path: Path) -> None:
    image = tmp_path / "image"
    image.write_bytes(random.randbytes(MIB) + bytes(5 * MIB) + random.randbytes(700))
    assert nodes.do(f"volumes import data {image}")["used_bytes"] == MIB + 1024
    for line in ("buckets create backups", "volumes snapshots create data@one", "volumes resize data 8M"):
        nodes.do(line)
    qemu_io(nodes.nbd("data"), "write 7M 8k", "discard 64k 64k")
    nodes.do("volumes snapshots create data@two")
    increment = "volumes snapshots backup data@two s3://backups/data --since one"
    assert "a backup is missing" in nodes.amberio(*increment.split()).err
    assert nodes.do("volumes snapshots backup data@one s3://backups/data")["stored_bytes"] > MIB
    assert 8192 < nodes.do(increment)["stored_bytes"] < 9000
    nodes.do("volumes snapshots restore s3://backups/data/two restored", "n2")
    nodes.do(f"volumes snapshots export data@two {tmp_path}/two.qcow2 --format qcow2")
    nodes.do(f"volumes import imported {tmp_path}/two.qcow2 --format qcow2")
    for name in ("restored", "imported"):
        assert_identical(nodes.nbd("data@two"), nodes.nbd(f"{name}@live"))
    nodes.do("volumes snapshots rollback data@one")
    assert_identical(image, nodes.nbd("data"))
    assert (
        "two" in nodes.amberio("volumes", "snapshots", "list", "data").out
        and "snapshots" in nodes.amberio("volumes", "delete", "data").err
    )


def test_limits_show_in_statistics_and_metrics(nodes: BlockNodes) -> None:
    for line in ("create slow 1M", "qos slow --iops 50 --burst 0", "qos slow --bandwidth 10M", "set slow --resizable"):
        nodes.do(f"volumes {line}")
    assert "50 IOPS, 10.0 MiB/s, resizable" in nodes.amberio("volumes", "list").out
    qemu_io(nodes.nbd("slow", "n2"), "write -P 7 0 128k", "read -P 7 0 4k")
    assert nodes.do("volumes stats slow")["n2"]["operations"]["write"]["size_bytes"] == 128 * 1024
    beyond = json.dumps({"pieces": [{"start": 0, "end": 2 * MIB}]}).encode()
    assert nodes.do("volumes detach slow")["node"] is None
    assert nodes.ask_as("root", "POST", "/_admin/v1/volumes/slow/delta", beyond).status == 416
    assert nodes.do("volumes attach slow n2")["node"] == "n2"
    assert_moved(
        nodes.scrape("n2"),
        metrics.VOLUME_REQUEST_SECONDS,
        metrics.VOLUME_BYTES,
        metrics.VOLUME_THROTTLED_SECONDS,
        metrics.VOLUMES_ATTACHED,
        metrics.VOLUME_CACHE_BYTES,
        metrics.VOLUME_CACHE_READS,
    )


@pytest.mark.deep
def test_qemu_is_redirected_to_the_holder_and_writes_an_image_by_iscsi(
    nodes: BlockNodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    qemu = unpacked("qemu-block-extra", "qemu-utils")  # the iSCSI module loads only into a QEMU of the same build
    monkeypatch.setenv("PATH", str(qemu / "usr/bin"), prepend=os.pathsep)
    monkeypatch.setenv("QEMU_MODULE_DIR", str(next(qemu.glob("usr/lib/*/qemu"))))
    (image := tmp_path / "image").write_bytes(random.randbytes(3 * MIB) + bytes(MIB))
    nodes.do("volumes create lun 4M")
    nodes.do("volumes attach lun n3")
    run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, nodes.iscsi("lun"))
    assert nodes.do("volumes stats lun")["n1"]["operations"] == {}
    nodes.do("volumes snapshots create lun@written")
    assert_identical(image, nodes.iscsi("lun:written", "n2"))
    assert nodes.stop("n3") == 0
    nodes.start("n3")
    assert not any('"level": "error"' in nodes.log(node) or "Traceback" in nodes.log(node) for node in nodes.names)
