"""Searches for an order of each key's writes, where the reads of transactions do not show it.

cycles.py refuses a history whose certain dependencies form a cycle. A history without such a cycle may still be wrong,
because every order of the remaining writes may close one. Deciding that is NP-complete (Papadimitriou, JACM 26, 1979).

The search keeps all transactions in one order that respects the dependencies, and that begins close to real time. If
that order contradicts a read, the search chooses which of two writes comes first, adds the dependencies that follow,
and repairs the order (Pearce and Kelly, JEA 11, 2006). If both choices close a cycle, it goes back to the latest choice
on those cycles (Prosser, Computational Intelligence 9, 1993). Under snapshot isolation, the start and the commit of a
transaction are two vertices; under serializability, they are one.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.history.cycles import Dependency, Isolation
from checker.history.model import Value
from checker.operations import Operation

VISITS_MAX: Final = 20_000_000  # of vertices, in all repairs together
NO_ORDER: Final = "no-write-order", "Every order of these transactions' writes closes a cycle of dependencies."
"""The name and the explanation of the anomaly that a `contradiction` shows."""
_CERTAIN: Final = -1


class Version(NamedTuple):
    """A committed write to a key, and the transactions that read it. A transaction is its index in the history."""

    key: Value
    writer: int
    readers: Sequence[int] = ()


class _Conflict(NamedTuple):
    """Cycles that rule out a combination of choices: the choices' depths in the search, and the cycles' edges."""

    depths: frozenset[int]
    edges: frozenset[Dependency]


class _Choice(NamedTuple):
    """The decision that one version precedes another. `rival` is the conflict of the opposite order, if it has one."""

    earlier: Version
    later: Version
    rival: _Conflict | None = None


def contradiction(
    transactions: Sequence[Operation], certain: Iterable[Dependency], keys: Iterable[list[Version]], level: Isolation
) -> frozenset[Dependency]:
    """Return dependencies that form a forbidden cycle in every order of the writes, or none if some order has no cycle.

    Args:
        certain: The dependencies that hold in every order. They must have no cycle that the level forbids.
        keys: For each key, the versions that are to be ordered.
        level: Snapshot isolation, or a higher level.

    Raises:
        CannotCheck: The search has exceeded its budget.
    """
    if open_keys := [versions for versions in keys if len(versions) > 1]:
        return _Search(transactions, certain, open_keys, level).run()
    return frozenset()


class _Search:
    def __init__(
        self,
        transactions: Sequence[Operation],
        certain: Iterable[Dependency],
        keys: list[list[Version]],
        level: Isolation,
    ) -> None:
        self._start = int(level > Isolation.SNAPSHOT_ISOLATION)
        """Transaction n commits at the vertex 2n + 1, and starts at the vertex 2n + `_start`."""
        self._keys = keys
        self._visits = 0
        self._after = defaultdict[int, list[tuple[int, int, Dependency | None]]](list)
        """The edges from each vertex, as (target, depth of the choice that added the edge, dependency)."""
        self._before = defaultdict[int, list[int]](list)
        self._added: list[tuple[int, int, int]] = []
        """The (depth, source, target) of each edge that a choice has added."""
        for number in range(0 if self._start else len(transactions)):
            self._link(2 * number, 2 * number + 1, _CERTAIN, None)
        for edge in certain:
            self._link(*self._ends(edge), _CERTAIN, edge)
        by_return = sorted(range(len(transactions)), key=lambda number: transactions[number].latest_us)
        self._place = self._sorted(2 * number + 1 for number in by_return)
        self._keys_at = defaultdict[int, set[int]](set)
        for index, versions in enumerate(keys):
            for version in versions:
                for number in (version.writer, *version.readers):
                    self._keys_at[number].add(index)
        self._suspects = list(range(len(keys)))
        """A heap with the indexes of the keys whose reads the order may contradict."""
        self._is_suspect = set(self._suspects)

    def run(self) -> frozenset[Dependency]:
        choices: list[_Choice] = []
        while choice := self._next_choice():
            while conflict := self._make(choice, len(choices)):
                choices.append(choice)
                while (choice := choices[-1]).rival:  # both orders are impossible, so an earlier choice was wrong
                    depths = (conflict.depths | choice.rival.depths) - {len(choices) - 1}
                    conflict = _Conflict(depths, conflict.edges | choice.rival.edges)
                    if not depths:
                        return conflict.edges
                    del choices[max(depths) + 1 :]
                choices.pop()
                self._undo(len(choices))
                choice = _Choice(choice.later, choice.earlier, conflict)
            choices.append(choice)
        return frozenset()

    def _next_choice(self) -> _Choice | None:
        """Return two successive versions whose dependencies the order breaks, or None if it explains every read."""
        place, start = self._place, self._start
        while self._suspects:
            versions = self._keys[self._suspects[0]]
            versions.sort(key=lambda version: place[2 * version.writer + 1])
            self._spend(len(versions) // 8)
            for earlier, later in pairwise(versions):
                commit = place[2 * later.writer + 1]
                if place[2 * later.writer + start] < place[2 * earlier.writer + 1]:
                    return _Choice(earlier, later)
                for reader in earlier.readers:
                    if commit < place[2 * reader + start]:
                        return _Choice(earlier, later)
            self._is_suspect.remove(heapq.heappop(self._suspects))
        return None

    def _make(self, choice: _Choice, depth: int) -> _Conflict | None:
        """Add the dependencies that follow from a choice. Return a conflict if one of them closes a cycle."""
        (key, writer, readers), later = choice.earlier, choice.later.writer
        overwritten = Dependency(writer, later, "ww", key)
        for edge in (overwritten, *(Dependency(each, later, "rw", key) for each in readers if each != later)):
            source, target = self._ends(edge)
            if path := self._reorder(source, target):
                edges = {overwritten, edge, *(each for _, each in path if each)}
                return _Conflict(frozenset(at for at, _ in path) - {_CERTAIN}, frozenset(edges))
            self._link(source, target, depth, edge)
            self._added.append((depth, source, target))
        return None

    def _undo(self, depth: int) -> None:
        """Remove the edges of the choices from this depth on. The order respects the remaining edges as it is."""
        while self._added and self._added[-1][0] >= depth:
            _, source, target = self._added.pop()
            self._after[source].pop()
            self._before[target].pop()

    def _reorder(self, source: int, target: int) -> list[tuple[int, Dependency | None]]:
        """Move `source` before `target`. If a path leads from `target` to `source`, return its (depth, edge) pairs."""
        place = self._place
        if place[source] < place[target]:
            return []
        reached: dict[int, tuple[int, int, Dependency | None]] = {}
        queue: list[tuple[int, int, int, int, Dependency | None]] = [(_CERTAIN, target, target, _CERTAIN, None)]
        while queue and source not in reached:  # the path with the earliest choices lets the search go back furthest
            latest, vertex, previous, depth, edge = heapq.heappop(queue)
            if vertex not in reached:
                reached[vertex] = previous, depth, edge
                steps = {each[0]: each for each in reversed(self._after[vertex]) if place[each[0]] <= place[source]}
                for following, depth, edge in steps.values():
                    heapq.heappush(queue, (max(latest, depth), following, vertex, depth, edge))
        self._spend(len(reached))
        if source in reached:
            return list(_path(reached, target, source))
        leading, stack = {source}, [source]
        while stack:
            found = {each for each in self._before[stack.pop()] if place[each] > place[target]} - leading
            leading |= found
            stack += found
        self._spend(len(leading))
        moved = sorted(leading, key=place.__getitem__) + sorted(reached, key=place.__getitem__)
        place.update(zip(moved, sorted(place[vertex] for vertex in moved), strict=True))
        for index in set[int]().union(*(self._keys_at[vertex // 2] for vertex in moved)) - self._is_suspect:
            self._is_suspect.add(index)
            heapq.heappush(self._suspects, index)
        return []

    def _sorted(self, preferred: Iterable[int]) -> dict[int, int]:
        """Return each vertex's place in an order that follows `preferred`, but puts a vertex's predecessors first."""
        place: dict[int, int] = {}
        for vertex in (*preferred, *self._before):
            stack = [vertex]
            while stack:
                if waiting := [each for each in self._before.get(stack[-1], ()) if each not in place]:
                    stack += sorted(waiting, reverse=True)
                else:
                    place.setdefault(stack.pop(), len(place))
        return place

    def _ends(self, edge: Dependency) -> tuple[int, int]:
        source = 2 * edge.source + (self._start if edge.kind == "rw" else 1)
        return source, 2 * edge.target + (1 if edge.kind in ("rw", "onward") else self._start)

    def _link(self, source: int, target: int, depth: int, edge: Dependency | None) -> None:
        self._after[source].append((target, depth, edge))
        self._before[target].append(source)

    def _spend(self, visits: int) -> None:
        self._visits += visits + 1
        if self._visits > VISITS_MAX:
            raise CannotCheck(
                "there are too many orders of the writes to try; read the keys more often, or use fewer clients"
            )


def _path(
    reached: dict[int, tuple[int, int, Dependency | None]], first: int, last: int
) -> Iterator[tuple[int, Dependency | None]]:
    while last != first:
        last, depth, edge = reached[last]
        yield depth, edge
