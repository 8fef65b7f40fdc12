"""Context managers that run S3 stores for comparison, each with the same access key and an empty bucket.

docs/internals/performance.md says what each store syncs to disk. The stores' programs are taken from the PATH; `make
bench-peers` installs them.
"""

import os
import subprocess
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import urllib3

from ci.bench.load import KEY_ID, REGION, SECRET, Load, send_once
from integration.support import other_stores
from integration.support.cluster import START_S, Nodes, children_of, cpu_s, peak_mib, running, wait_until
from integration.support.presets import Preset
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


@dataclass
class S3Store:
    """A running S3 store to benchmark.

    `pids` returns the ids of the store's processes. `nodes` is the cluster if the store is Amberio, and otherwise None.
    """

    name: str
    url: str
    pids: Callable[[], Iterable[int]]
    nodes: Nodes | None = None

    @property
    def host(self) -> str:
        return self.url.removeprefix("http://")

    def cpu_s(self) -> float:
        """Return the total CPU time that the store's processes have used so far."""
        return sum(map(cpu_s, self.pids()))

    def loops_ns(self) -> Counter[int]:
        """Return the CPU time of each event loop so far, by process id. Only Amberio has any."""
        pids = [each for pid in self.pids() for each in (pid, *children_of(pid))] if self.nodes else []
        return Counter({pid: int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) for pid in pids})

    def peak_mib(self) -> float:
        """Return the sum of the peak resident memory of the store's processes."""
        return sum(peak_mib(each) for pid in self.pids() for each in (pid, *children_of(pid)))

    def commits(self) -> float:
        """Return the number of database commits on all nodes so far, or 0 if the store is not Amberio."""
        return self.nodes.total("commit_seconds_count") if self.nodes else 0


@contextmanager
def amberio(home: Path, nodes: int, **fields: Any) -> Iterator[S3Store]:
    """Run an Amberio cluster with an empty bucket, and yield it. `fields` are passed to `Nodes`."""
    key = {"access_key_id": KEY_ID, "secret": SECRET}
    with running(Nodes(home, nodes, preset=Preset((key,)), **fields)) as cluster:
        name = f"{nodes} node{'s' if nodes > 1 else ''}{' traced' if cluster.trace else ''}"
        name += f", {workers} workers" if (workers := cluster.limits.get("http_workers")) else ""
        yield _with_bucket(S3Store(name, cluster.url(), lambda: list(map(cluster.pid, cluster.processes)), cluster))


@contextmanager
def minio(home: Path, nodes: int) -> Iterator[S3Store]:
    """Run MinIO with one drive on each node and an empty bucket, and yield it.

    Three nodes store each object as two data shards and one parity shard.
    """
    before = set(children_of(os.getpid()))
    with other_stores.minio(home, KEY_ID, SECRET, nodes) as port:
        pids = set(children_of(os.getpid())) - before
        yield _with_bucket(S3Store("MinIO", f"http://127.0.0.1:{port}", lambda: pids))


@contextmanager
def seaweedfs(home: Path, copies: int) -> Iterator[S3Store]:
    """Run SeaweedFS with `copies` copies of each body, and yield it once its bucket accepts writes.

    There is always one master, one filer and one S3 gateway.
    """
    before = set(children_of(os.getpid()))
    with other_stores.seaweedfs(home, KEY_ID, SECRET, copies) as (port, _):
        pids = set(children_of(os.getpid())) - before
        target = _with_bucket(S3Store("SeaweedFS", f"http://127.0.0.1:{port}", lambda: pids))

        def takes_writes() -> object:
            """Return a true value if a batch of PUTs succeeds, as it does once all volume servers have joined."""
            with suppress(SystemExit):
                return send_once(target.host, Load("PUT", [f"{BUCKET}/ready/{number}" for number in range(64)], 4096))
            return False

        wait_until(takes_writes, every_s=0.5)
        yield target


