"""Constructed traces of nodes that lose a disk or a row, and recover: the events of spec/register/Healing.tla.

They are built like those in tiering_traces.py. The cluster has a fourth node, which is no replica, but must learn of a
lost disk like any other.
"""

from collections.abc import Sequence
from typing import Any, Final

from integration.traces.forgeries import CLUSTER, NON_REPLICA
from integration.traces.recombination import TraceEntry
from integration.traces.tiering_traces import NODES, A, B, Node, TraceBuilder, group

LOST: Final = "n3"
OTHERS: Final = ("n1", "n2")
GATHERING: Final = "g1"
LATE_ROUND: Final = 9
"""A ballot round that is higher than the round of any write in these traces."""


class HealingBuilder(TraceBuilder):
    """A trace builder that can also add the events of losing a disk and healing, by default at the node `LOST`.

    Methods return the events that they add. Their keyword arguments `instead` override the correct field values.
    """

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.nodes[NON_REPLICA] = Node()

    def lose(self, node: str = LOST) -> TraceEntry:
        self.nodes[node] = Node()
        return self.add(node, "Lose")

    def fence_disk(self, lose: TraceEntry, by: Sequence[str] = CLUSTER) -> list[TraceEntry]:
        return [self.add(node, "FenceDisk", lose, of=lose.node) for node in by if node != lose.node]

    def gather(self, fences: Sequence[TraceEntry], **instead: Any) -> TraceEntry:
        return self.add(LOST, "Gather", *fences, **{"read": GATHERING, "counted": _nodes(fences), **instead})

    def replace_disk(self) -> TraceEntry:
        """Add the events in which `LOST` loses its disk, informs all other nodes and asks for their state.

        Returns:
            The final `Gather` event.
        """
        return self.gather(self.fence_disk(self.lose()))

    def notify(self, gather: TraceEntry, by: Sequence[str] = OTHERS) -> list[TraceEntry]:
        return [self.add(node, "Notify", gather, read=GATHERING) for node in by]

    def back(self, notifications: Sequence[TraceEntry], **instead: Any) -> TraceEntry:
        self.nodes[LOST].promised = max(self.nodes[notify.node].promised or [] for notify in notifications) or None
        return self.add(
            LOST, "Back", *notifications, **{"read": GATHERING, "counted": _nodes(notifications), **instead}
        )

    def prepare(self, node: str = LOST, by: Sequence[str] = OTHERS, round: int = LATE_ROUND) -> list[TraceEntry]:
        """Add a `Prepare` event at `node` and a `Promise` at each node in `by`, and return the promises."""
        return self.promise(self.add(node, "Prepare", ballot=[round, node], **group()), by)

    def rejoin(self, promises: Sequence[TraceEntry], **instead: Any) -> TraceEntry:
        """Add and return a `Rejoin` event, in which the node that got the promises takes over the newest head.

        The head keeps its ballot if every promising node has accepted it. Otherwise it gets the promised ballot.
        """
        ballot = promises[0].fields["ballot"]
        is_chosen = all(promise.fields["was_accepted"] == self._chosen for promise in promises)
        accepted = self._chosen if is_chosen else ballot
        self.nodes[ballot[1]] = Node()
        self._accepted(ballot[1], accepted, ballot, self._head)
        fields = {"ballot": ballot, "counted": _nodes(promises), "accepted": accepted, **self._newest()}
        return self.add(ballot[1], "Rejoin", *promises, **{**fields, **instead})

    def report(self, node: str, read: str = "r0") -> TraceEntry:
        return self.add(node, "Report", read=read, **self._was(node))

    def adopt(self, node: str, report: TraceEntry) -> TraceEntry:
        fields = {"read": report.fields["read"], "ballot": report.fields["was_accepted"], **self._was(node)}
        self._accepted(node, fields["ballot"], fields["ballot"], self._head)
        return self.add(node, "Adopt", report, **fields, **self._newest())

    def floor(self, node: str, ballot: Any, generation: int) -> TraceEntry:
        self.nodes[node].promised = ballot
        return self.add(node, "Floor", ballot=ballot, generation=generation)

    def collect_below_a_promise(self) -> TraceEntry:
        """Add events in which n1 collects a tombstone after `LOST`, whose promise is higher; return that `Prepare`."""
        self.write(A)
        self.write(None)
        (promise,) = self.prepare(by=[LOST])
        self.collect(LOST, is_tiered=False)
        self.collect("n1", is_tiered=False)
        return promise.causes[0]

    def collect_with_early_reports(self, early: Sequence[str]) -> None:
        """Add events in which n1 collects a tombstone, although the nodes `early` reported before it was proposed."""
        self._round = 1
        self._accepts = self.prepare("n1", by=NODES, round=self._round)
        reports = [self.report(node) for node in early]
        self.read_of_nothing()
        reports += [self.report(node) for node in NODES if node not in early]
        found = self._was("n1") | self._record("n1")
        self.add("n1", "Collect", *reports, read="r0", counted=_nodes(reports), is_tiered=False, **found)

    def _newest(self) -> dict[str, Any]:
        return {**self._head, "write_id": f"w{self._chosen[0]}"}


