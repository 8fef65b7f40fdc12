"""Hand-written traces of nodes that lose a disk or a row, and recover: the events of spec/register/Healing.tla.

They are built like those in stories.py. The cluster has a fourth node, which is no replica, but must learn of a lost
disk like any other.
"""

from collections.abc import Sequence
from typing import Any, Final

from integration.traces.forgeries import CLUSTER, STRANGER
from integration.traces.recombination import Entry
from integration.traces.stories import NODES, A, B, Node, Story, group

LOST: Final = "n3"
OTHERS: Final = ("n1", "n2")
GATHERING: Final = "g1"
LATE_ROUND: Final = 9
"""Above the rounds of a story's writes."""


class HealingStory(Story):
    """A story in which nodes also heal. Unless another node is named, it is LOST that does."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.nodes[STRANGER] = Node()

    def lose(self, node: str = LOST) -> Entry:
        self.nodes[node] = Node()
        return self.add(node, "Lose")

    def meet(self, lose: Entry, by: Sequence[str] = CLUSTER) -> list[Entry]:
        return [self.add(node, "FenceDisk", lose, of=lose.node) for node in by if node != lose.node]

    def gather(self, meets: Sequence[Entry], **instead: Any) -> Entry:
        return self.add(LOST, "Gather", *meets, **{"read": GATHERING, "counted": _nodes(meets), **instead})

    def replace_disk(self) -> Entry:
        """Lose the disk, let all others learn of it, and ask them what they have; return the Gather."""
        return self.gather(self.meet(self.lose()))

    def tell(self, gather: Entry, by: Sequence[str] = OTHERS) -> list[Entry]:
        return [self.add(node, "Notify", gather, read=GATHERING) for node in by]

    def back(self, tells: Sequence[Entry], **instead: Any) -> Entry:
        self.nodes[LOST].promised = max(self.nodes[tell.node].promised or [] for tell in tells) or None
        return self.add(LOST, "Back", *tells, **{"read": GATHERING, "counted": _nodes(tells), **instead})

    def prepare(self, node: str = LOST, by: Sequence[str] = OTHERS, round: int = LATE_ROUND) -> list[Entry]:
        """Prepare a ballot, and return the promises."""
        return self.promise(self.add(node, "Prepare", ballot=[round, node], **group()), by)

    def rejoin(self, promises: Sequence[Entry], **instead: Any) -> Entry:
        """Take over the newest head: at its own ballot if all who promised have it, and otherwise at the new one."""
        ballot = promises[0].fields["ballot"]
        is_chosen = all(promise.fields["was_accepted"] == self._chosen for promise in promises)
        accepted = self._chosen if is_chosen else ballot
        self.nodes[ballot[1]] = Node()
        self._accepted(ballot[1], accepted, ballot, self._head)
        fields = {"ballot": ballot, "counted": _nodes(promises), "accepted": accepted, **self._newest()}
        return self.add(ballot[1], "Rejoin", *promises, **{**fields, **instead})

    def report(self, node: str, read: str = "r0") -> Entry:
        return self.add(node, "Report", read=read, **self._was(node))

    def adopt(self, node: str, report: Entry) -> Entry:
        fields = {"read": report.fields["read"], "ballot": report.fields["was_accepted"], **self._was(node)}
        self._accepted(node, fields["ballot"], fields["ballot"], self._head)
        return self.add(node, "Adopt", report, **fields, **self._newest())

    def floor(self, node: str, ballot: Any, generation: int) -> Entry:
        self.nodes[node].promised = ballot
        return self.add(node, "Floor", ballot=ballot, generation=generation)

    def _newest(self) -> dict[str, Any]:
        return {**self._head, "write_id": f"w{self._chosen[0]}"}


def _nodes(entries: Sequence[Entry]) -> list[str]:
    return [entry.node for entry in entries]


def healing_stories() -> list[Story]:
    """The honest ones. Each ends with events that record what the healing has left."""
    return [script(HealingStory(script.__name__.replace("_", " "))) for script in _HONEST]


def a_new_disk_is_empty(story: HealingStory) -> Story:
    story.confirm(LOST, story.archive(story.write(A))[1])
    story.lose()
    story.restart()
    return story


def a_head_is_taken_over_and_proposed_anew(story: HealingStory) -> Story:
    story.write(A)
    story.write(B, on=("n1", LOST))
    story.replace_disk()
    story.rejoin(story.prepare())
    story.adopt("n2", story.report(LOST))
    return story


def a_row_is_recovered_without_its_archive_record(story: HealingStory) -> Story:
    story.confirm(LOST, story.archive(story.write(A))[1])
    story.rejoin(story.prepare())
    story.restart()
    return story


def only_a_promise_is_taken_over(story: HealingStory) -> Story:
    story.prepare("n1")
    story.back(story.tell(story.replace_disk()))
    story.report(LOST)
    return story


def write_ids_are_forgotten_with_the_tombstone(story: HealingStory) -> Story:
    story.write(A)
    story.write(None)
    for node in NODES:
        story.collect(node, is_tiered=False)
    story.restart()
    story.read_of_nothing()
    return story


_HONEST: Final = (
    a_new_disk_is_empty,
    a_head_is_taken_over_and_proposed_anew,
    a_row_is_recovered_without_its_archive_record,
    only_a_promise_is_taken_over,
    write_ids_are_forgotten_with_the_tombstone,
)