@contextmanager
def garage(home: Path) -> Iterator[S3Store]:
    """Run a Garage cluster of three nodes, with three replicas and an empty bucket, and yield it."""
    ports = free_ports(6)
    commands = []
    for s3, rpc in zip(ports[:3], ports[3:], strict=True):
        config = home / f"{s3}.toml"
        config.write_text(_GARAGE.format(home=home / str(s3), rpc=rpc, s3=s3, secret=SECRET, region=REGION))
        commands.append(["env", "RUST_LOG=error", "garage", "-c", str(config)])
    with daemons([[*command, "server"] for command in commands], []) as processes:
        first = commands[0]
        for zone, command in enumerate(commands):
            node = _run(*command, "node", "id", "--quiet")
            if command is not first:
                _run(*first, "node", "connect", node)
            _run(*first, "layout", "assign", "--zone", str(zone), "--capacity", "20G", node.partition("@")[0])
        _run(*first, "layout", "apply", "--version", "1")
        _run(*first, "key", "import", "--yes", KEY_ID, SECRET)
        _run(*first, "key", "allow", "--create-bucket", KEY_ID)
        yield _with_bucket(S3Store("Garage", f"http://127.0.0.1:{ports[0]}", _pids_of(processes)))


@contextmanager
def rgw(home: Path) -> Iterator[S3Store]:
    """Run a minimal Ceph cluster with an empty bucket, and yield it.

    The cluster has a monitor, one OSD with BlueStore in a file, and the RADOS gateway.
    """
    monitor, s3 = free_ports(2)
    url, osd_id, config = f"http://127.0.0.1:{s3}", str(uuid.uuid4()), ("-c", str(home / "ceph.conf"))
    fsid = str(uuid.uuid4())
    (home / "ceph.conf").write_text(_CEPH.format(home=home, fsid=fsid, monitor=monitor, s3=s3))
    (home / "osd").mkdir()
    with ExitStack() as stack:
        _run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", f"[v2:127.0.0.1:{monitor}]", f"{home}/map")
        _run("ceph-mon", *config, "-i", "a", "--mkfs", "--monmap", f"{home}/map")
        processes = list(stack.enter_context(daemons([["ceph-mon", *config, "-i", "a", "-f"]], [])))
        _run("ceph", *config, "osd", "new", osd_id)
        _run("ceph-osd", *config, "-i", "0", "--mkfs", "--osd-uuid", osd_id)
        processes += stack.enter_context(daemons([["ceph-osd", *config, "-i", "0", "-f"]], []))
        user = ("--uid=bench", "--display-name=bench", f"--access-key={KEY_ID}", f"--secret={SECRET}")
        _run("radosgw-admin", *config, "user", "create", *user)
        processes += stack.enter_context(daemons([["radosgw", *config, "-f"]], [url]))
        yield _with_bucket(S3Store("Ceph RGW", url, _pids_of(processes)))


@contextmanager
def daemons(commands: list[list[str]], ready: list[str]) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Start each command, wait until the URLs in `ready` respond, yield the processes, and kill them on exit."""
    processes = [subprocess.Popen(each, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for each in commands]
    try:
        for url in ready:
            urllib3.request("GET", url, retries=urllib3.Retry(int(10 * START_S), backoff_factor=1, backoff_max=0.1))
        yield processes
    finally:
        for process in processes:
            process.kill()
            process.wait()


def _pids_of(processes: Iterable[subprocess.Popen[bytes]]) -> Callable[[], list[int]]:
    return lambda: [process.pid for process in processes]


def _with_bucket(target: S3Store) -> S3Store:
    send_once(target.host, Load("PUT", [BUCKET]))
    return target


def _run(*command: str) -> str:
    """Repeat a command until it succeeds, because its servers may still be starting, and return its output.

    Raises:
        SystemExit: The command still fails after `START_S`.
    """
    end_s = time.monotonic() + START_S
    while (ended := subprocess.run(command, capture_output=True, text=True, timeout=2 * START_S)).returncode:
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: {' '.join(command)} failed: {ended.stderr[-1000:]}")
        time.sleep(0.3)
    return ended.stdout.strip()
