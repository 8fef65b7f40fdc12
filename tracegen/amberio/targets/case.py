"""The input and the output of every target of the simulator."""

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.verdict import RUN, Anomaly, Check, Verdict
from checker.verdict.identity import main_line
from tracegen.amberio.cluster.checking import HARNESS
from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.scenarios.scenario import AmberioScenario

FINDINGS_MAX: Final = 20
NAME_CHARACTERS_MAX: Final = 100


@dataclass(frozen=True)
class Case:
    """The inputs that determine one run of a simulator target.

    Attributes:
        target: The target's name in `TARGETS`, which may include a profile, as in "cluster:erasure".
        scenario: A scenario, or its name or file. If it is "", a cluster target generates a scenario from the seed.
        backend: Where the nodes run; "sim" is the simulator.
        may_skip_tlc: Whether only the reference model checks the run, if it is a sequence on one node.
    """

    seed: int
    target: str = "cluster"
    scenario: str | AmberioScenario = ""
    backend: str = "sim"
    may_skip_tlc: bool = False

    @property
    def name(self) -> str:
        """The name of the run in reports and of its directory, such as "incidents-deletion-is-late-3"."""
        scenario = Path(self.scenario).stem if isinstance(self.scenario, str) else self.scenario.name
        if len(scenario) > NAME_CHARACTERS_MAX:  # a long list of features
            scenario = f"{zlib.crc32(scenario.encode()):08x}"
        backend = "" if self.backend == "sim" else self.backend
        target = self.target.removeprefix("cluster:")
        return "-".join(filter(None, (target, scenario.replace(":", "-"), backend, str(self.seed))))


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
        exercised: The features of a generated sequence, and the operations of its steps that have succeeded.
        errors: The operation and the error of each request of a generated sequence that has failed.
        probe_hits: The hits of the mutants' probes (see `tracegen/amberio/mutants/probes.py`).
        kept: The path of the run directory, or "" if the directory was not kept.
    """

    verdict: Verdict
    counts: dict[str, int] = {}
    injected: dict[str, int] = {}
    effective: dict[str, int] = {}
    reached: frozenset[Reached] = frozenset()
    exercised: frozenset[str] = frozenset()
    errors: frozenset[tuple[str, str]] = frozenset()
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
        return main_line(self.found[0]) if self.found else ""


def findings(verdict: Verdict) -> tuple[str, ...]:
    """Return the first `FINDINGS_MAX` anomalies of a verdict, each as the text "check: explanation"."""
    texts = (f"{check.name}: {anomaly.explanation}" for check in verdict.checks for anomaly in check.anomalies)
    return tuple(texts)[:FINDINGS_MAX]