def _nodes(entries: Sequence[TraceEntry]) -> list[str]:
    return [entry.node for entry in entries]


def healing_traces() -> list[TraceBuilder]:
    """Return the valid constructed traces of healing. Each ends with events that show the resulting state."""
    return [script(HealingBuilder(script.__name__.replace("_", " "))) for script in _VALID]


def a_new_disk_is_empty(trace: HealingBuilder) -> TraceBuilder:
    trace.confirm(LOST, trace.ship_and_confirm(trace.write(A))[1])
    trace.lose()
    trace.restart()
    return trace


def a_head_is_taken_over_and_proposed_again(trace: HealingBuilder) -> TraceBuilder:
    trace.write(A)
    trace.write(B, on=("n1", LOST))
    trace.replace_disk()
    trace.rejoin(trace.prepare())
    trace.adopt("n2", trace.report(LOST))
    return trace


def a_row_is_recovered_without_its_origin_record(trace: HealingBuilder) -> TraceBuilder:
    trace.confirm(LOST, trace.ship_and_confirm(trace.write(A))[1])
    trace.rejoin(trace.prepare())
    trace.restart()
    return trace


def only_a_promise_is_taken_over(trace: HealingBuilder) -> TraceBuilder:
    trace.prepare("n1")
    trace.back(trace.notify(trace.replace_disk()))
    trace.report(LOST)
    return trace


def write_ids_are_forgotten_with_the_tombstone(trace: HealingBuilder) -> TraceBuilder:
    trace.write(A)
    trace.write(None)
    for node in NODES:
        trace.collect(node, is_tiered=False)
    trace.restart()
    trace.read_of_nothing()
    return trace


def a_floor_rises_to_the_reported_promises(trace: HealingBuilder) -> TraceBuilder:
    trace.floor("n1", trace.collect_below_a_promise().fields["ballot"], 2)
    trace.report("n1")
    return trace


def a_prepare_arrives_after_its_sender_has_lost_its_disk(trace: HealingBuilder) -> TraceBuilder:
    trace.read_of_nothing()
    prepare = trace.add(LOST, "Prepare", ballot=[LATE_ROUND, LOST], **group())
    trace.lose()
    trace.promise(prepare, ["n1"])
    trace.report("n1")
    return trace


_VALID: Final = (
    a_new_disk_is_empty,
    a_head_is_taken_over_and_proposed_again,
    a_row_is_recovered_without_its_origin_record,
    only_a_promise_is_taken_over,
    write_ids_are_forgotten_with_the_tombstone,
    a_floor_rises_to_the_reported_promises,
    a_prepare_arrives_after_its_sender_has_lost_its_disk,
)
