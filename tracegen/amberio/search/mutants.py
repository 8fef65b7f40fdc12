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

from checker.support.progress import Notify
from checker.verdict import Verdict
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.catalogue import Mutant
from tracegen.amberio.mutants.groups import Group, culprits, grouped
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.isolation import HUNG, run_isolated
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import cases_of, find_target
from tracegen.runner.backends import can_do

BASELINE: Final = "baseline"
GROUP_MAX: Final = 24
BASELINE_S_MAX: Final = 120.0
USUAL_S_MAX: Final = 20.0
"""The CPU time limit of a run whose baseline has not been measured yet. It is enough for most cases."""
HANGS_AFTER_S: Final = 4.0
SLOWER_MAX: Final = 4
"""The multiple of its baseline's CPU time, plus `HANGS_AFTER_S`, after which a run with mutants counts as hung."""

Item = TypeVar("Item")


class MutantRecord(msgspec.Struct):
    """The totals of the runs in which one mutant has been tried.

    Attributes:
        cases: The names of the cases that were run.
        adequate: The number of runs that exercised enough to count as evidence.
        events: The total number of trace events.
        cpu_s: The CPU time. The time of a run with several mutants is divided equally among them.
        crashes: Descriptions of the runs in which the harness itself failed.
        caught: The first result that caught the mutant, or None.
    """

    cases: set[str] = set()
    adequate: int = 0
    events: int = 0
    cpu_s: float = 0.0
    crashes: list[str] = []
    caught: RunResult | None = None


class _JournalLine(msgspec.Struct, frozen=True):
    """The journal's record of one run. If `mutants` is empty, the run is a baseline of the unmutated server."""

    mutants: Group
    result: RunResult
    is_caught: bool = False


class MutantSearch:
    """A search for runs that catch mutants, which are deliberate bugs in the server.

    Results accumulate in `records`, by mutant. The results of the unmutated server are in `baselines`, by case name.

    Args:
        mutants: The mutants, by name or file.
        runs: The directory below which the failing runs of single mutants are kept, unless there is a journal.
        jobs: The number of parallel runs.
        notify: Receives progress messages.
        journal: A file to which results are appended. If it exists, the search resumes from its results.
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
        """Run each mutant by itself until it is caught. `plan` maps its name to the cases to try, in order."""

        def search(name: str) -> None:
            for case in plan[name]:
                self._attempt(case, [name])

        self._each("mutants", search, plan)

    def together(self, plan: Mapping[Case, Collection[str]]) -> None:
        """Run each case with groups of mutants at once, and bisect failing groups to find which mutants are caught.

        `plan` maps each case to the names of the mutants to try in it. Mutants that are already caught are skipped.
        """
        self._each("cases", lambda case: self._attempt(case, plan[case]), plan)

    def measure(self, cases: Collection[Case], probes: Group = ()) -> None:
        """Run these cases with the unmutated server, and store the results in `baselines`.

        Without this call, a case's baseline runs only after the case has failed with a mutant. `probes` names mutant
        files that only add hit counters to the server.
        """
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
        """Run a case with mutants. Return the result if the run fails although its baseline passes, or else None."""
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
    """Return whether the result of a run with a mutant counts as catching that mutant.

    Any finding normally counts. The finding must come from a check in `mutant.caught_by` if the harness crashed, or if
    the case simulates the target `cluster` in a scenario that the mutant does not name.
    """
    is_blind = (case.target, case.backend) == ("cluster", "sim") and f"cluster/{case.scenario}" not in mutant.caught_in
    return not set(result.by).isdisjoint(mutant.caught_by) if is_blind or result.is_crash else bool(result.found)


def is_hung(result: RunResult) -> bool:
    """Return whether a run was ended for exceeding its time limit."""
    return result.headline.endswith(HUNG)


# -- the cases in which mutants are tried

SEEDS: Final = range(1, 201)
SCENARIO_SEEDS: Final = range(1, 21)
REAL_SEEDS: Final = range(1, 4)
"""The seeds for trying a mutant on real nodes. There are several because a bug's effect depends on timing there."""
SURVEYED: Final = {
    "model": 200,
    "model-cluster": 16,
    "cluster": 48,
    "cluster:brief-membership": 12,
    "cluster:membership": 4,
    "cluster:erasure": 4,
    "cluster:glitches": 24,
    "cluster:rolling": 12,
    "cluster:lookups": 12,
    "cluster:cache": 12,
    "store": 120,
    "log-tier": 6,
    "volumes": 6,
    "crash": 1,
    "bit-rot": 1,
}
"""The number of seeds of each target that `survey` includes."""
SURVEYED_ON_PROCESSES: Final = (
    *("origin-in-a-directory", "origin-large-objects", "origin-lost-responses", "origin-refuses-keys"),
    "origin-taken-over",
)
"""The scenarios that `survey` runs on real processes, to cover what the simulator replaces: boto3 and real I/O."""


def simulated_cases(target: str, scenario: str, seeds: Sequence[int] = ()) -> list[Case]:
    """Return the simulated cases in which to try a mutant, for one entry of its `caught_in`.

    Args:
        target: The name of the simulator target.
        scenario: The name of a scenario, or "" for the target's usual cases. The usual cases of `cluster` are followed
            by all written scenarios, with two seeds each.
        seeds: The seeds to use, or an empty sequence for the defaults.
    """
    if scenario:
        own = cases_of(target, [scenario], seeds)
        return own if seeds else list(dict.fromkeys(own + cases_of(target, [scenario], SCENARIO_SEEDS)))
    written = (
        [Case(seed, scenario=name) for seed in (1, 2) for name in written_scenarios()] if target == "cluster" else []
    )
    return cases_of(target, (), seeds or (() if find_target(target).scenarios() else SEEDS)) + written


def survey() -> list[Case]:
    """Return a broad sample of cases: the first seeds of the targets, all incidents and all written scenarios."""
    return [
        *(case for target, seeds in SURVEYED.items() for case in cases_of(target, (), range(1, seeds + 1))),
        *cases_of("incidents"),
        *cases_of("cluster", written_scenarios()),
        *(Case(1, scenario=name, backend="process") for name in SURVEYED_ON_PROCESSES),
    ]


@cache
def on_real_nodes() -> Mapping[str, str]:
    """Return the scenario that catches each built-in mutant on real nodes, by mutant name, for those that name one."""
    return {name: scenario for name in catalogue.names() if (scenario := catalogue.find(name).on_real_nodes)}


def real_cases(mutant: Mutant, backend: str) -> list[Case]:
    """Return the cases in which to try a mutant on real nodes, one for each seed in `REAL_SEEDS`.

    The scenario is the one that the mutant names, or else "faults-in-turn".
    """
    return [Case(seed, scenario=mutant.on_real_nodes or "faults-in-turn", backend=backend) for seed in REAL_SEEDS]


def real_baselines(seeds: Sequence[int], backend: str) -> list[Case]:
    """Return cases for checking that the unmutated server passes the scenarios that catch mutants on real nodes.

    Seeds and scenarios are paired in rotation until each seed and each scenario has been used at least once.
    """
    names = sorted(set(on_real_nodes().values()))
    turns = zip(range(max(len(seeds), len(names))), cycle(names), cycle(seeds))
    return [Case(seed, scenario=name, backend=backend) for _, name, seed in turns]


@cache
def written_scenarios() -> list[str]:
    """Return the names of the scenarios that come with the harness and can be simulated."""
    return [name for name in scenarios.names() if can_do("sim", scenarios.find(name))]
