"""The rules of spec/tla/Healing.tla for nodes that have lost their disk, as part of a path's replay (register.py).

As there, the text of a rule is the spec's conjunct.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, Final, Protocol

from tracegen.systems.amberio.watch import events
from tracegen.systems.amberio.watch.heads import EVENT_FIELDS, NO_HEAD, Head, vacant

Action = Callable[[Any], str]
_NONE: Final[tuple[Any, ...]] = ()


class Register(Protocol):
    """The parts of the register that these actions read and change."""

    replicas: frozenset[str]
    write_quorum: int
    read_quorum: int
    state: dict[str, tuple[Any, Any, Head]]
    used: dict[str, Any]
    reply: dict[str, dict[str, tuple[Any, Any, Head]]]
    reads: dict[str, dict[str, tuple[tuple[Any, Any, int, int], ...]]]
    proposed: dict[Any, tuple[Head, Any]]
    lost: set[str]
    epoch: Counter[str]
    met: dict[str, set[str]]

    def may_vote(self, node: str) -> bool: ...
    def fenced_by_all(self, node: str) -> bool: ...
    def tell(self, node: str, read: str) -> None: ...


class Forgetting(Protocol):
    def forget_all(self, node: str) -> None: ...
    def lose_record(self, node: str) -> None: ...


class Lost:
    """The actions of a node on a lost disk. Each returns the rule that is broken, or ""."""

    def __init__(self, register: Register, tiering: Forgetting) -> None:
        self._register = register
        self._tiering = tiering
        self.has_epochs = False
        """If so, nodes that are out count as met (epochs.py)."""

    def actions(self) -> dict[type, Action]:
        return {
            events.Lose: self.lose,
            events.FenceDisk: self.meet,
            events.Gather: self.gather,
            events.Notify: self.tell,
            events.Rejoin: self.rejoin,
            events.Back: self.back,
        }

    def lose(self, event: events.Lose) -> str:
        register, node = self._register, event.node
        for known in (register.state, register.used, register.reply):
            known.pop(node, None)
        register.lost.add(node)
        if node in register.replicas:
            register.met[node] = set()
        self._tiering.forget_all(node)
        return ""

    def meet(self, event: events.FenceDisk) -> str:
        register = self._register
        if event.of not in register.met:
            return ""
        if event.of == event.node:
            return "c # n"
        register.met[event.of].add(event.node)
        register.reply.get(event.node, {}).pop(event.of, None)
        return ""

    def gather(self, event: events.Gather) -> str:
        register = self._register
        if event.node not in register.met:
            return ""
        if not register.fenced_by_all(event.node):
            return "disk[n].behind /\\ FencedByAll(n)"
        if set(event.counted) != register.met[event.node] and not self.has_epochs:
            return "Gather_counted(e) = disk[Gather_node(e)].met"
        if event.read in register.reads:
            return "q \\notin DOMAIN reads"
        register.reads[event.read] = {}
        register.epoch[event.node] += 1
        return ""

    def tell(self, event: events.Notify) -> str:
        if self._register.may_vote(event.node) and event.read in self._register.reads:
            self._register.tell(event.node, event.read)
        return ""

    def rejoin(self, event: events.Rejoin) -> str:
        register, node, ballot = self._register, event.node, event.ballot or _NONE
        if node not in register.replicas:
            return "r \\in group.replicas"
        if node in register.met and not register.fenced_by_all(node):
            return "disk[r].behind => FencedByAll(r)"
        if ballot != register.used.get(node, _NONE):
            return "b = used[r]"
        if not ballot > register.state.get(node, (_NONE, _NONE, NO_HEAD))[0]:
            return "b > promised[r]"
        if ballot in register.proposed:
            return "b \\notin DOMAIN proposed"
        counted = frozenset(event.counted)
        if not counted <= register.replicas - {node}:
            return "counted \\subseteq group.replicas \\ {r}"
        if len(counted) < self._enough:
            return "Cardinality(counted) >= EnoughOthers"
        replies = [register.reply.get(node, {}).get(other, (_NONE, _NONE, NO_HEAD)) for other in event.counted]
        if any(promised != ballot for promised, _, _ in replies):
            return "\\A s \\in counted : reply[r][s].promised = b"
        _, found, head = max(replies, key=lambda reply: (reply[1], reply[2][0]))
        holders = sum(accepted == found for _, accepted, _ in replies)
        accepted = found if not found or holders >= register.write_quorum else ballot
        if (event.accepted or _NONE) != accepted:
            return f"Rejoin_accepted(e) = TakenOverAt(..): {event.accepted} is not {accepted or None}"
        shown = head if accepted else vacant(head[0])
        fields = (head[0], *(head if accepted else NO_HEAD)[1:EVENT_FIELDS])
        if (event.generation, event.deleted, event.etag, event.versions) != fields:
            return f"Rejoin_generation, _etag, _deleted, _versions(e) = head'[..]: {fields}"
        if event.write_id != (head[-1][-1] if accepted and head[-1] else None):
            return "Rejoin_write_id(e) = LastWrite(..)"
        register.state[node] = (ballot, accepted, shown)
        if accepted == ballot:
            register.proposed[ballot] = (head, _NONE)
        register.met.pop(node, None)
        self._tiering.lose_record(node)
        return ""

    def back(self, event: events.Back) -> str:
        register, node = self._register, event.node
        if node not in register.met:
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
            register.state[node] = (promised, _NONE, vacant(max(generation for _, _, generation, _ in reports)))
        del register.met[node]
        return ""

    @property
    def _enough(self) -> int:
        return enough_others(len(self._register.replicas), self._register.write_quorum)


def enough_others(replicas: int, quorum: int) -> int:
    """EnoughOthers of the spec, for this many replicas and this write quorum."""
    return max(replicas - quorum + 1, min(quorum, replicas - 1))
