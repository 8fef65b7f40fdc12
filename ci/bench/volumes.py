"""Benchmarks of block volumes: fio against other NBD servers, the cost of snapshots, and the size of extent maps.

All servers run on this machine, and keep their files under `TMPDIR`, which should be on a real disk. Each fio job runs
against one server after the other, `ROUNDS` times. Each ratio compares two runs of the same round.

qemu-nbd and nbdkit write one local file through the page cache, and answer a flush after fdatasync. The file is written
and synced beforehand, so a flush allocates nothing, which is their best case. s3backer stores blocks of 64 KiB on the
same three nodes as a volume, and is exported by nbdkit. It writes through, because its cache ignores flushes.

In the environment, `PEERS=qemu-nbd` leaves out the other two servers, `SNAPSHOTS=0` leaves out the snapshots, and
`BOOT=1` also times the boot of a Linux guest. The volumes have their write cache on, unless `WRITE_THROUGH=1` is set.
"""

import asyncio
import json
import operator
import os
import statistics
import subprocess
import tempfile
import time
import tracemalloc
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from subprocess import DEVNULL, PIPE

from impl.components.volumes.log.objects import EMPTY, VolumeObjects
from impl.components.volumes.log.runs import BlockRun
from impl.components.volumes.log.tree import ExtentMap
from impl.components.volumes.tests.rig import Rig
from integration.block import guest
from integration.block.nodes import MIB, BlockNodes, run
from integration.support.cluster import running, wait_until
from integration.support.packages import need
from tracegen.backends.spawning import free_ports

SIZE_BYTES = 64 * MIB
JOB_S = int(os.environ.get("JOB_S", "2"))
ROUNDS = int(os.environ.get("ROUNDS", "5"))
PEERS = os.environ.get("PEERS", "qemu-nbd,nbdkit,s3backer").split(",")
"""The other NBD servers to compare with. The first is the baseline for the ratios."""
QEMU_FLAGS = "--format=raw --cache=writeback --aio=threads"
SNAPSHOTS = int(os.environ.get("SNAPSHOTS", "2000"))
JOBS = {
    "1 MiB write, depth 4": "--rw=write --bs=1M --iodepth=4",
    "1 MiB read, depth 4, cached": "--rw=read --bs=1M --iodepth=4 --size=8M",
    "4 KiB random write, depth 1": "--rw=randwrite --iodepth=1",
    "4 KiB random write, depth 32": "--rw=randwrite --iodepth=32",
    "4 KiB with flush, depth 1": "--rw=randwrite --iodepth=1 --fsync=1",
    "4 KiB with flush, depth 32": "--rw=randwrite --iodepth=32 --fsync=1",
    "64 KiB with flush, depth 1": "--rw=randwrite --bs=64k --iodepth=1 --fsync=1",
}


