"""Tries one seed: draws and simulates its scenario, checks the run, and keeps its directory only if it is needed.

Every error here becomes an outcome, not an exception: one seed must not end a swarm of thousands.
"""

import shutil
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.core.scenario import Scenario
from tracegen.faults.inject import Injection
from tracegen.systems.amberio.generator.extensions import scenario_of
from tracegen.systems.amberio.sim.session import simulate
from tracegen.systems.amberio.watch.findings import By, look
from tracegen.systems.amberio.watch.reached import Reached

TEXTS_MAX: Final = 20


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one seed. `found` has the findings, one line each, and `by` the checks that reported them.

    `first_refused` is the lowest position at which an object's trace is refused, 0 if none is. `is_crash`: the harness
    itself failed.

    `faults` and `bit` count the injections of each kind, and those that a probe saw take effect. `kept` is the run
    directory, if it was kept. `simulated_s` is in virtual time. `reached` has the parts of the spec that its traces
    reached.
    """

    seed: int
    found: tuple[str, ...] = ()
    by: tuple[By, ...] = ()
    first_refused: int = 0
    is_crash: bool = False
    is_adequate: bool = False
    operations: int = 0
    unknown: int = 0
    events: int = 0
    faults: dict[str, int] = {}
    bit: dict[str, int] = {}
    simulated_s: float = 0.0
    seconds: float = 0.0
    kept: str = ""
    reached: frozenset[Reached] = frozenset()


def try_seed(
    seed: int, mutants: Sequence[str], keep: Path, *, is_wanted: bool = False, scenario: Scenario | None = None
) -> Outcome:
    """Try one seed, with the scenario that it draws or with this one.

    The run directory is moved to `keep`/<seed> if there are findings, or if the run is wanted and adequate.
    """
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="amberio-sim-", dir=IN_MEMORY) as room:
        run_paths = RunPaths(Path(room) / str(seed))
        outcome = _look_at(seed, scenario, mutants, run_paths)
        kept = ""
        if (outcome.found and run_paths.root.exists()) or (is_wanted and outcome.is_adequate):
            kept = str(keep / str(seed))
            shutil.rmtree(kept, ignore_errors=True)
            keep.mkdir(parents=True, exist_ok=True)
            shutil.move(run_paths.root, kept)
    return msgspec.structs.replace(outcome, kept=kept, seconds=round(time.monotonic() - began_s, 3))


def _look_at(seed: int, scenario: Scenario | None, mutants: Sequence[str], run_paths: RunPaths) -> Outcome:
    try:
        scenario = scenario or scenario_of(seed)
        report = simulate(scenario, seed, run_paths, mutants=mutants)
        findings = look(run_paths, report)
    except HarnessError as error:
        return Outcome(seed=seed, found=(str(error),), by=("run",))  # a cluster that cannot be run is a finding, too
    except Exception:
        return Outcome(seed=seed, found=(traceback.format_exc(),), is_crash=True)
    injections = [msgspec.json.decode(line, type=Injection) for line in run_paths.faults.read_bytes().splitlines()]
    return Outcome(
        seed=seed,
        found=tuple(f"{finding.by}: {finding.text}" for finding in findings.found[:TEXTS_MAX]),
        by=findings.by,
        first_refused=findings.first_refused,
        is_adequate=report.adequate,
        operations=report.operations["total"],
        unknown=report.operations["unknown"],
        events=findings.events,
        faults=Counter(injection.nemesis for injection in injections),
        bit=Counter(injection.nemesis for injection in injections if injection.bit),
        reached=findings.reached,
        simulated_s=max((injection.end_us for injection in injections), default=0) / 1e6,
    )
