"""Runs random scenarios until the time is up, and keeps the run directories of those that fail."""

import asyncio
import random
import shutil
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, Literal, get_args

import msgspec
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, start_http_server

from checker.progress import Notify
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.system import Amberio
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.faults.registry import LOSES_COPIES, OF_LINKS, ORIGIN_NEMESES, errors_in
from tracegen.runner.backends import can_do, default_backend
from tracegen.runner.checking import check
from tracegen.runner.run import record, suite_of
from tracegen.search.replay import failure_of
from tracegen.systems.loading import default_scenario

PLUGIN_OVERLAP: Final = 2
NOT_MADE_MAX: Final = 3
"""The number of consecutive runs that cannot be executed after which a soak test gives up."""

Result = Literal["accepted", "failed", "no evidence", "not made"]


class SoakResult(msgspec.Struct, frozen=True):
    """The outcome of one run of a soak test.

    `result` is "no evidence" if the run exercised too little, and "not made" if it could not be executed. `why` is the
    reason why the run was not accepted. `run` is its directory, or "" if that was not kept.
    """

    seed: int
    scenario: str
    result: Result
    why: str
    seconds: float
    run: str = ""


async def soak(
    new_system: Callable[[], System],
    backend: str | None,
    first_seed: int,
    seconds: float,
    runs: Path,
    notify: Notify,
    rotation: Mapping[str, Any] | None = None,
) -> AsyncIterator[SoakResult]:
    """Run random scenarios with consecutive seeds, one at a time, and yield the outcome of each run.

    The test ends early if `NOT_MADE_MAX` runs in a row cannot be executed.

    Args:
        new_system: Returns a fresh instance of the system's plug-in.
        backend: The name of the backend, or None for the system's default.
        first_seed: The seed of the first run.
        seconds: The time after which no new run begins.
        runs: The directory below which runs are kept if they fail or cannot be executed.
        notify: Receives progress messages.
        rotation: Keyword arguments for `draw_for`. If there are any, Amberio gets generated scenarios like any other
            plug-in, instead of its built-in ones.
    """
    is_amberio = isinstance(new_system(), Amberio)
    catalogue = [scenarios.find(name) for name in scenarios.names()] if is_amberio and not rotation else []
    end_s = time.monotonic() + seconds
    not_made = 0
    for seed in count(first_seed):
        if time.monotonic() >= end_s or not_made == NOT_MADE_MAX:
            return
        system = new_system()
        backend = backend or default_backend(system)
        scenario = (
            draw(seed, catalogue, partial(can_do, backend)) if catalogue else draw_for(system, seed, **(rotation or {}))
        )
        done = await _one(system, backend, scenario, runs, notify)
        not_made = not_made + 1 if done.result == "not made" else 0
        yield done


async def _one(system: System, backend: str, scenario: Scenario, runs: Path, notify: Notify) -> SoakResult:
    seed, start_s = scenario.seed, time.monotonic()
    run_paths = RunPaths(runs / f"{scenario.name}-{seed}")
    shutil.rmtree(run_paths.root, ignore_errors=True)
    result: Result
    try:
        suite = suite_of(system, scenario)
        report = await record(system, scenario, run_paths, suite=suite, backend=backend, keep=True, notify=notify)
        notify("checking")
        verdict = await check(suite.checkers, run_paths, system.options)
    except HarnessError as error:
        result, why = "not made", str(error).splitlines()[0]
    except asyncio.CancelledError:
        shutil.rmtree(run_paths.root, ignore_errors=True)
        raise
    else:
        why = failure_of(verdict)
        result = "failed" if why else "accepted"
        if not why and verdict.status != "accepted":
            # traces that cannot be checked count against an adequate run
            result = "no evidence" if report.inadequate else "failed"
            why = "; ".join(report.inadequate or verdict.reasons)
    is_kept = result in ("failed", "not made") and run_paths.root.exists()
    if not is_kept:
        shutil.rmtree(run_paths.root, ignore_errors=True)
    kept = str(run_paths.root) if is_kept else ""
    return SoakResult(seed, scenario.name, result, why, round(time.monotonic() - start_s, 1), kept)


# -- the scenario of a seed

CROSSED_SHARE: Final = 0.6
QUIET_S: Final = 1.0
"""The minimum time between two faults of the same sort, so that their effects can be told apart."""
APART: Final = ({"packet_loss", "delay"}, {"packet_loss", "drop"})
"""The pairs of faults that cannot share a run, because links use either packet filters or the harness's proxies."""
PLUGIN_RUN_S: Final = 12.0
IN_TURN_SHARE: Final = 0.3


