"""The interface between the search and whatever chooses its runs. `drawing.py` implements it for any plug-in."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from checker.verdict import Verdict
from checker.verdict.identity import Identity
from checker.verdict.known import KnownFinding
from checker.verdict.scope import counted
from tracegen.search.workers import Job

Result = Literal["accepted", "known", "refused", "inadequate", "unchecked"]
"""What a run counts as. A "known" run has only known findings. An "inadequate" run has tested too little, and its
strategy expects some such runs. An "unchecked" run could not be made or checked, so that its search cannot succeed.
"""


@dataclass(frozen=True)
class SearchSpace:
    """The runs among which a search chooses. A field that is None or empty leaves the choice to the strategy.

    Attributes:
        system: The name or path of the plug-in.
        seed: The seed of the first drawn run. Each further run takes the next one.
        options: The plug-in's options that are fixed for all runs.
        targets: The workloads to run, or the targets of a simulator.
        faults: The kinds of fault from which each run draws a few.
        overlap: The maximum number of faults that are active at once.
        files: A glob pattern of the files that faults may damage.
        seconds: The planned duration of each run's load.
        fault_seconds: The usual duration of a fault, around which each run draws its own.
        known: The findings that do not refuse a run.
        since: A Git revision. The search aims at the code that has changed since then.
        required_actions: The actions of the spec that some run must take, besides those that the manifest requires.
        keep: Whether to keep the runs that pass, without their nodes' data.
    """

    system: str
    seed: int
    options: Mapping[str, str] = field(default_factory=dict)
    backend: str | None = None
    targets: Sequence[str] = ()
    faults: Sequence[str] | None = None
    overlap: int | None = None
    files: str | None = None
    seconds: float | None = None
    fault_seconds: float | None = None
    known: Sequence[KnownFinding] = ()
    since: str = ""
    required_actions: Sequence[str] = ()
    keep: bool = False

    @property
    def sets_rotation(self) -> bool:
        """Whether a field is set that applies only to runs in which drawn faults take turns."""
        return any(
            each is not None for each in (self.faults, self.overlap, self.files, self.seconds, self.fault_seconds)
        )


@dataclass(frozen=True)
class Outcome:
    """The result of one run of a search.

    Attributes:
        name: The name of the run's job, and of its directory if that was kept.
        faults: The number of faults that took effect, by kind.
        may_be_inadequate: Whether the search may succeed although this run has tested too little for a verdict.
        cause: A sentence on whether the change at which the search aims has caused the run's findings.
    """

    name: str
    verdict: Verdict
    faults: Mapping[str, int] = field(default_factory=dict)
    cpu_s: float = 0.0
    may_be_inadequate: bool = False
    cause: str = ""

    @property
    def result(self) -> Result:
        if self.verdict.status == "unchecked":
            return "inadequate" if self.may_be_inadequate else "unchecked"
        return "known" if self.verdict.status == "accepted" and self.verdict.known else self.verdict.status


@dataclass(frozen=True)
class ChangeCoverage:
    """How much of a change the runs of a search have executed. A line is the first of a statement, as "file:number".

    Attributes:
        base: The commit with which the code was compared.
        lines: The number of changed lines in `functions`.
        not_executed: Those of these lines that no run of this search has executed.
        not_measured: The changed lines and files outside functions.
    """

    base: str
    functions: list[str]
    lines: int
    not_executed: list[str]
    not_measured: list[str]

    def clause(self) -> str:
        """Return the words about the change for the last line of the search's report."""
        executed = f"{self.lines - len(self.not_executed)} of {counted(self.lines, 'changed line')} executed"
        outside = f", {counted(len(self.not_measured), 'change')} outside functions not measured"
        return (executed if self.lines else "no function to aim at") + (outside if self.not_measured else "")


@dataclass(frozen=True)
class ShrunkTest:
    """The result of shrinking a finding's test.

    Attributes:
        file: The test that replaces it, which may be the same file.
        findings: The findings that `file` has been seen to fail with.
        summary: A sentence on how far the test was shrunk.
    """

    file: Path
    findings: Set[Identity]
    summary: str


@dataclass
class Summary:
    """What a strategy adds to the report at the end of a search.

    Attributes:
        details: Figures by row and then by column.
        gaps: A clause for the report's last line on each kind of check that was skipped.
    """

    details: dict[str, dict[str, float]] = field(default_factory=dict)
    gaps: list[str] = field(default_factory=list)
    change: ChangeCoverage | None = None


class Strategy(ABC):
    """The part of a search that chooses the runs, and turns a finding into a regression test.

    The search calls all methods in one thread. Only the functions of jobs run in other processes.
    """

    first: str = "pass"
    """A line of Python that each worker process runs when it starts."""
    faults: Sequence[str] = ()
    """The kinds of fault that the search should inject. The report names those that never took effect."""
    runs_per_core: int = 1
    """The default number of runs at a time for each core."""
    shrinks: bool = False
    """Whether shrinking is cheap enough to be the default."""
    aims: bool = False
    """Whether the strategy supports `SearchSpace.since`."""
    keeps: bool = False
    """Whether the strategy supports `SearchSpace.keep`."""

    def saved_jobs(self) -> Sequence[Job[Any]]:
        """Return the jobs that run first, all of which must get a verdict for the search to succeed."""
        return ()

    @abstractmethod
    def drawn_jobs(self) -> Iterator[Job[Any]]:
        """Yield a job for each further run. A job leaves a directory with its own name if its run is not accepted."""

    @abstractmethod
    def outcome(self, name: str, result: Any, /) -> Outcome:
        """Return the outcome of the named job, given what its function has returned, or a `HarnessError`.

        Raises:
            HarnessError: The search cannot go on. It ends without success, and reports the message.
        """

    def has_left(self, run: Path) -> bool:
        """Return whether a job of this search has left the directory `run`, which the search may then delete."""
        return run.exists()

    @abstractmethod
    def write_test(self, run: Path, identity: Identity, directory: Path) -> Path:
        """Write a file into `directory` that repeats the refused run in the directory `run`, and return its path.

        Raises:
            HarnessError: No test repeats the finding, so none was written. The message says why.
        """

    @abstractmethod
    def shrinking(self, run: Path, identity: Identity, test: Path) -> Job[ShrunkTest] | None:
        """Return a job that makes a smaller test than the file `test`, or None to leave the file."""

    def shrink_command(self, run: Path, identity: Identity) -> str:
        """Return the shell command that shrinks a finding of a run later, or "" if there is none."""
        return ""

    def finish(self) -> Summary:
        """End the search, even an interrupted one, and return the strategy's part of the report."""
        return Summary()
