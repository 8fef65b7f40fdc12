"""A benchmark that splits the CPU time of a simulated run into the simulation, the checks in Python, and TLC.

`python -m ci.bench.seed_checks [TARGET [SEEDS]]` runs the first seeds of a target that generates clusters. Each run is
checked twice: by the resident TLC, as in a search, and with a new JVM for each replay. One more seed runs first and is
not counted, because it pays for the imports and for the start of the resident JVM.
"""

import os
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from checker.verify import Options, verify
from tracegen.amberio.cluster.checking import check_run, tlc_cpu_s
from tracegen.amberio.targets.simulator import simulate
from tracegen.amberio.targets.table import find_target
from tracegen.core.run_paths import IN_MEMORY, RunPaths

SIMULATION = "simulation"


def main(target: str = "cluster", seeds: str = "20") -> None:
    """Simulate and check `seeds` runs, and print each stage's mean CPU time and its ratio to the simulation's."""
    count, means = int(seeds), defaultdict[str, float](float)
    _measure(target, count + 1)
    for seed in range(1, count + 1):
        for part, cpu_s in _measure(target, seed).items():
            means[part] += cpu_s / count
    for part, cpu_s in means.items():
        print(f"{part:34}{cpu_s:6.2f} s {cpu_s / means[SIMULATION]:6.0%}")


def _measure(target: str, seed: int) -> dict[str, float]:
    if (scenario := find_target(target).drawn_scenario(seed)) is None:
        sys.exit(f"the target {target} generates no clusters")
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as scratch:
        run_paths, tlc_began_s, began_s = RunPaths(Path(scratch, "run")), tlc_cpu_s(), _cpu_s()
        simulate(scenario, seed, run_paths)
        simulated_s = _cpu_s()
        resident, _ = check_run(run_paths)
        checked_s = _cpu_s()
        fresh = verify(run_paths.root, Options(jvms=1, is_brief=True))
        assert (resident.status, resident.replay.distinct_states) == (fresh.status, fresh.replay.distinct_states), seed
        return {
            SIMULATION: simulated_s - began_s,
            "loading, packing and the history": checked_s - simulated_s,
            "resident TLC": tlc_cpu_s() - tlc_began_s,
            "the same checks with new JVMs": _cpu_s() - checked_s,
        }


def _cpu_s() -> float:
    return sum(os.times()[:4])


if __name__ == "__main__":
    main(*sys.argv[1:])
