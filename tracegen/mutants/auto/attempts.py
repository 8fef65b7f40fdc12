"""The runs in which generated mutants are tried, each in its own process: simulations, crash tests, real nodes.

Starting Python costs more than a short simulation. So each thread keeps a process that has imported the libraries but
not the server, and forks it for every run.
"""

import asyncio
import gc
import os
import resource
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from functools import cache
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

import msgspec

from tracegen.backends.choice import can_do, execute_on
from tracegen.backends.spawning import die_with_parent
from tracegen.core import scenario as scenarios
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants.auto import probes
from tracegen.mutants.catalogue import SOURCES, Change, write_mutant
from tracegen.mutants.start import compiled, install
from tracegen.search.swarm import incidents_command, log_tier_command, store_command
from tracegen.search.swarm.child import Child
from tracegen.systems.amberio.generator import extensions
from tracegen.systems.amberio.watch.findings import look

SEEDS: Final = (*range(1, 49), *extensions.BRIEF_SEEDS[:12], *extensions.CODE_SEEDS[:4])
CRASH: Final = "crash"
FILES_CRASH: Final = "crash of the engine files"
LOG_CRASH: Final = "crash of the log tier"
MIGRATION: Final = "crash in a migration"
ROT: Final = "corrupt pages"
_CRASHED: Final = {CRASH: "sqlite", FILES_CRASH: "files", LOG_CRASH: "log-tier", MIGRATION: "sqlite"}
"""The engine of each crash test."""
LOG_TIER: Final = "the log tier"
LOG_TIER_SEEDS: Final = range(1, 7)
STORE: Final = "the store"
STORE_SEEDS: Final = range(1, 121, 6)
"""Its runs are short, so an attempt has all seeds up to the next of these."""
INCIDENT: Final = "the incident "
ON_REAL_NODES: Final = (
    *("archive-in-a-directory", "archive-large-objects", "archive-lost-answers", "archive-refuses-keys"),
    "archive-taken-over",
)
"""Scenarios that also run on processes, for what the simulator replaces: boto3, and the real doors."""
HUNG: Final = "the run does not end"
WALL_S_MAX: Final = 300
"""For a mutant that waits for ever on a real thread, and so uses no processor time."""
MEMORY_BYTES_MAX: Final = 6 << 30
"""For a mutant that allocates without end. It gets a MemoryError before the kernel kills it, or something else."""
_PRELOADED: Final = (
    *("apsw", "awscrt.checksums", "boto3.session", "cryptography.hazmat.primitives.ciphers.aead"),
    *("prometheus_client", "structlog", "tornado.web", "yaml", "tracegen.runner.run", __name__),
)
_of_thread: Final = threading.local()


class Attempt(msgspec.Struct, frozen=True):
    """A seed, with the name of a scenario, an INCIDENT, a crash test, LOG_TIER or STORE. Without one, it is drawn."""

    seed: int
    scenario: str = ""
    is_real: bool = False

    def __str__(self) -> str:
        return f"seed {self.seed}{self.scenario and f' of {self.scenario}'}{' on real nodes' if self.is_real else ''}"


class Run(msgspec.Struct, frozen=True):
    """The result of an attempt: its first finding or "", its processor time, and the hits of its probes, if any."""

    attempt: Attempt
    finding: str
    cpu_s: float
    hits: dict[str, int] = {}


def _scenario_attempts() -> list[Attempt]:
    """The shipped scenarios that can be simulated, each with its own seed, except those made for one mutant."""
    shipped = map(scenarios.find, scenarios.names())
    return [Attempt(each.seed, each.name) for each in shipped if each.group != "mutants" and can_do("sim", each)]


def all_attempts() -> list[Attempt]:
    """The first seeds of the swarm's ranges, the store and the log tier; incidents, scenarios and crash tests."""
    return [
        *(Attempt(seed) for seed in SEEDS),
        *(Attempt(seed, STORE) for seed in STORE_SEEDS),
        *(Attempt(seed, INCIDENT + name) for name, seeds in incidents_command.usual_seeds().items() for seed in seeds),
        *_scenario_attempts(),
        *(Attempt(seed, LOG_TIER) for seed in LOG_TIER_SEEDS),
        *(Attempt(1, name) for name in (*_CRASHED, ROT)),
        *(Attempt(1, name, is_real=True) for name in ON_REAL_NODES),
    ]


