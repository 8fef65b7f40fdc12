"""Volumes against other NBD servers, by fio; the cost of snapshots; the size of maps; and with BOOT=1, a guest's boot.

All servers run on this machine, one job at a time. qemu-nbd and nbdkit write one local file. s3backer stores blocks of
64 KiB in the same three nodes as the volume, writes through (its cache ignores flushes), and is exported by nbdkit.
"""

import asyncio
import json
import os
import statistics
import subprocess
import tempfile
import time
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from impl.services.volumes.log.objects import EMPTY, VolumeObjects
from impl.services.volumes.log.runs import BlockRun
from impl.services.volumes.log.tree import ExtentMap
from impl.services.volumes.tests.rig import Rig
from integration.block import guest
from integration.block.nodes import MIB, BlockNodes, run
from integration.support.cluster import running, wait_until
from integration.support.packages import need
from tracegen.backends.spawning import free_ports

SIZE_BYTES = 64 * MIB
JOB_S = int(os.environ.get("JOB_S", "5"))
SNAPSHOTS = int(os.environ.get("SNAPSHOTS", "2000"))
JOBS = {
    "1 MiB write, depth 4": "--rw=write --bs=1M --iodepth=4",
    "1 MiB read, depth 4, cached": "--rw=read --bs=1M --iodepth=4 --size=8M",
    "4 KiB random write, depth 1": "--rw=randwrite --iodepth=1",
    "4 KiB random write, depth 32": "--rw=randwrite --iodepth=32",
    "4 KiB with flush, depth 1": "--rw=randwrite --iodepth=1 --fsync=1",
    "4 KiB with flush, depth 32": "--rw=randwrite --iodepth=32 --fsync=1",
}


@contextmanager
def started(command: str) -> Iterator[None]:
    with subprocess.Popen(command.split(), stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def peers(nodes: BlockNodes, stack: ExitStack) -> Iterator[tuple[str, str]]:
    """Start the other servers; yields the name and the URI of each."""
    root = nodes.root
    nodes.do("buckets create blocks")
    (root / "mount").mkdir()
    run("truncate", "-s", SIZE_BYTES, root / "one", root / "two")
    store = f"--baseURL=http://127.0.0.1:{nodes.ports['n1']}/ --accessId=AKIAROOT --accessKey=AKIAROOT-secret"
    tuning = "--blockSize=64k --blockCacheSync --blockCacheWriteDelay=0 --md5CacheSize=0 --md5CacheTime=0"
    stack.enter_context(started(f"s3backer -f {store} {tuning} --minWriteDelay=0 --size=64m blocks {root}/mount"))
    wait_until((root / "mount/file").exists, 20)
    commands = {
        "qemu-nbd": f"qemu-nbd -t -f raw -b 127.0.0.1 {root}/one",
        "nbdkit": f"nbdkit -f -i 127.0.0.1 file {root}/two",
        "s3backer": f"nbdkit -f -i 127.0.0.1 file {root}/mount/file",
    }
    for (name, command), port in zip(commands.items(), free_ports(3), strict=True):
        stack.enter_context(started(f"{command} -p {port}"))
        uri = f"nbd://127.0.0.1:{port}"
        wait_until(lambda uri=uri: str(SIZE_BYTES) in run("nbdinfo", "--size", uri, codes=(0, 1)))
        yield name, uri


def fio(uri: str, job: str) -> tuple[float, int]:
    """Requests a second, and in all."""
    options = f"--name=job --ioengine=nbd --uri={uri} --time_based --runtime={JOB_S} --refill_buffers"
    output = run("fio", "--output-format=json", *options.split(), *job.split())
    (result,) = json.JSONDecoder().raw_decode(output, output.index("{"))[0]["jobs"]
    counted = result["read" if "--rw=read" in job else "write"]
    return counted["iops"], counted["total_ios"]


def compare(nodes: BlockNodes, uris: dict[str, str]) -> None:
    print(f"{'requests a second':30}", *(f"{name:>9}" for name in uris), " nodes' CPU ms a request: volume, s3backer")
    for title, job in JOBS.items():
        rates, costs_ms = [], {}
        for name, uri in uris.items():
            before_ms = 1000 * nodes.cpu_s()
            rate, count = fio(uri, job)
            rates.append(f"{rate:9,.1f}")
            costs_ms[name] = (1000 * nodes.cpu_s() - before_ms) / count
        print(f"{title:30}", *rates, f"{costs_ms['amberio']:9.2f} {costs_ms['s3backer']:9.2f}", flush=True)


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
    """Extrapolates from a sample in which no two runs are from the same extent."""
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
    need("fio", "nbdkit", "qemu-nbd=qemu-utils", "nbdinfo=libnbd-bin", "s3backer")
    asyncio.run(map_size(MIB, 1024 * MIB))
    asyncio.run(map_size(4096, 16 * MIB))
    with tempfile.TemporaryDirectory() as root, running(nodes := BlockNodes(Path(root), 3)), ExitStack() as stack:
        nodes.do(f"volumes create bench {SIZE_BYTES}")
        uris = {"amberio": nodes.nbd("bench"), **dict(peers(nodes, stack))}
        compare(nodes, uris)
        snapshots(nodes)
        if os.environ.get("BOOT"):
            boot(Path(root), uris)
