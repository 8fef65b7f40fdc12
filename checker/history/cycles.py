"""Finds and classifies cycles of dependencies between transactions.

G0, G1c, G-single and G2 are Adya's (Weak Consistency, MIT, 1999); G-nonadjacent and the suffixes -process and -realtime
are Elle's (Kingsbury and Alvaro, PVLDB 14, 2020). Snapshot isolation allows exactly the cycles that have two rw edges
in a row (Cerone and Gotsman, Analysing Snapshot Isolation, JACM 65, 2018). A strong-session level also counts the order
of each client's transactions as a dependency (Daudjee and Salem, ICDE 2004).
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from enum import IntEnum
from functools import partial
from itertools import count, pairwise, product
from typing import Final, Literal, NamedTuple

from checker.errors import CannotCheck
from checker.history.model import Value
from checker.operations import Operation

STARTS_MAX: Final = 8  # transactions of a cycle from which a shorter one is sought
Kind = Literal["ww", "wr", "rw", "process", "realtime", "onward"]
_COSTS: Final[dict[Kind, int]] = {"onward": 0, "process": 1, "ww": 10, "wr": 11, "realtime": 12, "rw": 13}


class Isolation(IntEnum):
    """A transaction isolation level. Each level forbids everything that the lower levels forbid."""

    READ_COMMITTED = 1
    SNAPSHOT_ISOLATION = 2
    SERIALIZABLE = 3
    STRICT_SERIALIZABLE = 4

    def label(self, has_sessions: bool) -> str:
        """Return the level as it is spelled in a model's name, such as "strong-session-snapshot-isolation"."""
        return ("strong-session-" if has_sessions else "") + self.name.lower().replace("_", "-")


class Dependency(NamedTuple):
    """An edge of the dependency graph: the transaction with the index `source` must precede `target`.

    The reason is `value` in the list or register `key`. Where many transactions precede many others, their edges meet
    at an artificial vertex, a *junction*, from which edges of the kind "onward" continue.
    """

    source: int
    target: int
    kind: Kind
    key: Value = ""
    value: Value = ""


_Arc = tuple[Hashable, Hashable, Dependency]


def forbidden_cycles(edges: Sequence[Dependency], level: Isolation) -> Iterator[list[Dependency]]:
    """Yield cycles of dependencies that the isolation level forbids, each as a list of edges between transactions.

    For each strongly connected component, only short cycles of its most severe kind are yielded. Junctions are removed
    from them.
    """
    views: list[Callable[[Sequence[Dependency]], Iterable[_Arc]]] = [
        partial(_only, {"process", "ww"}),
        partial(_only, {"process", "ww", "wr"}),
        _without_adjacent_rw,
        partial(_only, {"process", "ww", "wr", "rw", "onward"}),
        partial(_only, set(_COSTS)),
    ]
    for component in _components(views[-1](_reachable_from_cycles(edges))):
        own = [edge for _, _, edge in component]
        of_values = [edge for edge in own if edge.kind != "process"]  # a cycle without sessions is more severe
        for some, view in product([own] if of_values == own else [of_values, own], views[: level + 1]):
            if found := _components(view(some)):
                yield from (_without_junctions(_short_cycle(arcs)) for arcs in found)
                break


def real_time(
    transactions: Sequence[Operation], committed: Collection[int], first_junction: int
) -> Iterator[Dependency]:
    """Yield edges that order each committed transaction before all those that began after it returned.

    The edges pass through a chain of artificial vertices (junctions), so that their number is linear.

    Args:
        transactions: All transactions, sorted by `invoke_us`.
        committed: The indexes of those that committed.
        first_junction: The lowest vertex number that is free for junctions.
    """
    returns = sorted(((transactions[number].latest_us, number) for number in committed), reverse=True)
    junctions = count(first_junction)
    now = next(junctions)
    for number in sorted(committed):
        invoke_us = transactions[number].invoke_us
        if returns[-1][0] < invoke_us:
            before, now = now, next(junctions)
            yield Dependency(before, now, "onward")
        while returns[-1][0] < invoke_us:
            yield Dependency(returns.pop()[1], now, "realtime")
        yield Dependency(now, number, "onward")


def session_order(transactions: Sequence[Operation], committed: Collection[int]) -> Iterator[Dependency]:
    """Yield edges that order each committed transaction after the previous successful one of its client.

    A transaction of unknown outcome precedes nothing, because it may commit after its client has moved on. The
    arguments are those of `real_time`. Raises CannotCheck if two transactions of one client overlap.
    """
    last: dict[str, int] = {}
    for number in sorted(committed):
        each = transactions[number]
        if each.client in last:
            if each.invoke_us < (before := transactions[last[each.client]]).latest_us:
                raise CannotCheck(
                    f"{before} and {each} of {each.client} overlap; give each session a client of its own"
                )
            yield Dependency(last[each.client], number, "process")
        if each.outcome == "ok":
            last[each.client] = number


