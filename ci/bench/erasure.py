"""Benchmarks of erasure coding: its libraries, 4+2 shards against three copies, and the repair of a lost disk.

Run them with `python -m ci.bench erasure`. Objects have 64 MiB, and the environment variable `REPAIR_MIB` sets how much
the lost disk held. All nodes share this machine, and fsync is on. Network traffic is measured on the loopback
interface, less the client's own, so nothing else may use that interface during the run.
"""

import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from impl.base.model import PART_BYTES, Code
from impl.bodies import codec
from impl.bodies.backends import BACKENDS
from integration.support.cluster import Nodes, blob, running, wait_until

MIB, GIB = 1024**2, 1024**3
OBJECT_BYTES, OBJECTS, ROUNDS = 64 * MIB, 8, 10
REPAIR_BYTES = int(os.environ.get("REPAIR_MIB", "256")) * MIB
FORMS = {
    "3 copies, 3 nodes": (3, {}),
    "rs 4+2, 6 nodes": (6, {"rs": {"k": 4, "m": 2}}),
}
REPAIRED = {
    "rs 4+2": (6, 4, {"rs": {"k": 4, "m": 2}}),
    "rs 6+4": (10, 6, {"rs": {"k": 6, "m": 4}}),
    "lrc 6+2+2": (10, 6, {"lrc": {"k": 6, "local": 2, "global": 2}}),
}


@dataclass
class CodedNodes(Nodes):
    bodies: dict[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        return {"bodies": {**self.bodies, "repair_bytes_per_s": 2**40}}

    def stored_bytes(self, node: str = "*") -> int:
        return sum(file.stat().st_size for file in (self.root / "disks").glob(f"{node}/slots/*/*/*[!p]"))

    def fill(self, count: int) -> None:
        body = bytearray(os.urandom(OBJECT_BYTES))
        for number in range(count):
            for at in range(0, OBJECT_BYTES, PART_BYTES):  # no two parts are alike
                body[at : at + 8] = number.to_bytes(8)
            reply = self.ask(self.names[number % self.count], "PUT", blob(f"a/{number}"), bytes(body), timeout_s=120)
            assert reply.status == 201, reply

    def read(self, count: int) -> None:
        for number in range(count):
            assert self.measure(self.names[-number % self.count], blob(f"a/{number}"), 120) == OBJECT_BYTES


def main() -> None:
    """Print Markdown tables of the erasure codecs' speed, the cost of PUT and GET, and the cost of repairing a disk."""
    _libraries()
    _requests()
    _repair()


def _libraries() -> None:
    print("| code | backend | encode GB/s a core | decode, m data shards lost |\n|---|---|--:|--:|")
    codes = [Code(k, 0, m, backend) for k, m in ((4, 2), (6, 3), (8, 4)) for backend in BACKENDS]
    stripe = os.urandom(PART_BYTES)
    for code in (*codes, Code(6, 2, 2, "isa_l_vandermonde"), Code(6, 2, 2, "liberasurecode")):
        left = dict(list(enumerate(codec.encode(code, stripe)))[code.m :])
        works = partial(codec.encode, code, stripe), partial(codec.rebuild, code, left, range(code.k))
        print(f"| {code} | {code.backend} | " + " | ".join(f"{_gb_per_s(work):.1f}" for work in works) + " |")


def _gb_per_s(work: Callable[[], object]) -> float:
    def cpu_s() -> float:
        began_s = time.process_time()
        work()
        return time.process_time() - began_s

    return PART_BYTES / 1e9 / sorted(cpu_s() for _ in range(ROUNDS))[ROUNDS // 2]


def _requests() -> None:
    print("\n| 64 MiB objects | | MB/s | CPU-s a GiB | on the wire | on disk | peak MiB |\n|---|---|" + "--:|" * 5)
    size_bytes = OBJECTS * OBJECT_BYTES
    for name, (count, bodies) in FORMS.items():
        with _cluster(count, bodies) as nodes:
            for method, work in (("PUT", nodes.fill), ("GET", nodes.read)):
                began_s, cpu_s, wire_bytes = time.monotonic(), nodes.cpu_s(), _loopback_bytes()
                work(OBJECTS)
                took_s = time.monotonic() - began_s
                time.sleep(1)  # for what no quorum has waited for
                print(
                    f"| {name} | {method} | {size_bytes / 1e6 / took_s:.0f} "
                    f"| {(nodes.cpu_s() - cpu_s) * GIB / size_bytes:.1f} "
                    f"| {(_loopback_bytes() - wire_bytes) / size_bytes - 1:.2f} "
                    f"| {nodes.stored_bytes() / size_bytes:.2f} | {nodes.peak_mib()} |"
                )


def _repair() -> None:
    print("\n| a lost disk | MiB | seconds | seconds for 10 GiB at that rate | read for a byte | CPU-s a GiB |")
    print("|---|" + "--:|" * 5)
    for name, (count, k, bodies) in REPAIRED.items():
        with _cluster(count, bodies) as nodes:
            nodes.fill(max(1, REPAIR_BYTES * k // OBJECT_BYTES))
            time.sleep(3)
            lost_bytes = nodes.stored_bytes("n1")
            read, written = nodes.total("repair_read_bytes_total"), nodes.total("repair_written_bytes_total")
            nodes.kill("n1")
            shutil.rmtree(nodes.disk("n1"))
            began_s, cpu_s = time.monotonic(), nodes.cpu_s()
            nodes.start("n1")
            wait_until(lambda: nodes.stored_bytes("n1") >= lost_bytes, timeout_s=3600, every_s=0.1)  # noqa: B023
            took_s, cpu_s = time.monotonic() - began_s, nodes.cpu_s() - cpu_s
            time.sleep(1)
            ratio = (nodes.total("repair_read_bytes_total") - read) / (
                nodes.total("repair_written_bytes_total") - written
            )
            print(
                f"| {name} | {lost_bytes / MIB:.0f} | {took_s:.1f} | {took_s * 10 * GIB / lost_bytes:.0f} "
                f"| {ratio:.1f} | {cpu_s * GIB / lost_bytes:.0f} |"
            )


@contextmanager
def _cluster(count: int, bodies: Mapping[str, object]) -> Iterator[CodedNodes]:
    with (
        tempfile.TemporaryDirectory() as directory,
        running(CodedNodes(Path(directory), count, bodies=dict(bodies))) as nodes,
    ):
        yield nodes


def _loopback_bytes() -> int:
    return int(Path("/sys/class/net/lo/statistics/tx_bytes").read_text())
