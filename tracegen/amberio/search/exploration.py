"""The search of Amberio in the simulator, which runs cases of many targets and writes a pytest module for each finding.

`profiles.py` chooses the runs of an undirected search, and `aiming` those of a search that aims at a change.
"""

import tempfile
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from itertools import count, takewhile
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from checker.verdict import RUN, Check, KnownAnomalies, Verdict, run_check
from checker.verdict.identity import Identity
from checker.verdict.scope import counted
from tracegen.amberio.cluster.checking import own_cpu_s
from tracegen.amberio.mutants.catalogue import SOURCES, changes_of
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.search.aiming.aim import Aim, relevant_statements
from tracegen.amberio.search.aiming.base import UNKNOWN_CAUSE, OnBase, export, replay_on_base
from tracegen.amberio.search.aiming.change import Change
from tracegen.amberio.search.aiming.index import RUNS_MAX, CoverageIndex, IndexedRun
from tracegen.amberio.search.aiming.probes import MEASURING, take_covered
from tracegen.amberio.search.crossing import CrossedScenarios, DrawnRotations
from tracegen.amberio.search.profiles import Profile, traits_of, undirected
from tracegen.amberio.search.regression import as_written, file_name, whole_tests
from tracegen.amberio.search.repeating import NotRepeated, with_alarm, write_failing
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.simulated import SimulatorStrategy
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.model import WITHOUT_TLC
from tracegen.amberio.targets.table import TARGETS, find_target
from tracegen.backends.child import ChildDied
from tracegen.core.errors import HarnessError
from tracegen.core.system import System
from tracegen.search.strategy import ChangeCoverage, Outcome, SearchSpace, Strategy, Summary
from tracegen.search.workers import Job

NOT_REPLAYED: Final = f"{UNKNOWN_CAUSE}: the run was not repeated on the base revision"


def strategy_for(system: System, space: SearchSpace) -> Strategy:
    """Return Amberio's strategy for a search: the simulator, unless the options ask for real nodes."""
    if space.sets_rotation or system.name != "amberio":
        return DrawnRotations(system, space)
    return Exploration(space) if space.backend in (None, "sim") else CrossedScenarios(system, space)


class MeasuredRun(NamedTuple):
    """The result of a run, the points that it has covered, and what a failure did on the base."""

    result: RunResult
    covered: frozenset[int] = frozenset()
    on_base: OnBase | None = None


