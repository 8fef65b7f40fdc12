"""The model `generations`: it applies the rules of this package to a history, and to the other records of its run."""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Final

from msgspec import field

from checker.history.model import ModelOfOneRelease, TracedRun
from checker.operations import HISTORY_FILE, Operation
from checker.run.run_file import RunFile, unstopped
from checker.systems.amberio import (
    claims,
    clients,
    existing,
    lists,
    makers,
    origin,
    pages,
    preconditions,
    requests,
    scans,
    served,
    versions,
)
from checker.systems.amberio.forgetting import NOTHING, Forgotten, forgotten, understood
from checker.systems.amberio.generations import PathHistory
from checker.systems.amberio.operations import ObjectOperation, read_operations
from checker.systems.amberio.order import GenerationOrder
from checker.systems.amberio.origin import OriginKeys
from checker.systems.amberio.rewrites import rewrites
from checker.systems.amberio.traced import ResponseEvents, TracedResponses
from checker.systems.blocks import BlockDevice, Guarantee
from checker.verdict import HISTORY, Anomaly, Check, run_check
from checker.verdict.scope import Detail, counted

ANOMALIES_PER_PATH_MAX: Final = 8
LIST_PAGE: Final = 1000
"""The number of entries from which a list may be truncated, so that it says nothing about later paths."""
VOLUME_GUARANTEES: Final = frozenset(Guarantee) - {Guarantee.WRITE_THROUGH}
"""The guarantees that Amberio's block volumes give over every protocol. The model `volume` checks them."""


class ClusterRunFile(RunFile, frozen=True):
    """The contents of run.json, including the fields that only a run of Amberio has.

    Attributes:
        replication: The configured `factor` and `min_write_replicas`.
        clients: The number of each client's last operation.
        final_readers: The clients that read after all faults were healed, repeating each request until it succeeded.
        origin: The mapping of paths to the origin's keys, if the run has a record of the writes that arrived there.
    """

    replication: dict[str, int] = field(default_factory=dict)
    clients: dict[str, int] = field(default_factory=dict)
    final_readers: list[str] = field(default_factory=list)
    origin: OriginKeys | None = None


class Generations(ModelOfOneRelease):
    """The model that checks Amberio's objects for linearizability, using the generations in responses.

    Use `check_run` if the run has traces. Only traces show collected tombstones and the nodes' own rewrites, so `check`
    assumes that there were none.
    """

    name = "generations"
    promise = "Each object of a bucket is linearizable, with its conditions, versions, copies and lists."
    per_key = False
    uses_traces = True

    def check(self, operations: Sequence[Operation]) -> list[Anomaly]:
        decoded = [ObjectOperation.of(each) for each in operations]
        return clients.check(decoded) + check_operations(decoded)

    def check_run(self, run: TracedRun) -> list[Check]:
        operations, responses = read_operations(run.directory), ResponseEvents.of(run.manifest)
        about = ClusterRunFile.read(run.directory)
        problems = list(_miscounted(about, operations))
        problems += _unread(about, operations)
        problems += unstopped(about, run.traces)
        notes = list(limitations(operations, responses))
        if about.origin is not None:
            problems += origin.check(run.directory, about.origin)
        elif "Ship" in {run.traces.kinds[number] for number in set(run.traces.kind)}:
            notes.append("run.json names no record of the origin, so what nodes sent there was not checked")
        history = Check(
            HISTORY,
            find_anomalies(run.directory, responses, operations),
            promise=self.promise,
            observations=sum(each.outcome == "ok" for each in operations),
            notes=notes,
            model=self.name,
            outcomes=dict(Counter[str](each.outcome for each in operations)),
        )
        return [history, claims.check(run), run_check(problem for problem in problems if problem not in about.problems)]

    def left_unchecked(self, run: TracedRun) -> list[str]:
        return claims.not_compared(run)

    def describe(self, operation: Operation) -> str:
        return str(ObjectOperation.of(operation))


MODEL: Final = Generations()
VOLUME_MODEL: Final = BlockDevice(VOLUME_GUARANTEES)


def find_anomalies(
    run: Path, responses: ResponseEvents | None = None, operations: Sequence[ObjectOperation] | None = None
) -> list[Anomaly]:
    """Return the anomalies in a run's history. If there are none, every path is linearizable.

    Args:
        run: The run's directory.
        responses: The names of the trace events behind responses. If given, the traces must account for every response.
        operations: The run's operations, or None to read them from the directory.

    Raises:
        CannotCheck: The run's files cannot be read or are malformed.
    """
    operations = read_operations(run) if operations is None else operations
    forgot = forgotten(run, has_imports=any(map(existing.is_existing, operations)))
    numbered = existing.numbered(run, operations, forgot)
    anomalies = [*clients.check(operations), *existing.check(operations)]
    if responses is None:
        return anomalies + check_operations(numbered, forgot)
    # first, so that the memory for every step of a node is free again for the rest
    scanned = (
        [] if responses.scans is None else list(scans.check(run, responses.scans, responses.list, responses.internal))
    )
    traced, about = TracedResponses(run, responses), ClusterRunFile.read(run)
    anomalies += check_operations([*numbered, *rewrites(traced, operations)], forgot)
    if responses.scans is not None:
        anomalies += pages.check_sources(traced)
    anomalies += scanned + served.check(traced, numbered, responses)
    return [
        *anomalies,
        *requests.check(traced, operations, responses, about.origin),
        *_check_replication(traced, about),
    ]


