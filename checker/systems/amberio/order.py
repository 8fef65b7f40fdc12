"""Checks that a path's generations follow real time, and finds those that an operation may have seen.

The package's docstring states the inequality that is checked.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from typing import Final

from checker.systems.amberio.generations import AFTER_ALL, Generation, PathHistory, returned_us
from checker.systems.amberio.operations import ObjectOperation

FINAL_READER_PREFIX: Final = "final-"
"""The prefix in the names of the clients that read everything once the cluster has healed."""
Returned = tuple[int, int, ObjectOperation | None]


class GenerationOrder:
    """The generations of one path, with bounds on the time at which each took effect.

    Call `makers.resolve` on the path's history first, and call `check` before any other method.

    Attributes:
        numbers: The known generations, in ascending order.
        earliest_returned: For each entry of `numbers`, the first response that showed that generation or a later one,
            as (time in microseconds, generation, operation).
    """

    def __init__(self, known: PathHistory) -> None:
        self.known = known
        self.numbers = sorted(known.generations)
        self.earliest_returned: list[Returned] = self._suffix_minimum()
        self._response_us = [response_us for response_us, _, _ in self.earliest_returned]
        self._latest_asked: list[int] = []

    def check(self) -> None:
        """Record an anomaly wherever the order of generations contradicts the order of operations in real time.

        This also computes the earliest time at which each generation can have taken effect, which `window` needs.
        """
        generations = self.known.generations
        latest: ObjectOperation | None = None
        latest_us, latest_number, latest_made = -1, 0, False
        for at, number in enumerate(self.numbers):
            generation = generations[number]
            begun, asked = generation.begun, generation.last_asked
            if number > 0 and begun is not None and begun.is_write and begun.invoke_us > latest_us:
                latest_us, latest, latest_number, latest_made = begun.invoke_us, begun, number, True
            self._latest_asked.append(latest_us)
            response_us, returned_number, returned = self.earliest_returned[at]
            if number > 0 and latest is not None and returned is not None and response_us < latest_us:
                self._fault(latest, latest_number, latest_made, returned, returned_number)
            if asked is not None and asked.invoke_us > latest_us:
                latest_us, latest, latest_number, latest_made = asked.invoke_us, asked, number, False

    def window(self, operation: ObjectOperation) -> tuple[int, int]:
        """Return the indexes in `numbers` of the oldest and newest generation that the operation may have found.

        The first is the newest generation that certainly took effect before the operation began. The second is the
        newest that may have taken effect before the operation ended.
        """
        first = max(bisect_left(self._response_us, operation.invoke_us) - 1, 0)
        last = bisect_right(self._latest_asked, returned_us(operation)) - 1
        return first, max(first, last)

    def may_have_found(self, operation: ObjectOperation, holds: Callable[[int, Generation], bool]) -> bool:
        """Return whether the operation may have found a generation for which `holds(number, generation)` is true.

        The result is also true if the operation may have found a generation that no response shows.
        """
        first, last = self.window(operation)
        return any(
            self._has_unknown_after(at, operation) or holds(self.numbers[at], self.known.generations[self.numbers[at]])
            for at in range(first, last + 1)
        )

    def newest_in(self, operation: ObjectOperation) -> int:
        """Return the highest generation that may have existed before the operation ended, seen by a client or not.

        The result is `AFTER_ALL` if there is no known bound.
        """
        _, last = self.window(operation)
        if last + 1 < len(self.numbers):
            return self.numbers[last + 1] - 1
        return AFTER_ALL if self._has_unknown_after(last, operation) else self.numbers[last]

    def _has_unknown_after(self, at: int, operation: ObjectOperation) -> bool:
        """Return whether `numbers[at]` may have been followed by a generation that appears in no response."""
        if at + 1 < len(self.numbers):
            return self.numbers[at + 1] != self.numbers[at] + 1
        return any(write.invoke_us <= returned_us(operation) for write in self.known.spare)

    def _suffix_minimum(self) -> list[Returned]:
        earliest: Returned = (AFTER_ALL, 0, None)
        found = [earliest] * len(self.numbers)
        for at in range(len(self.numbers) - 1, -1, -1):
            number = self.numbers[at]
            first_returned = self.known.generations[number].first_returned
            if first_returned is not None and returned_us(first_returned) < earliest[0]:
                earliest = (returned_us(first_returned), number, first_returned)
            found[at] = earliest
        return found

    def _fault(self, late: ObjectOperation, number: int, made: bool, early: ObjectOperation, early_number: int) -> None:
        report = self.known.report
        before = (
            f"{early.id} ({early.kind}) had returned generation {early_number} before {late.id} ({late.kind}) began"
        )
        if made and number == early_number:
            report("no-future", f"{before}, which is the write that made it", early, late)
        elif made:
            report("write-order", f"{before}, which then made generation {number}", early, late)
        elif late.client.startswith(FINAL_READER_PREFIX):
            report("nothing-lost", f"{before}, which found generation {number} when all was healed", early, late)
        else:
            report("real-time", f"{before}, which returned generation {number}", early, late)
