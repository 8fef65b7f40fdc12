"""A benchmark that compares requests to a key with 100,000 versions and to keys with ten.

Run it with `python -m ci.bench versions`. The environment variable `VERSIONS` sets the larger number. The benchmark
covers an ordinary bucket and one in the log tier. Both kinds of key are on the same node, and take turns. Byte counts
cover all of the node's read and write system calls.
"""

import os
import random
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from ci.bench.load import KEY_ID, SECRET, Load, send_once
from integration.support import presets
from integration.support.cluster import Nodes, running

VERSIONS: Final = int(os.environ.get("VERSIONS", "100000"))
FEW: Final = 10
ROUNDS: Final = 3
KEYS: Final = 40
"""The number of keys with few versions that each round uses.

Each key gets `REQUESTS` requests of each kind, so that PUTs include their share of flushes of older versions.
"""
REQUESTS: Final = 8
BODY_BYTES: Final = 1024
PRESET: Final = replace(presets.NATIVE, keys=({"access_key_id": KEY_ID, "secret": SECRET},))
LOGGED: Final = {
    "archive": presets.DIRECTORY_ARCHIVE | {"mode": "none"},
    "log": {"backend": "file", "directory": "$ROOT/log", "buckets": ["bench"]},
}


def main() -> None:
    """Print the CPU time and I/O of each kind of request with few and with many versions, and their ratios."""
    print(f"| bucket | request | CPU ms at {FEW} | at {VERSIONS:,} | ratio | KiB at {FEW} | at {VERSIONS:,} | ratio |")
    print("|---" * 8 + "|")
    for name, sections in (("plain", {}), ("logged", LOGGED)):
        with tempfile.TemporaryDirectory() as root, running(Nodes(Path(root), 1, preset=PRESET, more=sections)) as node:
            for kind, (few_ms, few_kib, many_ms, many_kib) in _measure(node).items():
                print(
                    f"| {name} | {kind} | {few_ms:.2f} | {many_ms:.2f} | {many_ms / few_ms:.2f} "
                    f"| {few_kib:.1f} | {many_kib:.1f} | {many_kib / few_kib:.2f} |",
                    flush=True,
                )


def _measure(node: Nodes) -> dict[str, list[float]]:
    s3, rng = node.client(key=KEY_ID), random.Random(0)
    s3.create_bucket(Bucket="bench")
    s3.put_bucket_versioning(Bucket="bench", VersioningConfiguration={"Status": "Enabled"})
    keys = [f"few-{number:04}" for number in range(ROUNDS * KEYS)]
    send_once(node.address(), Load("PUT", [f"/bench/{key}" for key in keys * FEW + ["many"] * VERSIONS], BODY_BYTES, 4))
    ids = rng.sample(range(FEW, VERSIONS), len(keys) * REQUESTS)
    costs: dict[str, list[list[float]]] = {}
    for turn in range(ROUNDS):
        few = [(key, version) for key in keys[turn::ROUNDS] for version in rng.sample(range(1, FEW + 1), REQUESTS)]
        rng.shuffle(few)
        many = [("many", version) for version in ids[turn::ROUNDS]]
        for (kind, of_few), (_, of_many) in zip(_loads(few), _loads(many), strict=True):
            costs.setdefault(kind, []).append([*_cost(node, of_few), *_cost(node, of_many)])
    return {kind: [sum(column) / ROUNDS for column in zip(*rows, strict=True)] for kind, rows in costs.items()}


def _loads(versions: list[tuple[str, int]]) -> Iterator[tuple[str, Load]]:
    named = [f"/bench/{key}?versionId={version}" for key, version in versions]
    page = "/bench?key-marker={0}&max-keys=8&prefix={0}&version-id-marker={1}&versions="
    yield "GET of a version", Load("GET", named, 0, 1)
    yield "a page of 8", Load("GET", [page.format(key, max(version, FEW)) for key, version in versions], 0, 1)
    yield "PUT", Load("PUT", [f"/bench/{key}" for key, _ in versions], BODY_BYTES, 1)
    yield "DELETE of a version", Load("DELETE", named, 0, 1)


def _cost(node: Nodes, load: Load) -> tuple[float, float]:
    """Send a load, and return the node's mean CPU time in milliseconds and its I/O in KiB per request."""
    cpu_s, size_bytes = node.cpu_s(), _io_bytes(node)
    count = send_once(node.address(), load).requests
    return 1000 * (node.cpu_s() - cpu_s) / count, (_io_bytes(node) - size_bytes) / 1024 / count


def _io_bytes(node: Nodes) -> int:
    """Return the bytes that n1 has read and written through system calls (`rchar` plus `wchar` in proc(5))."""
    return sum(map(int, Path(f"/proc/{node.pid('n1')}/io").read_text().split()[1:4:2]))
