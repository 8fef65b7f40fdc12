"""Starts S3 stores for a comparison, each with the same key and an empty bucket. All but moto fsync what they write.

Garage and Ceph are taken from the PATH; `make bench-peers` installs them where it can.
"""

import json
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ci.bench import cluster
from ci.bench.cluster import Target, running
from ci.bench.load import KEY_ID, REGION, SECRET, Load, send_once
from tracegen.backends.spawning import free_ports

BUCKET = "/bench"
_GARAGE = """
metadata_dir = "{home}/meta"
data_dir = "{home}/data"
db_engine = "lmdb"
metadata_fsync = true
data_fsync = true
replication_factor = 3
rpc_bind_addr = "127.0.0.1:{rpc}"
rpc_public_addr = "127.0.0.1:{rpc}"
rpc_secret = "{secret}"
s3_api = {{ s3_region = "{region}", api_bind_addr = "127.0.0.1:{s3}" }}
"""
_CEPH = """
[global]
fsid = {fsid}
mon host = v2:127.0.0.1:{monitor}
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {home}
crash dir = {home}
log to file = false
mon cluster log to file = false
mon data = {home}/mon
osd data = {home}/osd
bluestore block size = 21474836480
osd pool default size = 1
osd pool default pg num = 8
osd crush chooseleaf type = 0
rgw frontends = beast endpoint=127.0.0.1:{s3} tcp_nodelay=1
"""


@contextmanager
def amberio(
    home: Path, nodes: int, *, trace: bool = False, limits: str = "", engine: str = "sqlite"
) -> Iterator[Target]:
    home.mkdir(parents=True, exist_ok=True)
    keys = home / "keys.yaml"
    keys.touch(0o600)
    keys.write_text(json.dumps({"keys": [{"access_key_id": KEY_ID, "secret": SECRET}]}))
    with cluster.amberio(
        nodes,
        home,
        trace=trace,
        limits=limits,
        more=f's3: {{credentials_file: "{keys}"}}\nstorage: {{engine: {engine}}}\n',
    ) as target:
        yield _with_bucket(target)


@contextmanager
def moto(home: Path) -> Iterator[Target]:
    """moto's server, which keeps everything in memory, and verifies no signature."""
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    with running([command], [f"{url}/moto-api/"]) as processes:
        yield _with_bucket(Target("moto", url, processes, []))


@contextmanager
def garage(home: Path) -> Iterator[Target]:
    """Three nodes with three replicas."""
    ports = free_ports(6)
    commands = []
    for s3, rpc in zip(ports[:3], ports[3:], strict=True):
        config = home / f"{s3}.toml"
        config.write_text(_GARAGE.format(home=home / str(s3), rpc=rpc, s3=s3, secret=SECRET, region=REGION))
        commands.append(["env", "RUST_LOG=error", "garage", "-c", str(config)])
    with running([[*command, "server"] for command in commands], []) as processes:
        first = commands[0]
        for zone, command in enumerate(commands):
            node = _run(*command, "node", "id", "--quiet")
            if command is not first:
                _run(*first, "node", "connect", node)
            _run(*first, "layout", "assign", "--zone", str(zone), "--capacity", "20G", node.partition("@")[0])
        _run(*first, "layout", "apply", "--version", "1")
        _run(*first, "key", "import", "--yes", KEY_ID, SECRET)
        _run(*first, "key", "allow", "--create-bucket", KEY_ID)
        yield _with_bucket(Target("Garage", f"http://127.0.0.1:{ports[0]}", processes, []))


@contextmanager
def rgw(home: Path) -> Iterator[Target]:
    """The smallest Ceph: a monitor, one OSD with BlueStore in a file, and the gateway."""
    monitor, s3 = free_ports(2)
    url, osd_id, config = f"http://127.0.0.1:{s3}", str(uuid.uuid4()), ("-c", str(home / "ceph.conf"))
    fsid = str(uuid.uuid4())
    (home / "ceph.conf").write_text(_CEPH.format(home=home, fsid=fsid, monitor=monitor, s3=s3))
    (home / "osd").mkdir()
    with ExitStack() as stack:
        _run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", f"[v2:127.0.0.1:{monitor}]", f"{home}/map")
        _run("ceph-mon", *config, "-i", "a", "--mkfs", "--monmap", f"{home}/map")
        processes = list(stack.enter_context(running([["ceph-mon", *config, "-i", "a", "-f"]], [])))
        _run("ceph", *config, "osd", "new", osd_id)
        _run("ceph-osd", *config, "-i", "0", "--mkfs", "--osd-uuid", osd_id)
        processes += stack.enter_context(running([["ceph-osd", *config, "-i", "0", "-f"]], []))
        user = ("--uid=bench", "--display-name=bench", f"--access-key={KEY_ID}", f"--secret={SECRET}")
        _run("radosgw-admin", *config, "user", "create", *user)
        processes += stack.enter_context(running([["radosgw", *config, "-f"]], [url]))
        yield _with_bucket(Target("Ceph RGW", url, processes, []))


def _with_bucket(target: Target) -> Target:
    send_once(target.host, Load("PUT", [BUCKET]))
    return target


def _run(*command: str) -> str:
    """The output of a command, which is repeated while the servers that it talks to are starting."""
    end_s = time.monotonic() + cluster.START_S
    while (ended := subprocess.run(command, capture_output=True, text=True, timeout=2 * cluster.START_S)).returncode:
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: {' '.join(command)} failed: {ended.stderr[-1000:]}")
        time.sleep(0.3)
    return ended.stdout.strip()
