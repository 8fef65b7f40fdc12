"""The input and the output of every target of the simulator."""

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.verdict import RUN, Anomaly, Check, Verdict
from tracegen.systems.amberio.checking import HARNESS
from tracegen.systems.amberio.reached import Reached
from tracegen.systems.amberio.scenario import AmberioScenario

FINDINGS_MAX: Final = 20
NAME_CHARACTERS_MAX: Final = 100


class SequencePlan(NamedTuple):
    """A generated sequence that the search has chosen, in the place of the one that a seed draws.

    - `seed`, `nodes`, `features`: its `Setup`.
    - `goals`: if there are any, the sequence is directed at them (`sequences/directed.py`).
    - `known_errors`: pairs of an operation and an error. A directed sequence prefers steps that get other errors.
    - `steps`: the length of a sequence that is not directed; 0 for the usual one.
    - `forks`: pairs of a number of steps, and the seed from which the steps after those are drawn.
    """

    seed: int
    nodes: int
    features: tuple[str, ...]
    goals: tuple[tuple[str, str], ...] = ()
    known_errors: tuple[tuple[str, str], ...] = ()
    steps: int = 0
    forks: tuple[tuple[int, int], ...] = ()


@dataclass(frozen=True)
class Case:
    """What determines a run. A cluster's scenario is generated from the seed unless one is given."""

    seed: int
    target: str = "cluster"
    scenario: str | AmberioScenario = ""
    backend: str = "sim"
    plan: SequencePlan | None = None

    @property
    def name(self) -> str:
        """Identifies the run in reports, and names its directory."""
        scenario = Path(self.scenario).stem if isinstance(self.scenario, str) else self.scenario.name
        if len(scenario) > NAME_CHARACTERS_MAX:  # a long list of features
            scenario = f"{zlib.crc32(scenario.encode()):08x}"
        backend = "" if self.backend == "sim" else self.backend
        return "-".join(filter(None, (self.target, "guided" if self.plan else scenario, backend, str(self.seed))))


class TargetScenario(NamedTuple):
    """One of the fixed scenarios of a target, such as an incident, and the seeds that it gets by default."""

    summary: str
    seeds: Sequence[int]


class RunResult(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on one case, and what its run has exercised.

    - `counts`: how often things happened that the target cares about, such as operations or power cuts.
    - `injected`, `effective`: the faults of each kind, and those that a probe saw take effect.
    - `reached`: the parts of the spec that its traces reached.
    - `exercised`: for a generated sequence, its features and the operator actions that it executed.
    - `goals`: for a generated sequence, its outcomes of operations and pairs of features (`sequences/goals.py`).
    - `probe_hits`: see `tracegen/mutants/probes.py`.
    - `kept`: the run directory, if it was kept.
    """

    verdict: Verdict
    counts: dict[str, int] = {}
    injected: dict[str, int] = {}
    effective: dict[str, int] = {}
    reached: frozenset[Reached] = frozenset()
    exercised: frozenset[str] = frozenset()
    goals: frozenset[tuple[str, str]] = frozenset()
    probe_hits: dict[str, int] = {}
    case: str = ""
    seed: int = 0
    cpu_s: float = 0.0
    kept: str = ""

    @staticmethod
    def of(found: Sequence[str], counts: Mapping[str, int] | None = None, by: str = RUN) -> "RunResult":
        """The result of a run with only one check."""
        check = Check(by, [Anomaly("problem", text) for text in found[:FINDINGS_MAX]])
        return RunResult(verdict=Verdict(checks=[check]), counts=dict(counts or {}))

    @property
    def found(self) -> tuple[str, ...]:
        """See `findings`."""
        return findings(self.verdict)

    @property
    def by(self) -> tuple[str, ...]:
        """The checks that have findings."""
        return self.verdict.refused_by

    @property
    def is_crash(self) -> bool:
        """Did the harness itself fail?"""
        return HARNESS in self.by

    @property
    def is_adequate(self) -> bool:
        """Is the run evidence? It is not if a fault had no effect, for example."""
        return not self.verdict.reasons and not self.is_crash

    @property
    def headline(self) -> str:
        """The first finding in one line; "" if there is none."""
        lines = self.found[0].strip().splitlines() if self.found else [""]
        return lines[-1] if "Traceback" in lines[0] else lines[0]


def findings(verdict: Verdict) -> tuple[str, ...]:
    """The first anomalies of a verdict as text, each with the name of its check."""
    texts = (f"{check.name}: {anomaly.explanation}" for check in verdict.checks for anomaly in check.anomalies)
    return tuple(texts)[:FINDINGS_MAX]
