"""A benchmark of appends to the file log and to etcd, through the log tier's group commit.

etcd has three members, all on this machine.
"""

import asyncio
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from impl.base.environment import RealClock
from impl.components.logtier.appender import Appender
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.log.etcd import EtcdLog
from impl.components.logtier.log.file import FileLog
from impl.components.logtier.log.interface import BLIND, AppendRequest, OrderedLog
from impl.components.logtier.settings import LogEtcdSettings
from impl.config.schema import KIB, MIB
from integration.support.cluster import wait_until
from integration.support.registries import need_servers
from tracegen.amberio.cluster import etcd
from tracegen.backends.spawning import free_ports
from tracegen.core.system import Address

ROUND_S = 2.0


class Load(NamedTuple):
    nodes: int
    writers: int
    size_bytes: int


LOADS = {
    "1 KiB, one writer": Load(1, 1, KIB),
    "1 KiB, 64 writers": Load(1, 64, KIB),
    "1 KiB, 64 writers at each of three nodes": Load(3, 64, KIB),
    "1 MiB, four writers": Load(1, 4, MIB),
}


@contextmanager
def three_members(root: Path) -> Iterator[tuple[str, ...]]:
    """Run an etcd cluster of three members, and yield their client URLs once the cluster has a leader."""
    clients, peers = (
        {name: Address("127.0.0.1", port) for name, port in zip("abc", free_ports(3), strict=True)} for _ in "cp"
    )

    def has_leader() -> bool:
        with suppress(OSError):
            return all("leader" in etcd.status(address) for address in clients.values())
        return False

    with ExitStack() as stack:
        for name, address in clients.items():
            command = etcd.member_command(name, root / name, f"http://{address}", peers[name], peers)
            stack.callback(stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        wait_until(has_leader)
        yield tuple(f"http://{address}" for address in clients.values())


async def measured(open_log: Callable[[int], OrderedLog], load: Load) -> str:
    logs, payload = [open_log(number) for number in range(load.nodes)], os.urandom(load.size_bytes)
    latencies_s: list[float] = []

    async def write(appender: Appender) -> None:
        while (now_s := time.monotonic()) < began_s + ROUND_S:
            assert await appender.append(AppendRequest(1, 0, BLIND, payload)) > 0
            latencies_s.append(time.monotonic() - now_s)

    for log in logs:
        await log.fetch(0, 0)
    appenders, began_s = [Appender(log, 2**50) for log in logs], time.monotonic()
    await asyncio.gather(*map(write, appenders * load.writers))
    rate = len(latencies_s) / (time.monotonic() - began_s)
    for log in logs:
        await log.close()
    return f"{rate:,.0f} | {1000 * statistics.median(latencies_s):.1f} | {1000 * max(latencies_s):.0f}"


def main() -> None:
    """Print a Markdown table of the rate and latency of appends, for each load and each log backend."""
    need_servers()
    with tempfile.TemporaryDirectory() as name, three_members(root := Path(name)) as endpoints:

        def in_files(_: int) -> FileLog:
            return FileLog(RealFiles(Path(tempfile.mkdtemp(dir=root))), RealClock())

        def in_etcd(node: int) -> EtcdLog:
            return EtcdLog(LogEtcdSettings(endpoints[node:] + endpoints[:node]), "bench", 30, RealClock())

        print("| | log | appends a second | median, ms | slowest, ms |\n|---|---|--:|--:|--:|")
        for title, load in LOADS.items():
            for backend, open_log in (("file", in_files), ("etcd", in_etcd))[load.nodes > 1 :]:
                print(f"| {title} | `{backend}` | {asyncio.run(measured(open_log, load))} |")
