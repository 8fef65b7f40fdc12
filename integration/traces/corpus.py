"""The script of `make weaken`: it weakens each condition of the register's spec, which a trace or a model must notice.

    python -m integration.traces.corpus JOBS [TEXT...]

Each TEXT selects the weakenings that have it in their name.
The traces come from a simulated run, so they are the same each time.
"""

import sys
import tempfile
from pathlib import Path
from typing import Final

from checker.specs.modelcheck.weaken import weaken
from integration.traces.corruptions import SHORT, corpus
from integration.traces.forgeries import CLUSTER, forgeries
from integration.traces.healing_forgeries import healing_forgeries
from integration.traces.healing_traces import healing_traces
from integration.traces.recombination import MANIFEST, WITH_KILLS, Behaviour, behaviours, run_of_simulator, write
from integration.traces.tiering_forgeries import tiering_forgeries
from integration.traces.tiering_traces import tiering_traces

SEED: Final = 3


def whole_corpus(folder: Path) -> Path:
    """Write all valid, corrupted and forged traces as one run into `folder`, which must not exist, and return it."""
    with tempfile.TemporaryDirectory(prefix="corpus-") as scratch:
        simulated = behaviours(run_of_simulator(Path(scratch) / "run", WITH_KILLS, seed=SEED))
    sources = [*simulated, *(trace.behaviour() for trace in tiering_traces())]
    copies: list[tuple[str, Behaviour]] = []
    copies += [(f"valid {source.path}", source.copy()) for source in sources if len(source) <= SHORT]
    copies += [(f"{number:03} {each.name}", each.behaviour) for number, each in enumerate(corpus(sources))]
    copies += [(f"valid {trace.path}", trace.behaviour()) for trace in healing_traces()]
    forged = (*forgeries(simulated), *tiering_forgeries(), *healing_forgeries())
    copies += [(each.name, each.behaviour) for each in forged]
    return write(folder, copies, CLUSTER)


def main(jobs: str, *only: str) -> int:
    with tempfile.TemporaryDirectory(prefix="corpus-") as scratch:
        report = weaken(MANIFEST, whole_corpus(Path(scratch, "run")), only, jobs=int(jobs))
    print(report.text)
    return 1 if report.problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