def _check_replication(traced: TracedResponses, about: ClusterRunFile) -> Iterator[Anomaly]:
    """Yield an anomaly if no traced read has the numbers of replicas and of required votes that run.json states.

    The replay against the spec takes these numbers from the traces. They may change during a run, so one matching read
    is enough.
    """
    factor, needed = about.replication.get("factor"), about.replication.get("min_write_replicas")
    if about.replication and traced.replication and (factor, needed) not in traced.replication:
        text = f"run.json has {factor} replicas, of which a write needs {needed}, but the traces have other numbers"
        yield Anomaly("served", text, key="")


def limitations(operations: Sequence[ObjectOperation], responses: ResponseEvents | None) -> Iterator[str]:
    """Yield notes for the verdict that count the operations that could not be fully checked, and say why."""
    if not operations:
        yield "the history is empty, so no response was checked"
    unknown = sum(operation.outcome == "unknown" for operation in operations)
    if unknown:
        yield f"{counted(unknown, 'operation')} had an unknown outcome, and so no result to check"
    returned = len(operations) - unknown
    if responses is None:
        yield f"the manifest has no [history_options], so {returned:,} responses were not looked for in the traces"
        return
    nameless = sum(operation.outcome != "unknown" and not operation.node for operation in operations)
    if nameless:
        yield f"{nameless:,} of {returned:,} responses name no node, so they were not looked for in the traces"
    errors = sum(each.outcome == "failed" and not served.needs_event(each) for each in operations if each.node)
    if errors:
        yield Detail(f"{errors:,} of {returned:,} responses are errors that need no event, so none was looked for")
    without_id = sum(operation.is_write and not operation.is_id_traced for operation in operations)
    if without_id:
        yield (
            f"{without_id:,} writes have other ids in the traces, so they were looked for by generation and any "
            "request id, and the traces were not searched for writes that no client sent"
        )


def check_operations(
    operations: Iterable[ObjectOperation], forgot: Mapping[str, Forgotten] = MappingProxyType({})
) -> list[Anomaly]:
    """Return the violations of linearizability among operations, which may be given in any order.

    No traces are read. `forgot` has the collected and skipped generations of each path. At most
    `ANOMALIES_PER_PATH_MAX` anomalies are returned for one path.
    """
    by_path: defaultdict[str, list[ObjectOperation]] = defaultdict(list)
    with_generations: list[ObjectOperation] = []
    without: list[ObjectOperation] = []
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
    checked = {}
    for path in sorted(by_path.keys() | listed.keys() | lists.paths_in(without)):
        own, own_lists, known = by_path.get(path, []), listed.get(path, []), forgot.get(path, NOTHING)
        if known.tombstones:
            own, own_lists = understood(own, own_lists, known)
        checked[path] = _checked(PathHistory(path, own, own_lists, written, known))
    at_origin = {path: each.etag for path, own in by_path.items() for each in own if existing.is_existing(each)}
    lists.check(checked, without, at_origin)
    lists.check_copies(checked, copies)
    anomalies: list[Anomaly] = []
    for order in checked.values():
        versions.check(order)
        anomalies += order.known.anomalies[:ANOMALIES_PER_PATH_MAX]
    return anomalies


def _checked(known: PathHistory) -> GenerationOrder:
    """Apply the rules that concern a single path and need only its own operations."""
    makers.resolve(known)
    order = GenerationOrder(known)
    order.check()
    makers.check_unmade(order)
    preconditions.check(order)
    return order


def _by_path(lists: Sequence[ObjectOperation], written: Iterable[str]) -> dict[str, list[tuple[int, ObjectOperation]]]:
    """Return, for each path, a (generation shown, list operation) pair for each list that covers the path.

    The generation is 0 if the list omits the path. `written` names paths to include even if no list shows them.
    """
    paths = sorted(set(written).union(path for each in lists for path, _ in each.paths or ()), key=str.encode)
    keys = [path.encode() for path in paths]
    listed: dict[str, list[tuple[int, ObjectOperation]]] = {path: [] for path in paths}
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


def _miscounted(run: ClusterRunFile, operations: Sequence[ObjectOperation]) -> Iterator[str]:
    """Yield a message for each difference between the history and the counts of operations in run.json."""
    found = Counter[str](operation.outcome for operation in operations)
    found["total"] = len(operations)
    for outcome, count in run.operations.items():
        if found[outcome] != count:
            yield (
                f"run.json counts {count:,} operations ({outcome}), but {HISTORY_FILE} has {found[outcome]:,}: "
                "they are from different runs, or the history is incomplete"
            )
    last = {operation.client: operation.op for operation in operations}
    for client in sorted(run.clients.keys() | last.keys() if run.clients else ()):
        if run.clients.get(client) != last.get(client):
            yield (
                f"by run.json the last operation of {client} was {run.clients.get(client, 'none')}, but "
                f"{HISTORY_FILE} ends with {last.get(client, 'none')}"
            )


def _unread(run: ClusterRunFile, operations: Sequence[ObjectOperation]) -> Iterator[str]:
    """Yield a message for each final read that never succeeded, and for each final reader without operations.

    Final reads are made after all faults are healed, so data that they cannot read is lost.
    """
    for client in run.final_readers:
        last = {(each.kind, each.path, each.of_version): each for each in operations if each.client == client}
        if not last:
            yield f"by run.json {client} made final reads, but {HISTORY_FILE} has none"
        for read in last.values():
            if read.outcome != "ok":
                response = read.status or "no response"
                yield f"the final {read.kind} of {read.path} failed for good: {read.id} got {response}"