@contextmanager
def started(command: str) -> Iterator[None]:
    with subprocess.Popen(command.split(), stdin=PIPE, stdout=DEVNULL, stderr=DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def written_file(file: Path) -> Path:
    """Fill a file with `SIZE_BYTES` random bytes, sync it so that all its blocks are allocated, and return it."""
    run("dd", "if=/dev/urandom", f"of={file}", "bs=1M", f"count={SIZE_BYTES // MIB}", "conv=fsync")
    return file


def s3backer_file(nodes: BlockNodes, stack: ExitStack) -> Path:
    """Create a bucket on the nodes, mount it with s3backer, and return the path of the file that it backs."""
    nodes.do("buckets create blocks")
    (mount := nodes.root / "mount").mkdir()
    store = f"--baseURL=http://127.0.0.1:{nodes.ports['n1']}/ --accessId=AKIAROOT --accessKey=AKIAROOT-secret"
    tuning = "--blockSize=64k --blockCacheSync --blockCacheWriteDelay=0 --md5CacheSize=0 --md5CacheTime=0"
    stack.enter_context(started(f"s3backer -f {store} {tuning} --minWriteDelay=0 --size=64m blocks {mount}"))
    wait_until((mount / "file").exists, timeout_s=20)
    return mount / "file"


def start_peer(name: str, nodes: BlockNodes, stack: ExitStack) -> str:
    """Start "qemu-nbd", "nbdkit" or "s3backer" as an NBD server until `stack` closes, and return its URI."""
    need("qemu-nbd=qemu-utils" if name == "qemu-nbd" else "nbdkit", *(["s3backer"] if name == "s3backer" else []))
    file = s3backer_file(nodes, stack) if name == "s3backer" else written_file(nodes.root / name)
    server = f"qemu-nbd -t {QEMU_FLAGS} -b 127.0.0.1" if name == "qemu-nbd" else "nbdkit -f -i 127.0.0.1 file"
    (port,) = free_ports(1)
    stack.enter_context(started(f"{server} {file} -p {port}"))
    uri = f"nbd://127.0.0.1:{port}"
    wait_until(lambda: str(SIZE_BYTES) in run("nbdinfo", "--size", uri, codes=(0, 1)))
    return uri


def fio(uri: str, job: str) -> tuple[float, int]:
    """Run fio with the options `job` against an NBD URI, and return the requests per second and in total."""
    options = f"--name=job --ioengine=nbd --uri={uri} --time_based --runtime={JOB_S} --refill_buffers"
    output = run("fio", "--output-format=json", *options.split(), *job.split())
    (result,) = json.JSONDecoder().raw_decode(output, output.index("{"))[0]["jobs"]
    counted = result["read" if "--rw=read" in job else "write"]
    return counted["iops"], counted["total_ios"]


def spread(values: Sequence[float]) -> str:
    return f"{statistics.median(values):.1f} ({min(values):.1f} to {max(values):.1f})"


def compare(clusters: Mapping[str, BlockNodes], uris: Mapping[str, str]) -> None:
    """Run each fio job against each NBD server, and print a table of the median requests per second.

    `uris` maps the servers' names to their URIs. For the servers that are also in `clusters`, the table adds the ratio
    to the baseline, and the CPU time of all nodes per request.
    """
    columns = [*uris, *(f"{PEERS[0]} ÷ {name}" for name in clusters), *(f"CPU ms, {name}" for name in clusters)]
    print("| requests per second |", " | ".join(columns), f"|\n|---|{'--:|' * len(columns)}")
    for title, job in JOBS.items():
        rates: dict[str, list[float]] = {name: [] for name in uris}
        costs_ms: dict[str, list[float]] = {name: [] for name in clusters}
        for _ in range(ROUNDS):
            for name, uri in uris.items():
                before_s = clusters[name].cpu_s() if name in clusters else 0.0
                rate, count = fio(uri, job)
                rates[name].append(rate)
                if name in clusters:
                    costs_ms[name].append(1000 * (clusters[name].cpu_s() - before_s) / count)
                os.sync()  # or the next server would wait for what this one has left in the page cache
        cells = [f"{statistics.median(each):,.0f}" for each in rates.values()]
        cells += [spread(list(map(operator.truediv, rates[PEERS[0]], rates[name]))) for name in clusters]
        cells += [f"{statistics.median(each):.2f}" for each in costs_ms.values()]
        print(f"| {title} |", " | ".join(cells), "|", flush=True)


def snapshots(nodes: BlockNodes) -> None:
    nodes.do("volumes compact bench")  # ends with a checkpoint, as a few quiet seconds would
    times_ms = []
    for number in range(SNAPSHOTS):
        began_s = time.monotonic()
        assert nodes.ask_as("root", "PUT", f"/_admin/v1/volumes/bench/snapshots/s{number}", b"").status == 200
        times_ms.append(1000 * (time.monotonic() - began_s))
    first, last = statistics.median(times_ms[:20]), statistics.median(times_ms[-20:])
    print(f"a snapshot of an idle volume: {first:.0f} ms at first, {last:.0f} ms with {SNAPSHOTS:,} of them")


async def map_size(run_bytes: int, sample_bytes: int) -> None:
    """Print the stored and in-memory size of the extent map of a 1 TiB volume written in runs of `run_bytes`.

    The sizes are extrapolated from a sample of `sample_bytes`, in which no two runs are from the same extent.
    """
    rig = Rig(cache_bytes=1 << 40)
    home, backing = (await rig.operations.create("v", 1 << 40)).home, rig.catalog.backing
    ids = {start: backing.new_id() for start in range(0, sample_bytes, run_bytes)}
    runs = [BlockRun(at, at + run_bytes, b"", f"{home.journal}.1.{MIB}.{ids[at]}", 0, hash(ids[at])) for at in ids]
    root = await ExtentMap(VolumeObjects(Rig(rig.registers).catalog.backing, home)).fold(EMPTY, runs, 1)
    tracemalloc.start()
    await ExtentMap(VolumeObjects(backing, home)).runs(root, 0, sample_bytes)
    sizes = sum(len(value.body) for value in rig.registers.values()), tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    stored, cached = (size * MIB // sample_bytes for size in sizes)
    print(
        f"the map of 1 TiB in runs of {run_bytes // 1024} KiB: {stored:,} MiB stored, {cached:,} MiB if all is cached"
    )


def boot(root: Path, uris: dict[str, str]) -> None:
    guest.build(root)
    for name, uri in uris.items():
        run("nbdcopy", "--flush", root / "root", uri)
        began_s = time.monotonic()
        with guest.booted(root, uri):
            print(f"boot from {name}: {time.monotonic() - began_s:.1f} s", flush=True)


def main() -> None:
    need("fio", "nbdinfo=libnbd-bin", "qemu-io=qemu-utils")
    asyncio.run(map_size(MIB, 1024 * MIB))
    asyncio.run(map_size(4096, 16 * MIB))
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        one, three = (stack.enter_context(running(BlockNodes(Path(root, str(count)), count))) for count in (1, 3))
        clusters = {"1 node": one, "3 nodes": three}
        for nodes in clusters.values():
            nodes.do(f"volumes create bench {SIZE_BYTES}")
            if not os.environ.get("WRITE_THROUGH"):  # The other servers have a write cache, too.
                nodes.do("volumes set bench --no-write-through")
            # An idle client keeps the volume attached, as its host would. Detaching would disturb the next run.
            stack.enter_context(started(f"qemu-io -f raw {nodes.nbd('bench')}"))
        uris = {name: nodes.nbd("bench") for name, nodes in clusters.items()}
        uris |= {name: start_peer(name, three, stack) for name in PEERS}
        file_system = run("findmnt", "--noheadings", "--output=FSTYPE", "--target", root).split()[-1]
        print(f"{ROUNDS} rounds of {JOB_S} s on {file_system}; qemu-nbd {QEMU_FLAGS}, on a file that is fully written")
        compare(clusters, uris)
        if SNAPSHOTS:
            snapshots(three)
        if os.environ.get("BOOT"):
            boot(Path(root), uris)
