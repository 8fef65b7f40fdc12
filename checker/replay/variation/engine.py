"""Decides which changes to accepted traces a replay notices.

One successful trial shows that a change is noticed, and its other trials are then skipped. A change whose trials all
fail is a gap. Sampling can therefore report a gap too many, but cannot hide one.
"""

import enum
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

from checker.errors import CannotCheck
from checker.replay.variation.changes import Change, Changes, Trial, Variant
from checker.replay.variation.gaps import Findings
from checker.support.progress import Notify


class Result(enum.Enum):
    """The result of replaying a variant. It is VOID if the change never reaches the spec, as when logs are sorted."""

    ACCEPTED = enum.auto()
    REFUSED = enum.auto()
    VOID = enum.auto()


class Subject(Protocol):
    """The accepted traces of one run or log, and a way to replay variants of them."""

    changes: Changes

    def replay(self, variants: Iterator[Variant]) -> Iterator[tuple[Variant, Result | str]]:
        """Take as many variants as can be replayed together, and yield the results of at least one, if there is one.

        A string is the reason why a variant has no result. A variant that is taken and not yielded is offered again if
        it is still needed. Raises CannotCheck if no more variants can be replayed.
        """


@dataclass
class Engine:
    """The results of all changes, over any number of subjects. A change is noticed if it is noticed in any of them."""

    notify: Notify = lambda stage: None
    known: set[Change] = field(default_factory=set)
    noticed: set[Change] = field(default_factory=set)
    accepted: set[Change] = field(default_factory=set)
    undecided: dict[Change, str] = field(default_factory=dict)
    replays: int = 0

    def run(self, subject: Subject, is_wanted: Callable[[Change], bool] = lambda change: True) -> None:
        """Try the wanted changes on a subject. Absurd values come last, because they often stop TLC with an error."""
        wanted = [each for each in subject.changes if is_wanted(each)]
        self.known.update(wanted)
        results: dict[Variant, Result | str] = {}
        self._try(subject, wanted, results)
        self._try(
            subject, [_range(each) for each in wanted if each.sort == "field" and each not in self.noticed], results
        )

    def findings(self) -> Findings:
        """Return the gaps. The gaps of a kind of event in which nothing was noticed become a single one."""
        found, untried = Findings(replays=self.replays), []
        checked = {each.kind for each in (*self.noticed, *self.undecided)}
        # An empty list or record counts as a field only if it never has content.
        filled = {(each.kind, each.path[:at]) for each in self.known for at, c in enumerate(each.path) if c in ".["}
        for change in sorted(self.known - self.noticed):
            is_field = change.sort == "field"
            if is_field and (change.kind, change.path) in filled:
                continue
            if why := self.undecided.get(change) or (is_field and self.undecided.get(_range(change))):
                found.undecided[change.name] = why
            elif not is_field and change not in self.accepted:
                untried.append(change.name)
            elif change.kind not in checked:
                found.add("event", [change.kind])
            else:
                found.gaps[(_range(change) if is_field and _range(change) in self.noticed else change).name] = ""
        if untried:
            found.notes.append(f"these changes had no effect on what is replayed: {', '.join(untried)}")
        return found

    def _try(self, subject: Subject, changes: Iterable[Change], results: dict[Variant, Result | str]) -> None:
        waiting = {each: _Trials(subject.changes.trials(each)) for each in changes if each not in self.noticed}
        try:
            while waiting:
                self.notify(f"{len(waiting):,} changes left to try")
                for variant, result in subject.replay(self._offered(waiting, results)):
                    results[variant] = result
                    self.replays += 1
        except CannotCheck as error:
            self.undecided |= dict.fromkeys(waiting, str(error))

    def _offered(self, waiting: dict[Change, "_Trials"], results: dict[Variant, Result | str]) -> Iterator[Variant]:
        """Yield the variants that lack a result, one trial of each change in turn, and remove the decided changes."""
        offered, turns = set[Variant](), [(change, 0) for change in waiting]
        for change, rank in turns:  # the list grows
            trials = waiting[change]
            trials.begun = [each for each in trials.begun if not self._concludes(change, each, results)]
            rank = min(rank, len(trials.begun))
            if change not in self.noticed and (trial := trials.at(rank)):
                for variant in (trial.original, *trial.altered):
                    if variant not in results and variant not in offered:
                        offered.add(variant)
                        yield variant
                if not all(results.get(each) is Result.REFUSED for each in trial.altered):
                    turns.append((change, rank + 1))
            elif change in self.noticed or not trials.begun:
                del waiting[change]

    def _concludes(self, change: Change, trial: Trial, results: dict[Variant, Result | str]) -> bool:
        """Return whether a trial needs no further replay and, if so, record what it shows."""
        original, altered = results.get(trial.original), [results.get(each) for each in trial.altered]
        if Result.ACCEPTED in altered:
            self.accepted.add(change)
        elif Result.VOID in altered:
            pass
        elif None in (original, *altered):
            return False
        elif reasons := [each for each in (original, *altered) if isinstance(each, str)]:
            self.undecided[change] = reasons[0]
        elif original is Result.ACCEPTED:
            self.noticed.add(change)
        else:
            self.undecided[change] = "a trace that was cut short is refused even without the change"
        return True


@dataclass
class _Trials:
    """The trials of one change that have no result yet. They are made only when they are needed."""

    further: Iterator[Trial]
    begun: list[Trial] = field(default_factory=list)

    def at(self, rank: int) -> Trial | None:
        if rank == len(self.begun) and (trial := next(self.further, None)):
            self.begun.append(trial)
        return self.begun[rank] if rank < len(self.begun) else None


def _range(change: Change) -> Change:
    return change._replace(sort="range")
