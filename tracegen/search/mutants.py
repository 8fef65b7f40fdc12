"""Measures the harness itself: runs cases with deliberate bugs until each is caught.

A mutant counts as caught only by a run that fails with it alone, and whose baseline, the same case with the unmutated
server, passes. The search is the same for all targets and backends, and for written and generated mutants; they
differ only in their cases.
"""

import random
import shutil
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from itertools import cycle
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from checker.progress import Notify
from checker.verdict import Verdict
from tracegen.mutants import catalogue
from tracegen.mutants.catalogue import Mutant
from tracegen.mutants.groups import Group, culprits, grouped
from tracegen.runner.backends import can_do
from tracegen.search.isolation import HUNG, run_isolated
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio.targets.case import Case, RunResult
from tracegen.systems.amberio.targets.table import cases_of, find_target

BASELINE: Final = "baseline"
GROUP_MAX: Final = 24
BASELINE_S_MAX: Final = 120.0
USUAL_S_MAX: Final = 20.0
"""Processor time that is enough for most cases."""
HANGS_AFTER_S: Final = 4.0
SLOWER_MAX: Final = 4
"""A run hangs if it takes this many times the processor time of its baseline, plus HANGS_AFTER_S."""

Item = TypeVar("Item")


class MutantRecord(msgspec.Struct):
    """The runs of one mutant so far, and the one that has caught it. `crashes` are failures of the harness itself."""

    cases: set[str] = set()
    adequate: int = 0
    events: int = 0
    cpu_s: float = 0.0
    crashes: list[str] = []
    caught: RunResult | None = None


class _JournalLine(msgspec.Struct, frozen=True):
    """A run with these mutants; without any, a baseline."""

    mutants: Group
    result: RunResult
    is_caught: bool = False


class MutantSearch:
    """Mutants, by name or file, and their results so far. Failing runs are kept below `runs`.

    With a `journal`, a later search resumes from the results of this one.
    """

    def __init__(
        self,
        mutants: Mapping[str, Mutant],
        runs: Path,
        jobs: int = 1,
        notify: Notify = lambda _: None,
        journal: Path | None = None,
    ) -> None:
        self.records: defaultdict[str, MutantRecord] = defaultdict(MutantRecord)
        self.records |= {name: MutantRecord() for name in mutants}  # or two threads might each make one
        self.baselines: dict[str, RunResult] = {}
        self._mutants = mutants
        self._ranges = {name: mutant.ranges() for name, mutant in mutants.items()}
        self._runs = runs
        self._jobs = jobs
        self._notify = notify
        self._journal = journal
        self._lock = threading.Lock()
        self._is_interrupted = False
        if journal is not None and journal.exists():
            for line in msgspec.json.Decoder(_JournalLine).decode_lines(journal.read_bytes()):
                self._apply(line)

    def alone(self, plan: Mapping[str, Iterable[Case]]) -> None:
        """Run each mutant by itself in its cases, in order, until it is caught."""

        def search(name: str) -> None:
            for case in plan[name]:
                self._attempt(case, [name])

        self._each("mutants", search, plan)

    def together(self, plan: Mapping[Case, Collection[str]]) -> None:
        """Run each case with those of its mutants that are not caught yet, in groups (`mutants/groups.py`)."""
        self._each("cases", lambda case: self._attempt(case, plan[case]), plan)

    def measure(self, cases: Collection[Case], probes: Group = ()) -> None:
        """Run the baselines of these cases now; otherwise each runs only once a mutant has failed."""
        self._each("baselines", partial(self._baseline, probes=probes), cases)

    def _each(self, what: str, work: Callable[[Item], object], items: Collection[Item]) -> None:
        with ThreadPoolExecutor(self._jobs) as pool:
            try:
                for done, _ in enumerate(pool.map(work, items), start=1):
                    caught = sum(self.records[name].caught is not None for name in self._mutants)
                    self._notify(f"{done} of {len(items)} {what}, {caught} caught")
            except BaseException:
                self._is_interrupted = True
                raise

    def _attempt(self, case: Case, names: Iterable[str]) -> None:
        left = [name for name in names if not self.records[name].caught and case.name not in self.records[name].cases]
        random.Random(case.name).shuffle(left)  # one mutant may hide another, but not in every case
        for group in grouped({name: self._ranges[name] for name in left}, GROUP_MAX):
            for name, result in culprits(group, partial(self._failure, case)):
                self._record(_JournalLine((name,), result, catches(self._mutants[name], case, result)))

    def _failure(self, case: Case, group: Group) -> RunResult | None:
        """The result of a run with these mutants, if it fails because of them."""
        if self._is_interrupted:
            return None
        runs = self._runs / (f"group-{case.name}" if group[1:] else Path(group[0]).stem)
        cpu_s_max = self._hangs_after_s(case) if case.name in self.baselines else USUAL_S_MAX
        result = run_isolated(case, runs, group, cpu_s_max)
        if is_hung(result) and self._hangs_after_s(case) > cpu_s_max:
            result = run_isolated(case, runs, group, self._hangs_after_s(case))
        if group[1:] or self._journal:  # there would be thousands
            shutil.rmtree(runs, ignore_errors=True)
            result = msgspec.structs.replace(result, kept="")
        if result.found and not self._baseline(case).found:
            return result
        self._record(_JournalLine(group, result))
        return None

    def _baseline(self, case: Case, probes: Group = ()) -> RunResult:
        if case.name not in self.baselines:
            self._record(_JournalLine((), run_isolated(case, self._runs / BASELINE, probes, BASELINE_S_MAX)))
        return self.baselines[case.name]

    def _hangs_after_s(self, case: Case) -> float:
        return HANGS_AFTER_S + SLOWER_MAX * self._baseline(case).cpu_s

    def _record(self, line: _JournalLine) -> None:
        verdict = Verdict(checks=line.result.verdict.checks)  # without its coverage, which is large
        result = msgspec.structs.replace(line.result, verdict=verdict, reached=frozenset())
        line = msgspec.structs.replace(line, result=result)
        with self._lock:
            self._apply(line)
            if self._journal is not None:
                with self._journal.open("ab") as file:
                    file.write(msgspec.json.encode(line) + b"\n")

    def _apply(self, line: _JournalLine) -> None:
        result = line.result
        if not line.mutants:
            self.baselines[result.case] = result
        for record in (self.records[name] for name in line.mutants):
            record.cases.add(result.case)
            record.adequate += result.is_adequate
            record.events += result.counts.get("events", 0)
            record.cpu_s += result.cpu_s / len(line.mutants)
            if line.is_caught:
                record.caught = record.caught or result
            elif result.is_crash:
                record.crashes.append(f"{result.case}: {result.headline}")


