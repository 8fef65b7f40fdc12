"""The input and the output of every target of the simulator."""

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.verdict import RUN, Anomaly, Check, Verdict
from tracegen.amberio.cluster.checking import HARNESS
from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.scenarios.scenario import AmberioScenario

FINDINGS_MAX: Final = 20
NAME_CHARACTERS_MAX: Final = 100


class SequencePlan(NamedTuple):
    """The recipe for a sequence of operations that the search has chosen, instead of the one that a seed draws.

    Attributes:
        seed, nodes, features: The sequence's `Setup`: its random seed, the number of nodes, and the features in use.
        goals: The coverage goals at which the sequence is directed (`sequences/directed.py`). If there are none, the
            sequence is not directed.
        known_errors: Pairs of an operation and an error. A directed sequence prefers steps that get other errors.
        steps: The length of a sequence that is not directed, or 0 for the default length.
        forks: Pairs of a number of steps and a seed. After that many steps, further steps are drawn from that seed.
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
    """The inputs that determine one run of a simulator target.

    Attributes:
        target: The target's name in `TARGETS`, which may include a profile, as in "cluster:erasure".
        scenario: A scenario, or its name or file. If it is "", a cluster target generates a scenario from the seed.
        backend: Where the nodes run; "sim" is the simulator.
        plan: The sequence of operations to run instead of the one that the seed draws, if any.
    """

    seed: int
    target: str = "cluster"
    scenario: str | AmberioScenario = ""
    backend: str = "sim"
    plan: SequencePlan | None = None

    @property
    def name(self) -> str:
        """The name of the run in reports and of its directory, such as "incidents-deletion-is-late-3"."""
        scenario = Path(self.scenario).stem if isinstance(self.scenario, str) else self.scenario.name
        if len(scenario) > NAME_CHARACTERS_MAX:  # a long list of features
            scenario = f"{zlib.crc32(scenario.encode()):08x}"
        backend = "" if self.backend == "sim" else self.backend
        target = self.target.removeprefix("cluster:")
        return "-".join(filter(None, (target, "guided" if self.plan else scenario, backend, str(self.seed))))


class TargetScenario(NamedTuple):
    """The summary and the default seeds of a target's fixed scenario, such as an incident."""

    summary: str
    seeds: Sequence[int]


class RunResult(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on one case, with statistics on what its run has exercised.

    Attributes:
        counts: The target's own counters by name, such as the number of operations or of power cuts.
        injected: The number of injected faults, by kind.
        effective: The number of faults that a probe saw take effect, by kind.
        reached: The parts of the spec that the run's traces reached.
        exercised: The features of a generated sequence, and the operator actions that it executed.
        goals: The outcomes of operations and the pairs of features that a generated sequence covered
            (`sequences/goals.py`).
        probe_hits: The hits of the mutants' probes (see `tracegen/amberio/mutants/probes.py`).
        kept: The path of the run directory, or "" if the directory was not kept.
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
        """Return the result of a run that has only one check.

        Args:
            found: A description of each anomaly; empty if the check passed. Only the first `FINDINGS_MAX` are kept.
            counts: The target's own counters by name.
            by: The name of the check.
        """
        check = Check(by, [Anomaly("problem", text) for text in found[:FINDINGS_MAX]])
        return RunResult(verdict=Verdict(checks=[check]), counts=dict(counts or {}))

    @property
    def found(self) -> tuple[str, ...]:
        """The run's first `FINDINGS_MAX` anomalies, each as the text "check: explanation"."""
        return findings(self.verdict)

    @property
    def by(self) -> tuple[str, ...]:
        """The names of the checks that found anomalies."""
        return self.verdict.refused_by

    @property
    def is_crash(self) -> bool:
        """Whether the harness itself failed, as opposed to the system under test."""
        return HARNESS in self.by

    @property
    def is_adequate(self) -> bool:
        """Whether the run counts as evidence.

        It does not if, for example, a fault had no effect or the harness failed.
        """
        return not self.verdict.reasons and not self.is_crash

    @property
    def headline(self) -> str:
        """A one-line summary of the first anomaly, or "" if there is none."""
        lines = self.found[0].strip().splitlines() if self.found else [""]
        return lines[-1] if "Traceback" in lines[0] else lines[0]


def findings(verdict: Verdict) -> tuple[str, ...]:
    """Return the first `FINDINGS_MAX` anomalies of a verdict, each as the text "check: explanation"."""
    texts = (f"{check.name}: {anomaly.explanation}" for check in verdict.checks for anomaly in check.anomalies)
    return tuple(texts)[:FINDINGS_MAX]