def run(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
    """Make an attempt with a server that has these changes. Raises HarnessError if it is stopped from outside."""
    parent: Child | None = getattr(_of_thread, "parent", None)
    if parent is None or not parent.is_alive:
        parent = _of_thread.parent = Child(f"import {', '.join(_PRELOADED)}")
    done: Run = parent.call(_fork, attempt, changes, cpu_s_max)
    return done


def _fork(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
    assert "impl" not in sys.modules, "code that has been imported cannot be changed"
    _compile_ahead(changes)
    context = get_context("fork")
    ours, theirs = context.Pipe(duplex=False)
    with ours, tempfile.TemporaryDirectory(prefix="amberio-auto-", ignore_cleanup_errors=True) as keep:
        process = context.Process(target=_run_here, args=(attempt, changes, cpu_s_max, Path(keep), theirs))
        process.start()
        theirs.close()
        try:
            return msgspec.msgpack.decode(ours.recv_bytes(), type=Run)
        except EOFError:
            process.join()
            if process.exitcode in (-signal.SIGPROF, -signal.SIGALRM):
                return Run(attempt, HUNG, cpu_s_max)
            if process.exitcode in (-signal.SIGTERM, -signal.SIGKILL):
                raise HarnessError(f"{attempt} was stopped from outside; is the machine out of memory?") from None
            return Run(attempt, f"the server's process ended with {process.exitcode}", 0.0)
        finally:
            process.kill()  # a mutant may leave threads behind
            process.join()


def _compile_ahead(changes: Sequence[Change]) -> None:
    """Compile here, once, what each run would: files with assertions, and those that are replaced as a whole."""
    for path, source in _sources().items():
        own = [change.replace for change in changes if change.find == source]
        if own or "assert " in source:
            compiled(own[0] if own else source, path)


@cache
def _sources() -> dict[str, str]:
    files = (file for file in (SOURCES / "impl").rglob("*.py") if "tests" not in file.parts)
    return {str(file): file.read_text(encoding="utf-8") for file in files}


def _run_here(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float, keep: Path, pipe: Connection) -> None:
    die_with_parent()
    with open(os.devnull, "w") as nowhere:
        os.dup2(nowhere.fileno(), sys.stderr.fileno())  # the error output of a mutant is of no interest
    signal.setitimer(signal.ITIMER_PROF, cpu_s_max)
    signal.setitimer(signal.ITIMER_REAL, WALL_S_MAX)
    if resource.getrlimit(resource.RLIMIT_DATA)[0] == resource.RLIM_INFINITY:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, resource.RLIM_INFINITY))
    install([msgspec.to_builtins(change) for change in changes])
    try:
        findings = _on_real_nodes(attempt, changes, keep) if attempt.is_real else _findings(attempt, keep)
    except Exception as error:  # such as a server that cannot be imported
        findings = [repr(error)]
    lines = findings[0].strip().splitlines() if findings else [""]
    finding = lines[-1] if "Traceback" in lines[0] else lines[0]
    cpu_s = time.process_time() + (os.times().children_user if attempt.is_real else 0.0)
    pipe.send_bytes(msgspec.msgpack.encode(Run(attempt, finding, round(cpu_s, 2), dict(+probes.hits))))


def _on_real_nodes(attempt: Attempt, changes: Sequence[Change], keep: Path) -> Sequence[str]:
    file, run_paths = keep / "mutant.toml", RunPaths(keep / "run")
    write_mutant(changes, file)
    os.environ[probes.REPORTS] = str(keep)
    scenario, mutants = scenarios.find(attempt.scenario), [str(file)] if changes else []
    report = asyncio.run(execute_on("process", scenario, attempt.seed, run_paths, mutants=mutants))
    probes.hits.update(probes.reported(keep))
    return [f"{finding.by}: {finding.text}" for finding in look(run_paths, report).found]


def _findings(attempt: Attempt, keep: Path) -> Sequence[str]:
    if attempt.scenario in _CRASHED:
        return _crash(attempt)
    if attempt.scenario == ROT:
        return _rot(attempt)
    if attempt.scenario == LOG_TIER:
        return log_tier_command.try_seed(attempt.seed, RunPaths(keep / "run")).found
    if attempt.scenario == STORE:
        return store_command.try_seeds(range(attempt.seed, attempt.seed + STORE_SEEDS.step))[-1].found
    if attempt.scenario.startswith(INCIDENT):
        return incidents_command.try_seed(attempt.scenario.removeprefix(INCIDENT), attempt.seed)
    return _simulate(attempt, keep)


def _simulate(attempt: Attempt, keep: Path) -> Sequence[str]:
    from tracegen.search.swarm.trial import try_seed  # imports the server

    scenario = scenarios.find(attempt.scenario) if attempt.scenario else None
    return try_seed(attempt.seed, (), keep, scenario=scenario).found


def _crash(attempt: Attempt) -> Sequence[str]:
    from tracegen.systems.amberio.sim.simulation import quiet_logs  # imports the server
    from tracegen.systems.amberio.targets.crash.run import try_seed

    quiet_logs()
    gc.enable()
    engine = _CRASHED[attempt.scenario]
    outcome = asyncio.run(try_seed(attempt.seed, attempt.scenario == MIGRATION, is_first_enough=True, engine=engine))
    return [f"crash: {fault.says}" for fault in outcome.faults]


def _rot(attempt: Attempt) -> Sequence[str]:
    from tracegen.systems.amberio.targets.crash.rot.run import try_seed  # imports the server

    gc.enable()
    return [f"rot: {fault}" for fault in try_seed(attempt.seed, is_first_enough=True).faults]
