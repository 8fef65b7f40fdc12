"""Reads from each node's trace the writes, reads and lists that it answered, in the node's order.

The section `history_options` of the manifest names these events. `served.py` checks the clients' histories against
them.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from itertools import chain, count
from pathlib import Path
from typing import Final, NamedTuple, Self, cast

import msgspec

from checker.errors import CannotCheck
from checker.systems.amberio.generations import CONFLICT, GONE, NEVER_WRITTEN, PRECONDITION_FAILED
from checker.systems.amberio.operations import ObjectOperation
from checker.trace.load import select_events, trace_files
from checker.trace.manifest import Manifest
from checker.trace.slots import HashName
from checker.verdict import Anomaly

OPERATIONS: Final = {"copy": "put", "tag": "amend"}
"""The name that proposals use for each kind of client operation, where the two names differ."""
DECIDED: Final[dict[int | None, tuple[str, ...]]] = {
    NEVER_WRITTEN: ("unchanged",),
    GONE: ("unchanged",),
    CONFLICT: ("refused", "replayed"),
    PRECONDITION_FAILED: ("refused",),
}
"""The traced outcomes that can explain each HTTP status of a refused write.

These statuses are decisions: the write failed because of a state on which the replicas agreed.
"""


ProposalId = tuple[int | str, ...] | int | str | None


class ScanEvents(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The manifest's section `history_options.scans`, which names the replicas' events that scans.py checks.

    Attributes:
        response: The event with which a replica answers a list.
        stamp: The field that identifies an accepted value. No two values of a path have the same stamp.
        steps: The events that change what a replica has accepted.
        lose: The event with which a replica loses its data. It must then answer no list until it has caught up.
        back: The event with which the replica has caught up.
        hash: The hash function for slots and for the digests of responses.
        hash_tag: The hash tag for assigning paths to slots, as in `slot_of`.
    """

    response: str
    stamp: str
    steps: tuple[str, ...]
    lose: str
    back: str
    hash: HashName
    hash_tag: str = ""


