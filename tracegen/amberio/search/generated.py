"""Chooses the cases for generated mutants, of which there are too many to try each in every case.

First the unmutated server runs every case with probes. Then each mutant is tried alone where it is most likely to show.
Those that are left share the other cases in which their probes were hit.
"""

import math
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.support.progress import Notify
from tracegen.amberio.mutants.catalogue import SOURCES, Mutant, SourceChange, write_mutant
from tracegen.amberio.mutants.operators import GeneratedMutant
from tracegen.amberio.mutants.probes import MutationProbe, with_probes
from tracegen.amberio.search.mutants import MutantRecord, MutantSearch, is_hung
from tracegen.amberio.targets.case import Case, RunResult

ANY_FAILURE: Final = ("trace", "history", "run", "harness")
"""The checks that may catch a generated mutant.

A failure of the harness counts too, because such a mutant may prevent the server from being imported.
"""

MutantStatus = Literal["caught", "hung", "survived", "not reached"]
"""The outcome for a generated mutant.

- "caught": A run failed with the mutant, and passed without it.
- "hung": A run with the mutant exceeded its time limit.
- "survived": The mutant was tried and not caught.
- "not reached": The mutant would have made no difference in any case, so it was not tried.
"""


class GeneratedResult(msgspec.Struct, frozen=True):
    """The outcome of trying to catch one generated mutant.

    `file` is the mutant's file, which `--mutant` accepts. `runs` is the number of cases in which it was tried. `why` is
    the finding that caught it, or "".
    """

    mutant: GeneratedMutant
    file: str
    runs: int
    status: MutantStatus
    why: str


def sample_of(mutants: Sequence[GeneratedMutant], count: int | None, seed: int) -> list[GeneratedMutant]:
    """Return a random sample of up to `count` mutants, or all of them in random order if `count` is None.

    For the same seed, a larger sample includes a smaller one, and edits to the server leave most of it unchanged.
    """
    return sorted(mutants, key=lambda one: random.Random(f"{seed}/{one.name}").random())[:count]


def search_generated(
    chosen: Sequence[GeneratedMutant],
    probed: Sequence[GeneratedMutant],
    cases: Sequence[Case],
    runs: Path,
    jobs: int,
    notify: Notify,
) -> tuple[list[GeneratedResult], list[RunResult]]:
    """Try to catch generated mutants, each in those cases where it could make a difference.

    Args:
        chosen: The mutants to try.
        probed: The mutants whose probes are counted in the baselines, the runs of the unmutated server. They must
            include `chosen`. A later call with the same directory may choose others of them.
        cases: The available cases. A case whose baseline fails is not used.
        runs: The directory for the mutants' files, and for the journal from which a later call resumes.
        jobs: The number of parallel runs.
        notify: Receives progress messages.

    Returns:
        The result of each chosen mutant, and the results of the baselines that failed.
    """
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
    """Yield up to two cases that are most likely to catch a mutant.

    The first is a cheap case in which the mutant often makes a difference. The second must also reach the rarely used
    code of the mutant's module.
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
    """Return a mutant's status, and the finding that caught it, if any."""
    if (caught := record.caught) is not None:
        return "hung" if is_hung(caught) else "caught", f"{caught.case}: {caught.headline}"
    return "survived" if record.cases else "not reached", ""


def _with_probes(mutants: Sequence[GeneratedMutant]) -> list[SourceChange]:
    """Return source changes that replace each of the mutants' files by a version with their probes."""
    by_file: defaultdict[str, dict[str, MutationProbe]] = defaultdict(dict)
    for one in mutants:
        if one.probe is not None:
            by_file[one.file][one.name] = one.probe
    sources = {file: (SOURCES / file).read_text(encoding="utf-8") for file in by_file}
    return [SourceChange(source, with_probes(source, by_file[file]), file=file) for file, source in sources.items()]
