"""The history model `generations` (see models.py): is each path linearizable, if every write makes one generation?

Answers carry generations, so this takes a sort and not a search. Let e(g) be the instant at which generation g took
effect. An operation that was answered with g returned after e(g). An operation that was answered with less than g was
invoked before e(g), and so was the write that made g. Such instants exist, in order, if and only if for each g

    the latest invoke of all operations answered with less than g, and of the writes that made g and those below it
    is not after
    the earliest return of all operations answered with g or more.

Each generation is made by one write. Its answer identifies it; if the answer was lost, the body that readers saw does;
if nobody read it, some write with an unknown outcome must be left over for it. In addition, a generation has one
content, a write id makes one generation, and preconditions hold on the generation before. A refused precondition must
fail on some generation that may have been current while it was being decided.

A delete of something already deleted is answered with the tombstone that it found, so a tombstone may have several
claimants. The delete of a version may have made the generation in its answer, or have found the version already gone
there.

A version is named by the generation that made it, and exists from then until a delete of it takes effect. Everything
that answers report about versions at generations is checked against that (versions.py). A list without generations must
show for each path what was there at some moment while the list was made (lists.py).

A tombstone that was forgotten according to the traces leaves no generation behind, and the generations that were
skipped then need no maker (forgetting.py).

The modules: generations.py collects what is known, makers.py decides which write made what, order.py checks the
inequality, and preconditions.py, versions.py and lists.py check what follows from it. clients.py checks each client by
itself, rewrites.py finds what nodes wrote by themselves, served.py compares the answers with the nodes' traces,
requests.py what nodes did for each request with its outcome, contents.py what reads returned with what was proposed,
scans.py what replicas answered to lists with what they had accepted, and archive.py what arrived at the archive with
what nodes sent.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Final

from checker.history.amberio import clients, lists, makers, pages, preconditions, requests, scans, served, versions
from checker.history.amberio.forgetting import NOTHING, Forgotten, forgotten, understood
from checker.history.amberio.generations import Known
from checker.history.amberio.order import Order
from checker.history.amberio.rewrites import rewrites
from checker.history.amberio.traced import Served
from checker.operations import Operation, read_operations
from checker.run_file import RunFile
from checker.trace.manifest import Answers
from checker.verdict import HistoryFault

NO_RUN_FILE: Final = RunFile()
FAULTS_A_PATH_MAX: Final = 8
LIST_PAGE: Final = 1000
"""A list of this length may have ended before the last path."""


def check(
    run: Path,
    answers: Answers | None = None,
    operations: Sequence[Operation] | None = None,
    about: RunFile = NO_RUN_FILE,
) -> list[HistoryFault]:
    """Judge a run's history.ndjson, or its operations if they have already been read. Raises CannotCheck.

    If the result is empty, every path is linearizable and, with `answers`, the traces account for every answer.
    """
    operations = read_operations(run) if operations is None else operations
    if answers is None:
        return clients.check(operations) + check_operations(operations, forgotten(run))
    # first, so that the memory for every step of a node is free again for the rest
    scanned = [] if answers.scans is None else list(scans.check(run, answers.scans, answers.list, answers.internal))
    traced = Served(run, answers)
    faults = clients.check(operations)
    faults += check_operations([*operations, *rewrites(traced, operations)], forgotten(run))
    if answers.scans is not None:
        faults += pages.check_sources(traced)
    faults += scanned + served.check(traced, operations, answers)
    return [*faults, *requests.check(traced, operations, answers, about.archive), *_check_replication(traced, about)]


def _check_replication(traced: Served, about: RunFile) -> Iterator[HistoryFault]:
    """A replay takes these numbers from the traces. They may change during a run, so one read with them is enough."""
    factor, needed = about.replication.get("factor"), about.replication.get("min_write_replicas")
    if about.replication and traced.replication and (factor, needed) not in traced.replication:
        text = f"run.json has {factor} replicas, of which a write needs {needed}, but the traces have other numbers"
        yield HistoryFault(key="", rule="served", text=text)


def unjudged(operations: Sequence[Operation], answers: Answers | None) -> Iterator[str]:
    """What could not be checked, in words and numbers: an accepted run claims nothing of it."""
    if not operations:
        yield "the history is empty, so no answer was checked"
    unknown = sum(operation.outcome == "unknown" for operation in operations)
    if unknown:
        yield f"{unknown:,} operations had no answer, so their results could not be checked"
    answered = len(operations) - unknown
    if answers is None:
        yield f"the manifest has no [answers], so {answered:,} answers were not looked for in the traces"
        return
    nameless = sum(operation.outcome != "unknown" and not operation.node for operation in operations)
    if nameless:
        yield f"{nameless:,} of {answered:,} answers name no node, so they were not looked for in the traces"
    errors = sum(each.outcome == "failed" and not served.is_looked_for(each) for each in operations if each.node)
    if errors:
        yield f"{errors:,} of {answered:,} answers are errors that need no event, so none was looked for"
    without_id = sum(operation.is_write and not operation.is_id_traced for operation in operations)
    if without_id:
        yield (
            f"{without_id:,} writes have other ids in the traces, so they were looked for by generation and any "
            "request id, and the traces were not searched for writes that no client sent"
        )


def check_operations(
    operations: Iterable[Operation], forgot: Mapping[str, Forgotten] = MappingProxyType({})
) -> list[HistoryFault]:
    """Judge operations in any order; `forgot` has the tombstones that were forgotten, by path."""
    by_path: defaultdict[str, list[Operation]] = defaultdict(list)
    with_generations: list[Operation] = []
    without: list[Operation] = []
    for operation in operations:
        if operation.kind == "list_versions" or operation.listed is not None:
            without.append(operation)
        elif operation.kind == "list":
            with_generations.append(operation)
        else:
            by_path[operation.path].append(operation)
    copies = [each for own in by_path.values() for each in own if each.kind == "copy" and each.outcome == "ok"]
    copies = [each for each in copies if each.generation is not None]  # clients.py refuses the others
    for source in {copy.source for copy in copies if copy.source is not None}:
        by_path.setdefault(source, [])
    listed = _by_path(with_generations, by_path)
    written = frozenset(each.sha256 for own in by_path.values() for each in own if each.kind == "put" and each.sha256)
    judged = {}
    for path in sorted(by_path.keys() | listed.keys() | lists.paths_in(without)):
        own, own_lists, known = by_path.get(path, []), listed.get(path, []), forgot.get(path, NOTHING)
        if known.tombstones:
            own, own_lists = understood(own, own_lists, known)
        judged[path] = _judged(Known(path, own, own_lists, written, known))
    lists.check(judged, without)
    lists.check_copies(judged, copies)
    faults: list[HistoryFault] = []
    for order in judged.values():
        versions.check(order)
        faults += order.known.faults[:FAULTS_A_PATH_MAX]
    return faults


def _judged(known: Known) -> Order:
    """Apply the rules that concern a single path and need only its own operations."""
    makers.settle(known)
    order = Order(known)
    order.check()
    makers.check_unmade(order)
    preconditions.check(order)
    return order


def _by_path(lists: Sequence[Operation], written: Iterable[str]) -> dict[str, list[tuple[int, Operation]]]:
    """What the lists report for each path: its generation, or 0 if a list should have the path and does not."""
    paths = sorted(set(written).union(path for each in lists for path, _ in each.paths or ()), key=str.encode)
    keys = [path.encode() for path in paths]
    listed: dict[str, list[tuple[int, Operation]]] = {path: [] for path in paths}
    for each in lists:
        if each.outcome != "ok" or each.paths is None:
            continue
        there = dict(each.paths)
        first, end = bisect_left(keys, each.path.encode()), len(paths)
        if len(each.paths) >= LIST_PAGE:
            end = bisect_right(keys, each.paths[-1][0].encode())
        for path in paths[first:end]:
            if not path.startswith(each.path):
                break
            listed[path].append((there.get(path, 0), each))
    return {path: reports for path, reports in listed.items() if reports}
