"""What tracing costs: PUT 4 KiB on three nodes with it and without, in alternating runs."""

import statistics
import tempfile
from pathlib import Path

from ci.bench import stores
from ci.bench.load import Load, send_once
from ci.bench.server import KIB, keys, measure

PAIRS = 10
SECONDS = 2


def main() -> None:
    """Print the ratios of throughput and of CPU time, traced to untraced."""
    load = Load("PUT", keys("traced", 200), 4 * KIB)
    with (
        tempfile.TemporaryDirectory() as home,
        stores.amberio(Path(home) / "on", 3, trace=True) as traced,
        stores.amberio(Path(home) / "off", 3) as plain,
    ):
        for target in (traced, plain):
            send_once(target.host, load)
        pairs = [(measure(traced, load, SECONDS), measure(plain, load, SECONDS)) for _ in range(PAIRS)]
    for what, ratios in (
        ("throughput", [on.measured.per_s / off.measured.per_s for on, off in pairs]),
        ("CPU a request", [on.cpu_us / off.cpu_us for on, off in pairs]),
    ):
        print(f"{what}: median {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")