def draw(
    seed: int, catalogue: Sequence[AmberioScenario], is_able: Callable[[AmberioScenario], bool]
) -> AmberioScenario:
    """Return a random scenario of the catalogue for a soak test, often with one more fault from another scenario.

    The seed determines the result. `is_able` returns whether the backend supports a scenario, and only supported
    scenarios are used.
    """
    able = [scenario for scenario in catalogue if is_able(scenario)]
    rng = random.Random(f"{seed}/soak")
    base = rng.choice(able)
    others = [fault for other in able if other is not base for fault in other.faults if may_join(fault, base)]
    faults, description = base.faults, base.description
    if others and rng.random() < CROSSED_SHARE:
        more = rng.choice(others)
        faults = (*faults, more)
        description = f"{description} And {more.nemesis} of {more.target} at {more.at_s:g} s."
    return replace(
        base, name=f"soak-{base.name}", description=description, seed=seed, faults=faults, prefix=base.key_prefix
    )


def draw_for(
    system: System, seed: int, faults: Sequence[str] | None = None, files: str = "", overlap: int = PLUGIN_OVERLAP
) -> Scenario:
    """Return a random scenario for a soak test of any plug-in: one of its workloads, with faults in random order.

    Args:
        system: The plug-in.
        seed: The seed that determines the result.
        faults: The kinds of fault to use, or None for those that the plug-in declares.
        files: A glob pattern of the files that faults may damage, or "" for the plug-in's `data_files`.
        overlap: The maximum number of faults that are active at once.
    """
    rng = random.Random(f"{seed}/soak")
    workload = rng.choice([each if isinstance(each, str) else each.name for each in system.workloads] or [""])
    declared = default_scenario(system, faults).rotation
    assert declared is not None
    names = rng.sample(declared.faults, len(declared.faults))
    # of two that exclude each other, the first stays
    first = next((name for name in names if any(name in pair for pair in APART)), "")
    names = [name for name in names if {first, name} not in APART]
    overlap = 1 if rng.random() < IN_TURN_SHARE else overlap
    base = default_scenario(system, names, PLUGIN_RUN_S, files=files, overlap=overlap, workload=workload)
    return replace(base, name=f"soak-{base.name}", seed=seed)


def may_join(fault: FaultSpec, base: Scenario) -> bool:
    """Return whether a fault is valid in the scenario `base`, and conflicts with none of that scenario's faults."""
    if any(errors_in(fault, base)) or (fault.nemesis in OF_LINKS and len(base.nodes) < 2):
        return False
    if fault.nemesis in LOSES_COPIES and isinstance(base, AmberioScenario) and base.cluster.changes != "none":
        return False  # with a node that is declared dead, that is one loss too many
    if any({fault.nemesis, other.nemesis} in APART for other in base.faults):
        return False
    return all(are_compatible(fault, other) for other in base.faults)


def are_compatible(one: FaultSpec, other: FaultSpec) -> bool:
    """Return whether two faults may occur in the same scenario.

    Two faults that both destroy copies of data may not. Two faults of nodes, two of links, or two of the same kind at
    the origin must be at least `QUIET_S` apart.
    """
    if {one.nemesis, other.nemesis} <= LOSES_COPIES:
        return False
    if _sort(one) != _sort(other):
        return True
    first, second = sorted((one, other), key=lambda fault: fault.at_s)
    return first.ends_s + QUIET_S <= second.at_s - second.jitter_s


def _sort(fault: FaultSpec) -> str:
    if fault.nemesis in ORIGIN_NEMESES:
        return fault.nemesis
    return "links" if fault.nemesis in OF_LINKS else "nodes"


# -- metrics, for Prometheus and the dashboard of the harness

BOUNDS_S: Final = (2, 5, 10, 20, 30, 60, 120, 300)


class SoakMetrics:
    """The Prometheus metrics of a soak test: the number of runs by result and scenario, and their timing."""

    def __init__(self) -> None:
        self.registry = own = CollectorRegistry()
        self._runs = Counter("tracegen_runs", "Finished runs.", ("result",), registry=own)
        self._scenarios = Counter("tracegen_scenario_runs", "Finished runs.", ("scenario", "result"), registry=own)
        self._times = Histogram("tracegen_run_seconds", "Time to make and check a run.", buckets=BOUNDS_S, registry=own)
        self._ended = Gauge("tracegen_last_run_time_seconds", "When the last run ended, since 1970.", registry=own)
        self._ended.set_to_current_time()
        for result in get_args(Result):
            self._runs.labels(result)

    def count(self, run: SoakResult) -> None:
        """Record a finished run."""
        self._runs.labels(run.result).inc()
        self._scenarios.labels(run.scenario, run.result).inc()
        self._times.observe(run.seconds)
        self._ended.set_to_current_time()

    @contextmanager
    def served(self, address: str) -> Iterator[None]:
        """Serve the metrics over HTTP at `address`, given as HOST:PORT, for the duration of the `with` block.

        Raises:
            HarnessError: The address is invalid or cannot be bound.
        """
        host, _, port = address.rpartition(":")
        try:
            server, _ = start_http_server(int(port), host.strip("[]") or "127.0.0.1", self.registry)
        except (ValueError, OverflowError, OSError) as error:
            raise HarnessError(f"--metrics is {address!r}: {error}; use a free address, as 127.0.0.1:9464") from None
        try:
            yield
        finally:
            server.shutdown()
            server.server_close()
