"""`tracegen block` on other people's servers: it passes correct ones, and catches those that lose data."""

import os
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from checker.verdict import Verdict
from integration.block.nodes import run
from integration.support.packages import need
from tracegen.backends.spawning import free_ports
from tracegen.cli.main import app

pytestmark = [pytest.mark.clients, pytest.mark.deep]

NBDKIT = "nbdkit -f -i 127.0.0.1 -p {port}"
TGTADM = "tgtadm -C {control} --lld iscsi --tid 1"
TGT = f"""tgtd -f -C {{control}} --iscsi portal=127.0.0.1:{{port}} &
until {TGTADM} --op new --mode target -T iqn.2026-12.org.example:disk; do sleep 0.05; done
{TGTADM} --op new --mode logicalunit --lun 1 -b {{file}}; {TGTADM} --op bind --mode target -I ALL; wait"""
S3BACKER = f"""cd {{directory}}; mkdir -p blocks mount; umount -l mount
s3backer -f --test --size=1m --blockSize=4k --md5CacheSize=0 --md5CacheTime=0 --minWriteDelay=0 \
  $CACHE $PWD/blocks mount &
until test -e mount/file; do sleep 0.05; done; {NBDKIT} file mount/file"""
SERVERS = {
    "qemu-nbd": ("qemu-nbd=qemu-utils", "qemu-nbd -t -e 4 -f raw -b 127.0.0.1 -p {port} {file}", True),
    "nbdkit-file": ("nbdkit", NBDKIT + " file {file}", True),
    "nbdkit-error": ("nbdkit", NBDKIT + " --filter=error file {file} error-rate=10%", True),
    "nbdkit-delay": ("nbdkit", NBDKIT + " --filter=delay file {file} delay-write=3ms", True),
    "nbdkit-memory": ("nbdkit", NBDKIT + " memory 1M", False),
    "nbdkit-unsafe-cache": ("nbdkit", NBDKIT + " --filter=cache file {file} cache=unsafe", False),
    "tgt": ("tgtd=tgt", TGT, True),
    "s3backer": ("s3backer", "CACHE=--blockCacheSize=0; " + S3BACKER, True),
    "s3backer-cache": ("s3backer", S3BACKER, False),
}
"""The servers by name: the package, the command, and whether flushed data survives `kill -9`."""


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.deep if name.startswith("s3backer") else ()) for name in SERVERS]
)
def test_a_server_is_refused_exactly_if_it_loses_flushed_writes(name: str, tmp_path: Path) -> None:
    package, command, is_durable = SERVERS[name]
    need(package, "nbdkit", "iscsi-ls=libiscsi-bin")
    if name.startswith(("tgt", "s3backer")) and (os.geteuid() or not Path("/dev/fuse").exists()):
        pytest.skip("it needs root, and FUSE")
    (file := tmp_path / "disk").write_bytes(bytes(1024 * 1024))
    (port,) = free_ports(1)
    server = command.format(port=port, control=port % 2**15, file=file, directory=tmp_path)
    by_iscsi = f"--iscsi=iscsi://127.0.0.1:{port}/iqn.2026-12.org.example:disk/1"
    options = [by_iscsi if name == "tgt" else f"--nbd=nbd://127.0.0.1:{port}", f"--runs={tmp_path}", "--rounds=2"]
    ended = CliRunner().invoke(app, ["block", *options, "--overwrite", "--json", "--server", server])
    if package == "s3backer":
        run("umount", "-l", tmp_path / "mount")
    verdict = msgspec.json.decode(ended.stdout, type=Verdict)
    wanted = (0, "accepted") if is_durable else (1, "refused")
    assert (ended.exit_code, verdict.check("flush").status) == wanted, f"{verdict.reasons} {verdict.anomalies[:1]}"
