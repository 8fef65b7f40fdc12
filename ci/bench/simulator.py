"""A benchmark of the simulator's speed, for an idle cluster and for whole runs of about 200 operations.

Run it with `python -m ci.bench.simulator`. Idle nodes only check whether the others are alive. The whole runs use all
cores.
"""

import os
import tempfile
import time
from pathlib import Path

from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.search.sweep import Sweep
from tracegen.amberio.targets.case import Case
from tracegen.core.run_paths import RunPaths
from tracegen.search.engine import Limits, Search
from tracegen.search.strategy import SearchSpace

IDLE_S = 10.0
NODES = (1, 3, 7)
SEEDS = range(1, 501)


def main() -> None:
    """Print the CPU time to simulate idle clusters of several sizes, and the number of whole runs per minute."""
    for count in NODES:
        print(f"{IDLE_S:g} simulated seconds, {count} idle nodes: {idle(count):.3f} s")
    jobs = os.cpu_count() or 1
    with tempfile.TemporaryDirectory() as keep:
        report = Search(Sweep([Case(seed) for seed in SEEDS]), SearchSpace("amberio", 1), Path(keep), jobs=jobs).run(
            Limits(), shrinks=False
        )
    runs, operations, seconds = report.runs, report.details["counted"]["operations"], report.seconds
    print(f"{runs} runs of {operations / runs:.0f} operations on {jobs} processes: {60 * runs / seconds:,.0f} a minute")


def idle(count: int) -> float:
    """Return the CPU seconds that it takes to simulate `IDLE_S` seconds of `count` nodes without clients."""
    with tempfile.TemporaryDirectory() as directory, simulation(0) as sim:
        run_paths = RunPaths(Path(directory) / "run")
        run_paths.make()
        cluster = SimCluster(ClusterShape(count, count, count // 2 + 1), run_paths, sim.loop, "idle")
        sim.at_exit(cluster.close)
        sim.run(cluster.start())
        began_s = time.process_time()
        sim.run(sim.loop.sleep(IDLE_S))
        seconds = time.process_time() - began_s
        sim.run(cluster.stop())
    return seconds


if __name__ == "__main__":
    main()
