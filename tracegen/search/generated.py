"""Chooses the cases for generated mutants, of which there are too many to try each in every case.

First the unmutated server runs every case with probes. Then each mutant is tried alone where it is most likely to show.
Those that are left share the other cases in which their probes were hit. A waiver may be wrong, so its mutant is tried
like any other.
"""

import math
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.progress import Notify
from tracegen.mutants.catalogue import SOURCES, Mutant, SourceChange, write_mutant
from tracegen.mutants.operators import GeneratedMutant, waived
from tracegen.mutants.probes import MutationProbe, with_probes
from tracegen.search.mutants import MutantRecord, MutantSearch, is_hung
from tracegen.systems.amberio.targets.case import Case, RunResult

ANY_FAILURE: Final = ("trace", "history", "run", "harness")
"""A generated mutant may keep the server from being imported at all."""

MutantStatus = Literal["caught", "hung", "waived", "beyond", "survived", "not reached"]


class GeneratedResult(msgspec.Struct, frozen=True):
    """The status of a mutant after this many runs. `why` is the finding or the waiver, `file` is for `--mutant`."""

    mutant: GeneratedMutant
    file: str
    runs: int
    status: MutantStatus
    why: str


def sample_of(mutants: Sequence[GeneratedMutant], count: int | None, seed: int) -> list[GeneratedMutant]:
    """A random sample. A larger one includes a smaller one, and changes of the server leave most of it the same."""
    return sorted(mutants, key=lambda one: random.Random(f"{seed}/{one.name}").random())[:count]


def search_generated(
    chosen: Sequence[GeneratedMutant],
    probed: Sequence[GeneratedMutant],
    cases: Sequence[Case],
    runs: Path,
    jobs: int,
    notify: Notify,
) -> tuple[list[GeneratedResult], list[RunResult]]:
    """The results of the chosen mutants, and the baselines that failed. A later call may choose others of `probed`."""
    runs.mkdir(parents=True, exist_ok=True)
    files = {str(runs / f"{one.name}.toml"): one for one in sorted(chosen, key=lambda one: (one.file, one.line))}
    for file, one in files.items():
        write_mutant([one.change], Path(file))
    write_mutant(_with_probes(probed), probes := runs / "probes.toml")
    mutants = {file: Mutant((one.change,), caught_by=ANY_FAILURE) for file, one in files.items()}
    search = MutantSearch(mutants, runs, jobs, notify, runs / "journal.ndjson")
    search.measure(cases, (str(probes),))
    passed = {case: search.baselines[case.name] for case in cases if not search.baselines[case.name].found}
    search.alone({file: _most_promising(one, probed, passed) for file, one in files.items()})
    cheapest = sorted(passed, key=lambda case: passed[case].cpu_s)
    search.together({case: [file for file, one in files.items() if _hits(one, passed[case])] for case in cheapest})
    records = search.records
    results = [
        GeneratedResult(one, file, len(records[file].cases), *_status(one, records[file]))
        for file, one in files.items()
    ]
    return results, [each for each in search.baselines.values() if each.found]


def _hits(mutant: GeneratedMutant, baseline: RunResult) -> int:
    return baseline.probe_hits.get(mutant.name, 0) if mutant.probe else 1


def _most_promising(
    mutant: GeneratedMutant, probed: Sequence[GeneratedMutant], baselines: dict[Case, RunResult]
) -> Iterator[Case]:
    """A cheap case in which the mutant often makes a difference, then the one that best exercises its module.

    That is the one that reaches the module's rarely used code, and the mutant more often than others do.
    """
    neighbours = (other.name for other in probed if other.file == mutant.file)
    reaching = {name: sum(name in each.probe_hits for each in baselines.values()) for name in neighbours}

    def density(case: Case) -> float:
        return math.log1p(_hits(mutant, baselines[case])) ** 2 / baselines[case].cpu_s

    def focus(case: Case) -> float:
        return density(case) * sum(1 / count for name, count in reaching.items() if name in baselines[case].probe_hits)

    left = [case for case, baseline in baselines.items() if _hits(mutant, baseline)]
    for worth in (density, focus)[: len(left)]:
        left.remove(best := max(left, key=worth))
        yield best


def _status(mutant: GeneratedMutant, record: MutantRecord) -> tuple[MutantStatus, str]:
    """A finding takes precedence over a waiver."""
    if (caught := record.caught) is not None:
        return "hung" if is_hung(caught) else "caught", f"{caught.case}: {caught.headline}"
    if why := waived().get(mutant.key):
        return "beyond" if why.startswith("Beyond") else "waived", why
    return "survived" if record.cases else "not reached", ""


def _with_probes(mutants: Sequence[GeneratedMutant]) -> list[SourceChange]:
    """Changes that replace whole files by their versions with probes."""
    by_file: defaultdict[str, dict[str, MutationProbe]] = defaultdict(dict)
    for one in mutants:
        if one.probe is not None:
            by_file[one.file][one.name] = one.probe
    sources = {file: (SOURCES / file).read_text(encoding="utf-8") for file in by_file}
    return [SourceChange(source, with_probes(source, by_file[file]), file=file) for file, source in sources.items()]