class Exploration(SimulatorStrategy):
    """A search with short runs of several simulator targets, which may aim at the change since a revision.

    The constructor raises `HarnessError` if a target or the revision does not exist, or if an option does not apply.

    Attributes:
        coverage: The points that this search's own runs have covered.
        exercised, errors: The unions of those fields of all `RunResult`s.
    """

    aims = True

    def __init__(self, space: SearchSpace) -> None:
        if space.known or space.options.keys() - {"mutant"}:
            raise HarnessError("--known and --set do not apply to Amberio's simulator; use --backend process")
        mutants, targets = space.options.get("mutant", "").splitlines(), list(space.targets or TARGETS)
        for name in targets:
            find_target(name)
        super().__init__(mutants)
        self.first += f"; {MEASURING}"
        self.coverage, self.exercised, self.errors = CoverageIndex(), set[str](), set[tuple[str, str]]()
        self._space = space
        self._totals = {name: defaultdict[str, float](int) for name in targets}
        self._runnable = set(targets)
        self._undirected = undirected(space.seed, targets)
        self._running: dict[str, tuple[Profile, int, Case]] = {}
        self._begun: set[str] = set()
        self._caused: set[Identity] = set()
        self._base = tempfile.TemporaryDirectory(prefix="amberio-base-")
        self._change = Change.since(space.since, SOURCES, changes_of(mutants)) if space.since else None
        self._aim = None
        if self._change:
            export(SOURCES, self._change.base, Path(self._base.name))
            if functions := self._change.functions:
                index = CoverageIndex.cached(relevant_statements(functions))
                self._aim = Aim(functions, index, targets, self._undirected)

    def drawn_jobs(self) -> Iterator[Job[MeasuredRun]]:
        for new_seed in takewhile(lambda _: self._runnable, count(self._space.seed)):
            profile, seed = self._aim.choose(new_seed) if self._aim else (next(self._undirected), new_seed)
            if profile.target in self._runnable and (case := profile.case(seed)).name not in self._begun:
                self._begun.add(case.name)
                self._running[case.name] = profile, seed, case
                base = _Base(self._space.since, Path(self._base.name), frozenset(self._caused))
                yield Job(case.name, partial(_run, case, base if self._change else None))

    def outcome(self, name: str, run: MeasuredRun | HarnessError) -> Outcome:
        profile, seed, case = self._running.pop(name)
        if isinstance(run, ChildDied):
            run = MeasuredRun(self.result_of_death(case, run))
        elif isinstance(run, HarnessError):
            self._runnable.discard(case.target)
            return Outcome(name, Verdict(checks=[run_check((), [f"{case.target} could not be run: {run}"])]))
        self._count(IndexedRun(profile, seed, traits_of(case), run.result.cpu_s), run)
        result, verdict, on_base = run.result, run.result.verdict, run.on_base
        self.remember(case, result)
        if on_base and on_base.result == "same":
            verdict = _as_known(verdict, on_base.text)
        elif on_base and on_base.result == "passes":
            self._caused.update(verdict.findings)
        cause = on_base.text if on_base else NOT_REPLAYED if self._change else ""
        return Outcome(name, verdict, result.effective, result.cpu_s, may_be_inadequate=True, cause=cause)

    def finish(self) -> Summary:
        self.coverage.save()
        self._base.cleanup()
        summary = Summary({name: dict(own) for name, own in self._totals.items()})
        if skipped := int(sum(own[WITHOUT_TLC] for own in self._totals.values())):
            summary.gaps.append(f"TLC did not check {counted(skipped, 'run')} on one node")
        if change := self._change:
            summary.change = ChangeCoverage(
                base=change.base,
                functions=[f"{each.file}: {each.name}" for each in change.functions],
                lines=len(change.not_executed(set())),
                not_executed=change.not_executed(self.coverage.covering.keys()),
                not_measured=change.unmeasured,
            )
        return summary

    def _count(self, indexed: IndexedRun, run: MeasuredRun) -> None:
        result, totals = run.result, self._totals[indexed.profile.target]
        totals["runs"] += 1
        totals["failures"] += bool(result.found)
        totals["CPU-seconds"] += result.cpu_s
        totals[WITHOUT_TLC] += result.counts.get(WITHOUT_TLC, 0)
        self.exercised |= result.exercised
        self.errors |= result.errors
        if len(self.coverage.runs) < RUNS_MAX or not self.coverage.covering.keys() >= run.covered:
            self.coverage.add(indexed, run.covered)
        if self._aim:
            self._aim.learn(indexed, run.covered)


class _Base(NamedTuple):
    """The base revision's name and exported tree, and the findings that the change is already known to cause."""

    name: str
    tree: Path
    caused: frozenset[Identity]


def _as_known(verdict: Verdict, reason: str) -> Verdict:
    known = [
        KnownAnomalies(identity, reason, 1, each.event.unchecked_events if each.event else 0, each)
        for identity, each in verdict.findings.items()
    ]
    return Verdict(checks=[Check(RUN, known=known)])


def run_measured(case: Case, runs: Path) -> MeasuredRun:
    """Run a case in a worker process that has begun with `MEASURING`. A failed run is kept below `runs`."""
    return MeasuredRun(with_alarm(run_case, case, runs, mutants_here()), take_covered())


def _run(case: Case, base: _Base | None, runs: Path) -> MeasuredRun:
    result, covered, _ = run_measured(as_written(case), runs)
    if not base or base.caused.issuperset(result.verdict.findings):
        return MeasuredRun(result, covered)
    began_s = own_cpu_s()
    (directory := runs / case.name).mkdir(exist_ok=True)
    try:
        findings, file = result.verdict.findings.keys(), directory / file_name(case)
        test = write_failing(whole_tests(case, result), findings, file, mutants_here())
        on_base = replay_on_base(test.file, test.message, base.tree, base.name)
    except NotRepeated as error:
        on_base = OnBase("unknown", f"{UNKNOWN_CAUSE}: {error}")
    return MeasuredRun(replace(result, cpu_s=result.cpu_s + own_cpu_s() - began_s), covered, on_base)