def catches(mutant: Mutant, case: Case, result: RunResult) -> bool:
    """Does this result catch the mutant? In a simulated cluster that is not meant for it, `caught_by` decides."""
    is_blind = (case.target, case.backend) == ("cluster", "sim") and f"cluster/{case.scenario}" not in mutant.caught_in
    return not set(result.by).isdisjoint(mutant.caught_by) if is_blind or result.is_crash else bool(result.found)


def is_hung(result: RunResult) -> bool:
    """Was the run ended because it took too long?"""
    return result.headline.endswith(HUNG)


# -- the cases in which mutants are tried

SEEDS: Final = range(1, 201)
SCENARIO_SEEDS: Final = range(1, 21)
REAL_SEEDS: Final = range(1, 4)
"""On real nodes, whether a bug has an effect depends on timing."""
SURVEYED: Final = {
    "model": 200,
    "model-cluster": 16,
    "cluster": 48,
    "brief-membership": 12,
    "membership": 4,
    "erasure": 4,
    "glitches": 24,
    "lookups": 12,
    "cache": 12,
    "store": 120,
    "log-tier": 6,
    "volumes": 6,
    "crash": 1,
    "bit-rot": 1,
}
"""How many seeds of each target a survey has."""
SURVEYED_ON_PROCESSES: Final = (
    *("origin-in-a-directory", "origin-large-objects", "origin-lost-responses", "origin-refuses-keys"),
    "origin-taken-over",
)
"""Scenarios for what the simulator replaces: boto3, and the real environment."""


def simulated_cases(target: str, scenario: str, seeds: Sequence[int] = ()) -> list[Case]:
    """The cases for an entry of `caught_in`. After generated clusters come all written ones, with two seeds each."""
    if scenario:
        own = cases_of(target, [scenario], seeds)
        return own if seeds else list(dict.fromkeys(own + cases_of(target, [scenario], SCENARIO_SEEDS)))
    written = (
        [Case(seed, scenario=name) for seed in (1, 2) for name in written_scenarios()] if target == "cluster" else []
    )
    return cases_of(target, (), seeds or (() if find_target(target).scenarios() else SEEDS)) + written


def survey() -> list[Case]:
    """A little of everything: the first seeds of the targets, all incidents, and all written scenarios."""
    return [
        *(case for target, seeds in SURVEYED.items() for case in cases_of(target, (), range(1, seeds + 1))),
        *cases_of("incidents"),
        *cases_of("cluster", written_scenarios()),
        *(Case(1, scenario=name, backend="process") for name in SURVEYED_ON_PROCESSES),
    ]


@cache
def on_real_nodes() -> Mapping[str, str]:
    """The mutants that name a scenario for real nodes, each with it."""
    return {name: scenario for name in catalogue.names() if (scenario := catalogue.find(name).on_real_nodes)}


def real_cases(mutant: Mutant, backend: str) -> list[Case]:
    """The cases of a mutant on real nodes."""
    return [Case(seed, scenario=mutant.on_real_nodes or "faults-in-turn", backend=backend) for seed in REAL_SEEDS]


def real_baselines(seeds: Sequence[int], backend: str) -> list[Case]:
    """One case for each seed, in the mutants' scenarios in rotation, each at least once."""
    names = sorted(set(on_real_nodes().values()))
    turns = zip(range(max(len(seeds), len(names))), cycle(names), cycle(seeds))
    return [Case(seed, scenario=name, backend=backend) for _, name, seed in turns]


@cache
def written_scenarios() -> list[str]:
    """Return the names of the scenarios that come with the harness and can be simulated."""
    return [name for name in scenarios.names() if can_do("sim", scenarios.find(name))]
