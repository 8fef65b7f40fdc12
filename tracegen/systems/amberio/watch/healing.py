"""The actions of Healing.tla for nodes that have lost their disk."""

from checker.trace.pack import Record
from tracegen.systems.amberio.watch.heads import EVENT_FIELDS, NO_HEAD, vacant
from tracegen.systems.amberio.watch.register import NO_BALLOT, NO_REPLY, Action, Register
from tracegen.systems.amberio.watch.tiering import Tiering


class Healing:
    """The actions of a node on a lost disk. Each returns the rule that is broken, or ""."""

    def __init__(self, register: Register, tiering: Tiering, *, has_epochs: bool) -> None:
        self._register = register
        self._tiering = tiering
        self.has_epochs = has_epochs
        """If so, nodes that are out count as having fenced the disk (membership.py)."""

    def actions(self) -> dict[str, Action]:
        return {
            "Lose": self.lose,
            "FenceDisk": self.fence_disk,
            "Gather": self.gather,
            "Notify": self.notify,
            "Rejoin": self.rejoin,
            "Back": self.back,
        }

    def lose(self, event: Record) -> str:
        register, node = self._register, event.node
        for known in (register.state, register.used, register.reply):
            known.pop(node, None)
        register.lost.add(node)
        if node in register.replicas:
            register.fenced_by[node] = set()
        self._tiering.forget_all(node)
        return ""

    def fence_disk(self, event: Record) -> str:
        register = self._register
        if event.of not in register.fenced_by:
            return ""
        if event.of == event.node:
            return "c # n"
        register.fenced_by[event.of].add(event.node)
        register.reply.get(event.node, {}).pop(event.of, None)
        return ""

    def gather(self, event: Record) -> str:
        register = self._register
        if event.node not in register.fenced_by:
            return ""
        if not register.fenced_by_all(event.node):
            return "disk[n].behind /\\ FencedByAll(n)"
        if set(event.counted) != register.fenced_by[event.node] and not self.has_epochs:
            return "Gather_counted(e) = disk[Gather_node(e)].fencedBy"
        if event.read in register.reads:
            return "q \\notin DOMAIN reads"
        register.reads[event.read] = {}
        register.epoch[event.node] += 1
        return ""

    def notify(self, event: Record) -> str:
        if self._register.may_vote(event.node) and event.read in self._register.reads:
            self._register.record_report(event.node, event.read)
        return ""

    def rejoin(self, event: Record) -> str:
        register, node, ballot = self._register, event.node, event.ballot or NO_BALLOT
        if node not in register.replicas:
            return "r \\in group.replicas"
        if node in register.fenced_by and not register.fenced_by_all(node):
            return "disk[r].behind => FencedByAll(r)"
        if ballot != register.used.get(node, NO_BALLOT):
            return "b = used[r]"
        if not ballot > register.state.get(node, NO_REPLY)[0]:
            return "b > promised[r]"
        if ballot in register.proposed:
            return "b \\notin DOMAIN proposed"
        counted = frozenset(event.counted)
        if not counted <= register.replicas - {node}:
            return "counted \\subseteq group.replicas \\ {r}"
        if len(counted) < self._enough:
            return "Cardinality(counted) >= EnoughOthers"
        replies = [register.reply.get(node, {}).get(other, NO_REPLY) for other in event.counted]
        if any(promised != ballot for promised, _, _ in replies):
            return "\\A s \\in counted : reply[r][s].promised = b"
        _, found, head = max(replies, key=lambda reply: (reply[1], reply[2][0]))
        holders = sum(accepted == found for _, accepted, _ in replies)
        accepted = found if not found or holders >= register.write_quorum else ballot
        if (event.accepted or NO_BALLOT) != accepted:
            return f"Rejoin_accepted(e) = TakenOverAt(..): {event.accepted} is not {accepted or None}"
        shown = head if accepted else vacant(head[0])
        fields = (head[0], *(head if accepted else NO_HEAD)[1:EVENT_FIELDS])
        if (event.generation, event.deleted, event.etag, event.versions) != fields:
            return f"Rejoin_generation, _etag, _deleted, _versions(e) = head'[..]: {fields}"
        if event.write_id != (head[-1][-1] if accepted and head[-1] else None):
            return "Rejoin_write_id(e) = LastWrite(..)"
        register.state[node] = (ballot, accepted, shown)
        if accepted == ballot:
            register.proposed[ballot] = (head, NO_BALLOT)
        register.fenced_by.pop(node, None)
        self._tiering.lose_record(node)
        return ""

    def back(self, event: Record) -> str:
        register, node = self._register, event.node
        if node not in register.fenced_by:
            return ""
        if not register.fenced_by_all(node):
            return "disk[n].behind /\\ FencedByAll(n)"
        if node in register.replicas:
            if event.read not in register.reads:
                return "q \\in DOMAIN reads"
            reads = register.reads[event.read]
            others = (frozenset(event.counted) & register.replicas) - {node}
            if not others <= reads.keys():
                return "others \\subseteq DOMAIN reads[q]"
            if len(others) < self._enough:
                return "Cardinality(others) >= EnoughOthers"
            reports = [report for other in others for report in reads[other]]
            if any(accepted for accepted, *_ in reports):
                return "\\A report \\in reports : report.accepted = None"
            promised = max(promised for _, promised, *_ in reports)
            register.state[node] = (promised, NO_BALLOT, vacant(max(generation for _, _, generation, _ in reports)))
        del register.fenced_by[node]
        return ""

    @property
    def _enough(self) -> int:
        return enough_others(len(self._register.replicas), self._register.write_quorum)


def enough_others(replicas: int, quorum: int) -> int:
    """EnoughOthers of the spec, for this many replicas and this write quorum."""
    return max(replicas - quorum + 1, min(quorum, replicas - 1))
