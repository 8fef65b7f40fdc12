"""One run of a search on a plug-in's cluster, as a worker process makes and checks it."""

import hashlib
import os
import shutil
import signal
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.replay.session import Session
from checker.verdict import RUN, Verdict
from checker.verdict.known import KnownFinding
from tracegen.backends.spawning import die_with_parent
from tracegen.core.calling import describe, run_interruptibly
from tracegen.core.errors import HarnessError, RunAborted
from tracegen.core.redaction import erasing_secrets, redacted, with_environment
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.runner.checking import check
from tracegen.runner.report import read_faults
from tracegen.runner.run import record, suite_of
from tracegen.search.strategy import Outcome
from tracegen.systems.loading import load

ATTEMPTS: Final = 3
"""The number of times that a scenario is run if it tests too little, for example because a fault has no effect."""
_session: Final = cache(Session)


@dataclass(frozen=True, kw_only=True)
class ScenarioRun:
    """A picklable description of one run.

    Attributes:
        name: The name of the run's directory.
        plugin: The plug-in's name or absolute path, which must be valid on the worker's machine.
        digest: The result of `plugin_digest` on the machine of the search.
        needs_verdict: Whether to repeat a run that has tested too little. If false, such a run is only counted.
        keeps: Whether to leave the directory of an accepted run.
    """

    name: str
    plugin: str
    digest: str
    options: Mapping[str, str]
    scenario: Scenario
    backend: str
    known: Sequence[KnownFinding] = ()
    needs_verdict: bool = True
    keeps: bool = False

    def new_system(self) -> System:
        """Return a fresh instance of the plug-in. Raises `HarnessError` if it is not the one that the search has."""
        die_with_parent(signal.SIGTERM)  # so that the nodes are stopped even if the search is killed
        system = load(self.plugin, self.options)
        if plugin_digest(system) != self.digest:
            raise HarnessError(f"the files in {system.folder} differ on a worker; copy the plug-in to all workers")
        return system

    def execute(self, runs: Path) -> Outcome:
        """Make and check the run below `runs`, and return its outcome. Only a run that is needed is left there.

        Raises:
            HarnessError: The run could not be made, or was interrupted.
        """
        run_paths, began_s, notes = RunPaths(runs / self.name), _cpu_s(), list[str]()
        for _ in range(ATTEMPTS if self.needs_verdict else 1):
            shutil.rmtree(run_paths.root, ignore_errors=True)
            try:
                verdict, is_inadequate = run_interruptibly(self._attempt(run_paths))
            except Exception as error:  # one run must not end a search of thousands
                is_expected = isinstance(error, HarnessError | CannotCheck | OSError)
                text = str(error) if is_expected else f"the run raised {describe(error)}"
                raise HarnessError(redacted(text, with_environment(self.options))) from None
            if not is_inadequate:
                break
            notes.append(f"an attempt tested too little: {verdict.reasons[0]}")
        faults = Counter(each.preset or each.kind for each in read_faults(run_paths) if each.took_effect)
        may_be_inadequate = is_inadequate and not self.needs_verdict
        outcome = Outcome(self.name, verdict.extended(notes=notes), faults, _cpu_s() - began_s, may_be_inadequate)
        if outcome.result == "inadequate" or (outcome.result == "accepted" and not self.keeps):
            shutil.rmtree(run_paths.root, ignore_errors=True)
        elif outcome.result == "accepted":  # before a Dask worker sends the run back
            run_paths.delete_data()
        return outcome

    async def _attempt(self, run_paths: RunPaths) -> tuple[Verdict, bool]:
        """Return a run's verdict, and whether the only thing against the run is that it has tested too little."""
        system = self.new_system()
        suite = suite_of(system, self.scenario, _session() if system.manifest else None)
        with erasing_secrets(run_paths, system.options):
            try:
                report = await record(
                    system, self.scenario, run_paths, suite=suite, backend=self.backend, keep=True, is_of_search=True
                )
                is_inadequate = bool(report.inadequate)
            except RunAborted:
                is_inadequate = False
            verdict = await check(suite.checkers, run_paths, system.options, self.known)
        failed = {(each.name, each.status) for each in verdict.required if each.status != "accepted"}
        return verdict, is_inadequate and failed == {(RUN, "unchecked")}


def plugin_digest(system: System) -> str:
    """Return a digest of the Python and TLA+ files in a plug-in's folder, its own file, and its manifest."""
    named = [Path(system.source), system.folder / "system.toml", system.folder / (system.manifest or "")]
    files = [*sorted(system.folder.glob("*.py")), *sorted(system.folder.glob("*.tla")), *named]
    return hashlib.sha256(b"\0".join(file.read_bytes() for file in files if file.is_file())).hexdigest()


def _cpu_s() -> float:
    """Return the processor time of this process, of its ended children such as nodes, and of its resident TLC."""
    resident = _session().tool.resident if _session.cache_info().currsize else None
    return sum(os.times()[:4]) + (resident.cpu_s if resident else 0.0)
