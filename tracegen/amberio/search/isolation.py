"""Runs a case with mutants that may hang, leak or crash: in a forked process with limits on time and memory.

Starting Python costs more than a short simulation. So each thread keeps a process that has imported the libraries but
not the server, and forks it whenever the mutants change.
"""

import os
import resource
import signal
import sys
import tempfile
from collections.abc import Sequence
from functools import lru_cache
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tracegen.amberio.cluster.checking import HARNESS, share_tlc_with_forks
from tracegen.amberio.mutants import probes
from tracegen.amberio.mutants.catalogue import SOURCES, SourceChange, changes_of
from tracegen.amberio.mutants.definitions import read_sources
from tracegen.amberio.mutants.groups import Group
from tracegen.amberio.mutants.process import begin
from tracegen.amberio.mutants.start import compiled
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.backends.child import call_in_child
from tracegen.backends.spawning import die_with_parent
from tracegen.core.errors import HarnessError

HUNG: Final = "the run does not end"
WALL_S_MAX: Final = 300
"""The limit on a simulation's elapsed time, which ends a mutant that blocks forever without using CPU time."""
MEMORY_BYTES_MAX: Final = 6 << 30
"""The memory limit of a process with mutants.

A mutant that allocates without end gets a `MemoryError` before the kernel kills it or another process.
"""
_PRELOADED: Final = (
    *("apsw", "awscrt.checksums", "boto3.session", "cryptography.hazmat.primitives.ciphers.aead"),
    *("prometheus_client", "structlog", "tornado.web", "yaml", "tracegen.runner.run", __name__),
)


def run_isolated(case: Case, runs: Path, mutants: Group, cpu_s_max: float) -> RunResult:
    """Run a case with mutants in a forked process that has limits on time and memory, and return its result.

    A run that exceeds a limit or crashes its process is returned as a failure. The time limits apply only to simulated
    cases. The directories of failing runs are kept below `runs`.

    Raises:
        HarnessError: The process was killed from outside, for example because the machine is out of memory.
    """
    result: RunResult = call_in_child(_in_fork, case, runs, mutants, cpu_s_max, first=f"import {', '.join(_PRELOADED)}")
    return replace(result, case=case.name, seed=case.seed)


class _Fork:
    """A forked process that runs cases with a fixed group of mutants."""

    def __init__(self, mutants: Group) -> None:
        assert "impl" not in sys.modules, "code that has been imported cannot be changed"
        context = get_context("fork")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_serve, args=(mutants, _precompiled(mutants), theirs), daemon=True)
        self._process.start()
        theirs.close()

    def run(self, case: Case, runs: Path, cpu_s_max: float) -> RunResult:
        with tempfile.TemporaryDirectory(prefix="amberio-mutant-", ignore_cleanup_errors=True) as scratch:
            try:
                self._pipe.send((case, runs, cpu_s_max, scratch))
                result: RunResult = self._pipe.recv()
                return replace(result, probe_hits=result.probe_hits | probes.reported(Path(scratch)))
            except (EOFError, ConnectionError):
                self._process.join()
        code = self._process.exitcode
        if code in (-signal.SIGTERM, -signal.SIGKILL):
            raise HarnessError(f"{case.name} was stopped from outside; is the machine out of memory?")
        if code in (-signal.SIGPROF, -signal.SIGALRM):
            return replace(RunResult.of([HUNG]), cpu_s=cpu_s_max)
        return RunResult.of([f"the server's process ended with {code}"])

    def end(self) -> None:
        self._process.kill()  # a mutant may leave threads behind
        self._process.join()
        self._pipe.close()


_idle: Final[dict[Group, _Fork]] = {}
"""The most recent forked process, keyed by its mutants, if it can be reused for another case."""


def _in_fork(case: Case, runs: Path, mutants: Group, cpu_s_max: float) -> RunResult:
    die_with_parent()
    if _idle and mutants not in _idle:
        _idle.popitem()[1].end()
    share_tlc_with_forks()
    fork = _idle.pop(mutants, None) or _Fork(mutants)
    result = fork.run(case, runs, cpu_s_max)
    # the time and the probe hits of a baseline run must include the server's imports
    if mutants and not result.found and not result.probe_hits:
        _idle[mutants] = fork
    else:
        fork.end()
    return result


@lru_cache(maxsize=1)
def _precompiled(mutants: Group) -> Sequence[SourceChange]:
    """Return the mutants' source changes, and compile in advance what every fork would otherwise compile.

    These are the files with assertions, and the files that a change replaces as a whole.
    """
    changes = changes_of(mutants)
    for file, source in read_sources(SOURCES).items():
        own = [change.replace for change in changes if change.find == source]
        if own or "assert " in source:
            compiled(own[0] if own else source, str(SOURCES / file))
    return changes


def _serve(mutants: Group, changes: Sequence[SourceChange], pipe: Connection) -> None:
    begin(mutants, changes)
    with open(os.devnull, "w") as nowhere:
        os.dup2(nowhere.fileno(), sys.stderr.fileno())  # the error output of a mutant is of no interest
    if resource.getrlimit(resource.RLIMIT_DATA)[0] == resource.RLIM_INFINITY:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, resource.RLIM_INFINITY))
    while True:
        case, runs, cpu_s_max, os.environ[probes.REPORTS] = pipe.recv()
        if case.backend == "sim":  # real nodes are other processes, and their runs have time-outs
            signal.setitimer(signal.ITIMER_PROF, cpu_s_max)
            signal.setitimer(signal.ITIMER_REAL, WALL_S_MAX)
        try:
            result = run_case(case, runs, mutants)
        except HarnessError as error:
            result = RunResult.of([str(error)], by=HARNESS)
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.setitimer(signal.ITIMER_REAL, 0)
        pipe.send(replace(result, probe_hits=dict(+probes.hits)))