class ResponseEvents(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The manifest's section `history_options`, which names the trace events behind responses (served.py).

    Fields of events that are not named here have the same names as in histories.

    Attributes:
        proposals: The events that decide a write.
        acknowledgement: The event after which a proposal is answered.
        known_by: The field that has the same value in a proposal and in its acknowledgement.
        read: The event after which a read is answered. It may name the path's `replicas`.
        reading: The `operation` of a proposal that only reads. Its acknowledgement counts as a read.
        list: The event after which a page of a list is answered.
        internal: The prefix of the paths that only the system writes.
        acceptances: The events with which a replica stores a write.
        archived: The event after which a write-through is answered.
        write_replicas: The field of a read's event that says how many replicas a write needs.
        remembered_writes: The number of generations for which a path recognises the retry of a put, unless it is
            deleted.
    """

    proposals: tuple[str, ...]
    acknowledgement: str
    known_by: str
    read: str
    reading: str
    list: str | None = None
    internal: str | None = None
    acceptances: tuple[str, ...] = ()
    archived: str | None = None
    write_replicas: str = "write_replicas"
    scans: ScanEvents | None = None
    remembered_writes: int = 0

    @classmethod
    def of(cls, manifest: Manifest) -> Self | None:
        """Parse the manifest's `history_options`, or return None if it has none.

        Raises:
            CannotCheck: The options are malformed, name an unknown event, or are combined with `[log]`.
        """
        if not manifest.history_options:
            return None
        where = f"{manifest.path}: history_options"
        if manifest.log is not None:
            raise CannotCheck(f"{where}: are for the checker's own trace format, and cannot be used with [log]")
        try:
            events = msgspec.convert(manifest.history_options, cls)
        except msgspec.ValidationError as error:
            raise CannotCheck(f"{where}: {error}") from error
        named = {*events.proposals, events.acknowledgement, events.read}
        if events.scans is not None:
            named |= {*events.scans.steps, events.scans.lose, events.scans.back}
        if unknown := sorted(named - manifest.kinds.keys()):
            raise CannotCheck(f"{where}: there is no event {', '.join(unknown)}")
        return events


class Item(NamedTuple):
    """An entry on a traced page of a list: a path, and a summary of its metadata record (head)."""

    path: str
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]


class Page(NamedTuple):
    """A page of a list: paths that start with `prefix` and follow `after`, up to `next_after` if there are more.

    `merged_from` has the nodes whose responses its event names.
    """

    prefix: str
    after: str | None
    next_after: str | None
    items: tuple[Item, ...]
    merged_from: frozenset[str] = frozenset()


class TracedEvent(msgspec.Struct, gc=False):
    """A trace event, reduced to the fields that are compared with clients' responses.

    `known_by` links an acknowledgement to its proposal.
    """

    event: str
    cause: tuple[str, ...] = ()
    request: str = ""
    replicas: tuple[str, ...] = ()
    write_replicas: int = 0
    path: str = ""
    generation: int = 0
    known_by: ProposalId = None
    operation: str = ""
    condition: str = ""
    condition_etag: str | None = None
    condition_generation: int = 0
    versioned: bool = False
    version: int = 0
    size_bytes: int | None = None
    write_id: str | None = None
    etag: str | None = None
    deleted: bool = False
    versions: tuple[int, ...] = ()
    outcome: str = ""
    prefix: str = ""
    after: str | None = None
    next_after: str | None = None
    items: tuple[Item, ...] = ()


class Acknowledged(NamedTuple):
    """A proposal that a node answered, whether or not it took effect.

    `place` is the position of the acknowledgement in the node's trace.
    """

    place: int
    outcome: str
    generation: int
    proposal: TracedEvent
    request: str


class TracedResponses:
    """Indexes of the writes, reads and lists that each node served, read from a run's traces.

    A *place* is a position that orders the events of one node, also across restarts.
    """

    def __init__(self, run: Path, responses: ResponseEvents) -> None:
        self.writes: defaultdict[tuple[str, str, str], list[Acknowledged]] = defaultdict(list)
        """The acknowledged writes, by (node, path, write id)."""
        self.made: defaultdict[tuple[str, str, int], list[Acknowledged]] = defaultdict(list)
        """The acknowledged writes that were not refused, by (node, path, generation that the client may get)."""
        self.reads: defaultdict[tuple[str, str, str], list[tuple[int, int]]] = defaultdict(list)
        """The (trace position, generation) of each read, by (node, path, request id)."""
        self.pages: defaultdict[tuple[str, str], list[tuple[int, Page]]] = defaultdict(list)
        """The (trace position, page) of each page of a list, by (node, request id)."""
        self.nodes: set[str] = set()
        self.proposals: dict[tuple[str, ProposalId], TracedEvent] = {}
        """The proposals of all nodes, by (path, proposal id). The id is the event's `known_by`."""
        self.applied: defaultdict[tuple[str, int], list[TracedEvent]] = defaultdict(list)
        """The proposals to make each (path, generation). At most one in each list was chosen."""
        self.outcomes: defaultdict[tuple[str, str, str], list[tuple[int, str]]] = defaultdict(list)
        """The (trace position, outcome) of each acknowledged write, by (node, path, request id)."""
        self.declined: dict[tuple[str, str, str], int] = {}
        """The trace position of the last proposal not to apply a write, by (node, path, non-empty request id)."""
        self.requests: defaultdict[str, list[tuple[str, TracedEvent]]] = defaultdict(list)
        """The (node, event) pairs that were traced under each request id."""
        self.replication: set[tuple[int, int]] = set()
        """The (number of replicas, number that a write needs) pairs that occur in traced reads."""
        self._run, self._responses = run, responses
        self._join(self._read())

    def _read(self) -> list[tuple[str, int, TracedEvent]]:
        """Index all events except acknowledgements, and return those as (node, trace position, event)."""
        responses = self._responses
        acknowledged: list[tuple[str, int, TracedEvent]] = []
        kinds = (
            *responses.proposals,
            responses.acknowledgement,
            responses.read,
            *filter(None, (responses.list, responses.archived)),
        )
        for node, place, event in _events(self._run, responses, kinds):
            self.nodes.add(node)
            if event.request:
                self.requests[event.request].append((node, event))
            if event.event == responses.acknowledgement:
                acknowledged.append((node, place, event))
            elif event.event == responses.read:
                self.reads[node, event.path, event.request].append((place, event.generation))
                if event.replicas and event.write_replicas:
                    self.replication.add((len(event.replicas), event.write_replicas))
            elif event.event == responses.list:
                nodes = frozenset(cause.rsplit(".", 2)[0] for cause in event.cause)
                page = Page(event.prefix, event.after, event.next_after, event.items, nodes)
                self.pages[node, event.request].append((place, page))
            elif event.event != responses.archived:
                self.proposals[event.path, event.known_by] = event
                if event.outcome == "applied":
                    self.applied[event.path, event.generation].append(event)
                elif event.request and event.outcome and event.operation != responses.reading:
                    self.declined[node, event.path, event.request] = place
        return acknowledged

    def _join(self, acknowledged: Sequence[tuple[str, int, TracedEvent]]) -> None:
        """Record each acknowledgement with its proposal."""
        applied: defaultdict[tuple[str, str | None], set[int]] = defaultdict(set)
        for each in chain.from_iterable(self.applied.values()):
            applied[each.path, each.write_id].add(each.generation)
        for node, place, event in acknowledged:
            proposal = self.proposals.get((event.path, event.known_by))
            if proposal is None:
                continue  # the replay refuses that
            if proposal.operation == self._responses.reading:
                self.reads[node, event.path, event.request].append((place, event.generation))
            else:
                shown = Acknowledged(place, event.outcome, event.generation, proposal, event.request)
                self.writes[node, event.path, proposal.write_id or ""].append(shown)
                self.outcomes[node, event.path, event.request].append((place, event.outcome))
                if event.outcome == "refused":
                    continue
                generations = {event.generation}
                if event.outcome == "unchanged":  # a delete that found nothing: the generation is that of other paths
                    generations.add(0)
                if event.outcome == "replayed":  # a retry is answered with what the write made when it was applied
                    generations = applied[event.path, proposal.write_id]
                for generation in generations:
                    self.made[node, event.path, generation].append(shown)

    @cached_property
    def accepted(self) -> dict[tuple[str, str | None], str]:
        """The name of one node that has stored each write, by (path, write id).

        Few runs need this, so the traces are read again on first use.
        """
        events = _events(self._run, self._responses, self._responses.acceptances)
        return {(event.path, event.write_id): node for node, _, event in events if event.outcome in ("", "applied")}

    def returned(self, write: ObjectOperation) -> Sequence[Acknowledged]:
        """Return the acknowledgements of a write in the trace of the node that answered it.

        They are found by write id if the traces have the client's id, and otherwise by the generation in the response.
        """
        if write.is_id_traced:
            found = self.writes.get((write.node, write.path, write.sent_id), ())
        else:
            found = self.made.get((write.node, write.path, write.generation or 0), ())
        return [each for each in found if each.request == write.request]


def unserved(operation: ObjectOperation, text: str) -> Anomaly:
    """Return a "served" anomaly for an operation that the traces contradict, with `text` as the explanation."""
    return operation.anomaly("served", text)


@cache
def _view(known_by: str, write_replicas: str) -> type[TracedEvent]:
    """Return a subclass of `TracedEvent` that reads these two fields from trace fields of the given names."""
    fields = [
        ("known_by", ProposalId, msgspec.field(default=None, name=known_by)),
        ("write_replicas", int, msgspec.field(default=0, name=write_replicas)),
    ]
    return cast(type[TracedEvent], msgspec.defstruct("Event", fields, bases=(TracedEvent,), gc=False))


def _events(run: Path, responses: ResponseEvents, kinds: Sequence[str]) -> Iterator[tuple[str, int, TracedEvent]]:
    """Yield (node, trace position, event) for each event of these kinds, in each node's order."""
    view, numbers = _view(responses.known_by, responses.write_replicas), count()
    for file in trace_files(run / "traces"):
        for event in select_events(file.path, kinds, view):
            yield file.node, next(numbers), event
