"""What the checks have found: how often each promise held, and the fewest calls that break it."""

from collections import Counter
from typing import NamedTuple

from checker.history.s3.calls import Call


class Violation(NamedTuple):
    """Why a promise is broken, and the calls that show it, in the order in which they were sent."""

    reason: str
    calls: tuple[Call, ...]


class Findings:
    """Collects observations by promise. `broken_folders` are the folders with any violation."""

    def __init__(self) -> None:
        self.held: Counter[str] = Counter()
        self.broken: Counter[str] = Counter()
        self.smallest: dict[str, Violation] = {}
        self.not_offered: dict[str, str] = {}
        self.undecided: dict[str, str] = {}
        self.broken_folders: set[str] = set()

    def check(self, promise: str, holds: bool, reason: str, *calls: Call) -> bool:
        """Record one observation, and return `holds`. The reason and the calls matter only if it is false."""
        if holds:
            self.held[promise] += 1
        else:
            self.violate(promise, reason, *calls)
        return holds

    def violate(self, promise: str, reason: str, *calls: Call) -> None:
        """Record a violation. The first one with the fewest calls is kept; keys in its reason lose their folder."""
        self.broken[promise] += 1
        self.broken_folders.add(calls[0].folder)
        ordered = tuple(sorted(set(calls), key=lambda call: (call.invoke_us, str(call.id))))
        if promise not in self.smallest or len(ordered) < len(self.smallest[promise].calls):
            self.smallest[promise] = Violation(reason.replace(f"'{calls[0].folder}/", "'"), ordered)