def cycle_name(cycle: Sequence[Dependency]) -> str:
    """Return the name of the anomaly that a cycle shows, such as "G1c" or "G-single-realtime"."""
    kinds = [edge.kind for edge in cycle]
    if "rw" not in kinds:
        name = "G1c" if "wr" in kinds else "G0"
    elif kinds.count("rw") == 1:
        name = "G-single"
    else:
        name = "G2" if ("rw", "rw") in pairwise([*kinds, kinds[0]]) else "G-nonadjacent"
    return name + "".join(f"-{order}" for order in ("process", "realtime") if order in kinds)


def _reachable_from_cycles(edges: Sequence[Dependency]) -> list[Dependency]:
    """Return the edges that are on a cycle or reachable from one, which a topological sort leaves over.

    Usually there are none, which saves building a large graph in networkx.
    """
    targets = defaultdict[int, list[int]](list)
    for edge in edges:
        targets[edge.source].append(edge.target)
    blockers = dict(Counter(edge.target for edge in edges))
    free = [node for node in targets if node not in blockers]
    while free:
        for target in targets.pop(free.pop(), ()):
            blockers[target] -= 1
            if not blockers[target]:
                free.append(target)
    return [edge for edge in edges if edge.source in targets]


def _only(kinds: set[Kind], edges: Sequence[Dependency]) -> list[_Arc]:
    return [(edge.source, edge.target, edge) for edge in edges if edge.kind in kinds]


def _without_adjacent_rw(edges: Sequence[Dependency]) -> Iterator[_Arc]:
    """Yield the arcs of a graph that has only the cycles without two consecutive rw edges.

    Each transaction has two vertices. One is entered by rw edges and has no outgoing rw edge; the other is entered by
    all other edges.
    """
    for edge in edges:
        if edge.kind in ("process", "ww", "wr", "rw"):
            yield (edge.source, False), (edge.target, edge.kind == "rw"), edge
        if edge.kind in ("process", "ww", "wr", "onward"):
            yield (edge.source, True), (edge.target, edge.kind == "onward"), edge


def _components(arcs: Iterable[_Arc]) -> list[list[_Arc]]:
    """Return the arcs inside each strongly connected component that has any."""
    if not (arcs := list(arcs)):
        return []
    import networkx as nx  # lazy import: it takes longer than most checks

    graph: nx.DiGraph[Hashable] = nx.DiGraph()
    graph.add_edges_from(arc[:2] for arc in arcs)
    numbers = {node: number for number, nodes in enumerate(nx.strongly_connected_components(graph)) for node in nodes}
    inside = defaultdict[int, list[_Arc]](list)
    for arc in arcs:
        if numbers[arc[0]] == numbers[arc[1]]:
            inside[numbers[arc[0]]].append(arc)
    return list(inside.values())


def _short_cycle(component: Sequence[_Arc]) -> list[Dependency]:
    """Return a short cycle of a strongly connected component, though not necessarily the shortest.

    The search takes any cycle, and then the cheapest cycle through one of its first `STARTS_MAX` edges.
    """
    import networkx as nx

    graph: nx.DiGraph[Hashable] = nx.DiGraph()
    for arc in sorted(component, key=lambda arc: -_COSTS[arc[2].kind]):  # of parallel edges, the cheapest stays
        graph.add_edge(arc[0], arc[1], arc=arc, weight=_COSTS[arc[2].kind])

    def through(arc: _Arc) -> list[_Arc]:
        _, back = nx.bidirectional_dijkstra(graph, arc[1], arc[0])
        return [graph.edges[pair]["arc"] for pair in pairwise([arc[0], *back])]

    starts = [arc for arc in through(component[0]) if arc[2].kind != "onward"][:STARTS_MAX]
    cycles = ([edge for _, _, edge in through(start)] for start in starts)
    return min(cycles, key=lambda cycle: sum(_COSTS[edge.kind] for edge in cycle))


def _without_junctions(cycle: Sequence[Dependency]) -> list[Dependency]:
    """Return a cycle without its junctions, and without the transactions that a session merely passes through."""
    joined: list[Dependency] = []
    start = next(at for at, edge in enumerate(cycle) if edge.kind != "process")
    for edge in (*cycle[start:], *cycle[:start]):
        continues = edge.kind == "onward" or (edge.kind == "process" and joined[-1].kind == "process")
        joined.append(joined.pop()._replace(target=edge.target, value=edge.value) if continues else edge)
    return joined
