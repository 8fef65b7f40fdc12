"""A benchmark of the storage engines, each in a single node: requests per second, and CPU time per request."""

import tempfile
from dataclasses import replace
from pathlib import Path

from ci.bench import stores
from ci.bench.load import Load, send_once
from ci.bench.server import KIB, CaseResult, keys, measure
from impl.storage.engines import ENGINES

SECONDS = 2
PEER = "sqlite"
_WRITTEN = Load("PUT", keys("small", 1000), 4 * KIB)
CASES = {
    "GET 4 KiB, not cached": Load("GET", _WRITTEN.targets),
    "LIST 1,000": Load("GET", [f"{stores.BUCKET}?list-type=2&prefix=small%2F"], connections=1),
    "PUT 4 KiB": _WRITTEN,
    "PUT 4 KiB, one client": replace(_WRITTEN, connections=1),
}


def main() -> None:
    """Print a Markdown table of each storage engine's throughput, also relative to SQLite, and its CPU time."""
    rows = {engine: _measured(engine) for engine in ENGINES}
    print(f"| request | {' | '.join(rows)} |\n|---|{'--:|' * len(rows)}")
    for case in CASES:
        print(f"| {case} | {' | '.join(_cell(each[case], rows[PEER][case]) for each in rows.values())} |")


def _measured(engine: str) -> dict[str, CaseResult]:
    with (
        tempfile.TemporaryDirectory() as home,
        stores.amberio(Path(home), 1, limits={"cache_bytes": 100_000}, more={"storage": {"engine": engine}}) as target,
    ):
        send_once(target.host, _WRITTEN)
        return {case: measure(target, load, SECONDS) for case, load in CASES.items()}


def _cell(row: CaseResult, peer: CaseResult) -> str:
    measured = row.measured
    errors = f", {measured.errors} errors" if measured.errors else ""
    return f"{measured.per_s:,.0f} ({row.cpu_us / 1000:.2f} ms), {measured.per_s / peer.measured.per_s:.2f}×{errors}"
