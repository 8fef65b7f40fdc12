"""How far a search of `tracegen app` got.

A schedule is *covered* if all its faults have taken effect, and its result has been checked.
"""

import msgspec

from checker.verdict.scope import counted


class Tally(msgspec.Struct, frozen=True):
    """The number of some schedules that were planned, that were tried, that are covered, and that broke a promise."""

    planned: int = 0
    tried: int = 0
    covered: int = 0
    failed: int = 0


class CoverageRow(msgspec.Struct, frozen=True):
    """The schedules with one fault at one kind of request.

    Attributes:
        stage: The point in the application's life, as a schedule's text has it, such as "write after 0 writes".
        function: The function of the description that sends the request.
        request: The request's operation and the pattern of its key.
        faults: The schedules, by the name of their fault.
    """

    stage: str
    function: str
    request: str
    faults: dict[str, Tally]


class ScheduleCoverage(msgspec.Struct, frozen=True, kw_only=True):
    """The coverage of one search, or of one shard of it.

    Attributes:
        is_replay: Whether only the schedule of `--replay` was tried. All counts are then 0.
        seed: The seed that has ordered the schedules after the first pass.
        shard: The part of the search, such as "2/8", or "" for a whole search.
        first_pass: The schedules of the first pass.
        first_pass_excluded: The number of further schedules that the first pass would have without `--faults`.
        first_pass_s: The time from the first set-up to the end of the first pass, or None if the pass did not end.
        singles: All schedules with one fault, including those of the first pass.
        pairs_covered: The number of covered schedules with two faults. They are planned only as they are needed.
        rows: The schedules of `singles`, by their kind of request.
    """

    is_replay: bool = False
    seed: int = 0
    shard: str = ""
    first_pass: Tally = Tally()
    first_pass_excluded: int = 0
    first_pass_s: float | None = None
    singles: Tally = Tally()
    pairs_covered: int = 0
    rows: tuple[CoverageRow, ...] = ()

    @property
    def first_pass_left(self) -> int:
        """The number of schedules of the first pass that were not tried."""
        return self.first_pass.planned - self.first_pass.tried

    @property
    def faults(self) -> list[str]:
        """The names of the faults that occur in `rows`, in alphabetical order."""
        return sorted({name for row in self.rows for name in row.faults})

    def summary(self) -> str:
        """Return the coverage as the last line of a verdict states it."""
        if self.is_replay:
            return "only the schedule of --replay was tried"
        first, missed = self.first_pass, self.first_pass.tried - self.first_pass.covered
        gaps = (
            f"{self.first_pass_left:,} remain" if self.first_pass_left else "",
            f"{missed:,} tried in vain" if missed else "",
            f"--faults left out {self.first_pass_excluded:,} more" if self.first_pass_excluded else "",
        )
        remark = f" ({', '.join(filter(None, gaps))})" if any(gaps) else ""
        return (
            f"{f'shard {self.shard} ' if self.shard else ''}covered {first.covered:,} of "
            f"{counted(first.planned, 'schedule')} of the first pass{remark}, {self.singles.covered:,} of all "
            f"{self.singles.planned:,} with one fault, and {self.pairs_covered:,} with two"
        )

    def counts(self) -> dict[str, int]:
        """Return the totals by flat names, such as "first_pass.covered"."""
        tallies = {"first_pass": self.first_pass, "singles": self.singles}
        flat = {f"{name}.{key}": n for name, each in tallies.items() for key, n in msgspec.structs.asdict(each).items()}
        return flat | {"first_pass_excluded": self.first_pass_excluded, "pairs_covered": self.pairs_covered}
