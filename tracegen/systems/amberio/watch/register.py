"""The actions of Register.tla for one path, as RegisterTrace.tla replays them."""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

from checker.trace.pack import Record
from tracegen.systems.amberio.watch.heads import EVENT_FIELDS, NO_HEAD, Head, apply, makes, names, outcome_of, vacant

# -- ballots: (round, node); None is below all others

NO_BALLOT: Final[tuple[Any, ...]] = ()
"""None as a tuple, which sorts below every ballot."""


def _is_claiming(ballot: Any) -> bool:
    return bool(ballot) and ballot[0] == 0


# -- the register

Reply = tuple[Any, Any, Head]
Reported = tuple[Any, Any, int, int]
"""The accepted ballot; or, if there is none, the promised ballot and the last generation. Then the replica's
epoch."""
NO_REPLY: Final[Reply] = (NO_BALLOT, NO_BALLOT, NO_HEAD)
Action = Callable[[Record], str]


class Register:
    """The variables of Register.tla for one path, and its actions, which return the rule that is broken, or ""."""

    def __init__(self, replicas: tuple[str, ...], preferred: str, write_quorum: int, nodes: Sequence[str] = ()) -> None:
        self.nodes = frozenset(nodes)
        self.regroup(replicas, preferred, write_quorum)
        self.state: dict[str, Reply] = {}
        """node -> (promised, accepted, head)"""
        self.used: dict[str, Any] = {}
        self.proposed: dict[Any, tuple[Head, Any]] = {}
        self.pending: dict[Any, str] = {}
        self.reply: dict[str, dict[str, Reply]] = {}
        self.reads: dict[str, dict[str, tuple[Reported, ...]]] = {}
        self.lost: set[str] = set()
        """the nodes that are not in their first disk generation"""
        self.epoch: Counter[str] = Counter()
        """how often all others have discarded what a node had reported"""
        self.fenced_by: dict[str, set[str]] = {}
        """node that has lost its disk and not recovered -> the nodes that have fenced its old disk"""

    def regroup(self, replicas: Collection[str], preferred: str, write_quorum: int) -> None:
        """Set the replica set."""
        self.replicas = frozenset(replicas)
        self.preferred = preferred
        self.write_quorum = write_quorum
        self.read_quorum = max(len(self.replicas) - write_quorum + 1, min(2, len(self.replicas)))

    def actions(self) -> dict[str, Action]:
        return {
            "Prepare": self.prepare,
            "Promise": self.promise,
            "Claim": self.claim,
            "Propose": self.propose,
            "Accept": self.accept,
            "Adopt": self.adopt,
            "Collect": self.collect,
            "Floor": self.floor,
            "Refuse": self.refuse,
            "Acknowledge": self.acknowledge,
            "Report": self.report,
            "Read": self.read,
        }

    # -- the coordinator

    def prepare(self, event: Record) -> str:
        if wrong := self._other_group(event):
            return wrong
        ballot = event.ballot or NO_BALLOT
        if not ballot or ballot[1] != event.node:
            return "Owner(b) = c"
        if _is_claiming(ballot):
            return "~Claiming(b)"
        if not ballot > self.used.get(event.node, NO_BALLOT):
            return "b > used[c]"
        if ballot in self.proposed:
            return "b \\notin DOMAIN proposed"
        if event.node in self.fenced_by and not self.fenced_by_all(event.node):
            return "disk[c].behind => FencedByAll(c)"
        self.used[event.node] = ballot
        return ""

    def propose(self, event: Record) -> str:
        counted = event.counted
        if not counted:
            return "Propose_counted(e) # {}"
        replies = self.reply.get(event.node, {})
        states = [replies.get(replica, NO_REPLY) for replica in counted]
        found = max(states, key=_age)[2]
        if event.was_generation != found[0]:
            return f"Propose_was_generation(e) = Found(..).generation: {event.was_generation} is not {found[0]}"
        if wrong := _not_plain(event):
            return wrong
        outcome = outcome_of(event, found)
        head = apply(event, outcome, found)
        if wrong := _other_result(event, outcome, head):
            return wrong
        ballot, following = event.ballot or NO_BALLOT, event.next or NO_BALLOT
        if not ballot or ballot != self.used.get(event.node, NO_BALLOT):
            return "b # None /\\ b = used[c]"
        if ballot in self.proposed:
            return "b \\notin DOMAIN proposed"
        members = frozenset(counted)
        if not members <= self.replicas:
            return "counted \\subseteq group.replicas"
        if len(members) < self.read_quorum:
            return f"Cardinality(counted) >= ReadQuorum: {len(members)} of {self.read_quorum}"
        for state in states:
            if state[0] != ballot:
                return "\\A r \\in counted : reply[c][r].promised = b"
        if following and not (following[1] == event.node and following > ballot):
            return "next = None \\/ (Owner(next) = c /\\ next > b)"
        self.proposed[ballot] = (head, following)
        self.pending[ballot] = outcome
        self.used[event.node] = max(ballot, following)
        return ""

    def claim(self, event: Record) -> str:
        if wrong := self._other_group(event) or self._other_state(event) or _not_plain(event):
            return wrong
        outcome = outcome_of(event, NO_HEAD)
        head = apply(event, outcome, NO_HEAD)
        if wrong := _other_result(event, outcome, head):
            return wrong
        node, ballot, following = event.node, event.ballot or NO_BALLOT, event.next or NO_BALLOT
        if node != self.preferred:
            return "c = group.preferred"
        if not (_is_claiming(ballot) and ballot[1] == node):
            return "Claiming(b) /\\ Owner(b) = c"
        if node in self.lost:
            return "disk[c].generation = 1"
        if self.state.get(node, NO_REPLY)[0]:
            return "promised[c] = None"
        highest = max(ballot, self.used.get(node, NO_BALLOT))
        if following and not (following[1] == node and following > highest):
            return "next = None \\/ (Owner(next) = c /\\ next > Max(b, used[c]))"
        self.proposed.setdefault(ballot, (head, following))
        self.pending.setdefault(ballot, outcome)
        self.used[node] = max(highest, following)
        self.state[node] = state = (max(ballot, following), ballot, head)
        self.reply.setdefault(node, {})[node] = state
        return ""

    def acknowledge(self, event: Record) -> str:
        ballot = event.ballot or NO_BALLOT
        if ballot not in self.proposed:
            return "b \\in DOMAIN proposed"
        if ballot not in self.pending:
            return "Acknowledge_ballot(e) \\in DOMAIN pending"
        if event.outcome != self.pending[ballot]:
            return f"Acknowledge_outcome(e) = pending[..]: {event.outcome} is not {self.pending[ballot]}"
        if event.generation != self.proposed[ballot][0][0]:
            return "Acknowledge_generation(e) = proposed[..].head.generation"
        if ballot[1] != event.node:
            return "Owner(b) = c"
        members = frozenset(event.counted)
        if not members <= self.replicas:
            return "counted \\subseteq group.replicas"
        if len(members) < self.write_quorum:
            return f"Cardinality(counted) >= group.writeQuorum: {len(members)} of {self.write_quorum}"
        replies = self.reply.get(event.node, {})
        for replica in event.counted:
            if replies.get(replica, NO_REPLY)[1] != ballot:
                return "\\A r \\in counted : reply[c][r].accepted = b"
        del self.pending[ballot]
        return ""

    def read(self, event: Record) -> str:
        if wrong := self._other_group(event):
            return wrong
        accepted = event.accepted or NO_BALLOT
        if accepted and accepted not in self.proposed:
            return "Read_accepted(e) = None \\/ Read_accepted(e) \\in DOMAIN proposed"
        if event.generation != (self.proposed[accepted][0][0] if accepted else 0):
            return "Read_generation(e) = HeadAt(Read_accepted(e)).generation"
        reports = self.reads.get(event.read)
        if reports is None:
            return "q \\in DOMAIN reads"
        members = frozenset(event.counted)
        if not members <= reports.keys():
            return "counted \\subseteq DOMAIN reads[q]"
        if len(members) < max(self.write_quorum, self.read_quorum):
            return "Cardinality(counted) >= Max(group.writeQuorum, ReadQuorum)"
        for replica in event.counted:
            if all(own != accepted or epoch != self.epoch[replica] for own, _, _, epoch in reports[replica]):
                return "\\E report \\in reads[q][r] : report.accepted = b /\\ report.epoch = disk[r].epoch"
        return ""

    # -- the acceptor

    def promise(self, event: Record) -> str:
        if wrong := self._other_state(event):
            return wrong
        node, ballot = event.node, event.ballot or NO_BALLOT
        promised, accepted, head = self.state.get(node, NO_REPLY)
        if not self.may_vote(node):
            return "MayVote(r)"
        if not ballot or (ballot > self.used.get(ballot[1], NO_BALLOT) and ballot[1] not in self.lost):
            return "b <= used[Owner(b)] \\/ disk[Owner(b)].generation > 1"
        if not ballot > promised:
            return "b > promised[r]"
        self.state[node] = state = (ballot, accepted, head)
        self._replied(node, ballot, state)
        return ""

    def accept(self, event: Record) -> str:
        if wrong := self._other_state(event):
            return wrong
        node, ballot = event.node, event.ballot or NO_BALLOT
        if ballot not in self.proposed:
            return "Accept_ballot(e) \\in DOMAIN proposed"
        head, following = self.proposed[ballot]
        if (event.next or NO_BALLOT) != following:
            return "Accept_next(e) = proposed[..].next"
        if (event.generation, event.deleted, event.etag, event.versions) != head[:EVENT_FIELDS]:
            return f"Accept_generation, _etag, _deleted, _versions(e) = proposed[..].head: {head[:EVENT_FIELDS]}"
        if event.write_id != (head[-1][-1] if head[-1] else None):
            return "Accept_write_id(e) = LastWrite(proposed[..].head)"
        if not self.may_vote(node):
            return "MayVote(r)"
        if not ballot >= self.state.get(node, NO_REPLY)[0]:
            return "b >= promised[r]"
        self.state[node] = state = (max(ballot, following), ballot, head)
        self._replied(node, ballot, state)
        return ""

    def adopt(self, event: Record) -> str:
        if wrong := self.not_adoptable(event):
            return wrong
        node, ballot = event.node, event.ballot or NO_BALLOT
        if not self.state.get(node, NO_REPLY)[0] <= ballot:
            return "promised[r] <= b"
        self.state[node] = (ballot, ballot, self.proposed[ballot][0])
        return ""

    def not_adoptable(self, event: Record) -> str:
        """The rule that is broken by a head that is taken from another replica, apart from promises; or ""."""
        if wrong := self._other_state(event):
            return wrong
        node, ballot = event.node, event.ballot or NO_BALLOT
        if ballot not in self.proposed:
            return "Adopt_ballot(e) \\in DOMAIN proposed"
        head, _ = self.proposed[ballot]
        if (event.generation, event.deleted, event.etag, event.versions) != head[:EVENT_FIELDS]:
            return f"Adopt_generation, _etag, _deleted, _versions(e) = proposed[..].head: {head[:EVENT_FIELDS]}"
        if event.write_id != (head[-1][-1] if head[-1] else None):
            return "Adopt_write_id(e) = LastWrite(proposed[..].head)"
        return "" if self.may_vote(node) else "MayVote(r)"

    def collect(self, event: Record) -> str:
        if wrong := self._other_state(event):
            return wrong
        node = event.node
        promised, accepted, head = self.state.get(node, NO_REPLY)
        if not self.may_vote(node):
            return "MayVote(r)"
        if not accepted:
            return "b # None"
        if head[4]:
            return f"head[r].versions = <<>>: {head[3]}"
        if frozenset(event.counted) != self.replicas:
            return "counted = group.replicas"
        reports = self.reads.get(event.read, {})
        for replica in event.counted:
            if replica not in reports:
                return "counted \\subseteq DOMAIN reads[q]"
            if not any(own == accepted or (not own and at_least >= accepted) for own, at_least, *_ in reports[replica]):
                return "report.accepted = b \\/ (report.accepted = None /\\ report.promised >= b)"
        self.state[node] = (promised, NO_BALLOT, vacant(head[0]))
        return ""

    def floor(self, event: Record) -> str:
        node, ballot = event.node, event.ballot or NO_BALLOT
        promised, accepted, head = self.state.get(node, NO_REPLY)
        if not self.may_vote(node):
            return "MayVote(r)"
        if not ballot:
            return "b # None"
        if accepted:
            return "accepted[r] = None"
        if not ballot >= promised:
            return "b >= promised[r]"
        if event.generation < head[0]:
            return "generation >= head[r].generation"
        self.state[node] = (ballot, NO_BALLOT, vacant(event.generation))
        return ""

    def refuse(self, event: Record) -> str:
        if wrong := self._other_state(event):
            return wrong
        ballot, promised = event.ballot or NO_BALLOT, self.state.get(event.node, NO_REPLY)[0]
        if not self.may_vote(event.node):
            return "MayVote(r)"
        if not ballot <= promised:
            return "b <= promised[r]"
        if event.step == "accept" and not ballot < promised:
            return 'step = "accept" => b < promised[r]'
        return ""

    def report(self, event: Record) -> str:
        if wrong := self._other_state(event):
            return wrong
        node = event.node
        if not self.may_vote(node):
            return "MayVote(r)"
        self.record_report(node, event.read)
        return ""

    def record_report(self, node: str, read: str) -> None:
        """A replica reports its state to a read."""
        promised, accepted, head = self.state.get(node, NO_REPLY)
        reports = self.reads.setdefault(read, {})
        report = (accepted, NO_BALLOT, 0) if accepted else (NO_BALLOT, promised, head[0])
        reports[node] = (*reports.get(node, ()), (*report, self.epoch[node]))

    def restart(self, event: Record) -> str:
        promised, accepted, head = self.state.get(event.node, NO_REPLY)
        if (event.promised or NO_BALLOT) != promised:
            return f"Restart_promised(e) = promised[..]: {event.promised} is not {promised or None}"
        if (event.accepted or NO_BALLOT) != accepted:
            return f"Restart_accepted(e) = accepted[..]: {event.accepted} is not {accepted or None}"
        shown = _shown(accepted, head)
        if (event.generation, event.deleted, event.etag, event.versions) != shown[:EVENT_FIELDS]:
            return f"Restart_generation, _etag, _deleted, _versions(e) = Shown(..): {shown[:EVENT_FIELDS]}"
        return ""

    # -- nodes that have lost their disk

    def may_vote(self, node: str) -> bool:
        """Is it a replica with its full state?"""
        return node in self.replicas and node not in self.fenced_by

    def fenced_by_all(self, node: str) -> bool:
        """Have all other nodes dropped what this node reported in its earlier disk generation?"""
        return self.fenced_by[node] == self.nodes - {node}

    def _replied(self, node: str, ballot: Any, state: Reply) -> None:
        if ballot <= self.used.get(
            ballot[1], NO_BALLOT
        ):  # otherwise its coordinator has lost its disk since the request
            self.reply.setdefault(ballot[1], {})[node] = state

    def head_of(self, node: str) -> Head:
        """The head that a replica has accepted."""
        return self.state.get(node, NO_REPLY)[2]

    # -- the earlier state and the group, as an event states them

    def _other_state(self, event: Record) -> str:
        promised, accepted, head = self.state.get(event.node, NO_REPLY)
        if (event.was_promised or NO_BALLOT) != promised:
            return f"was_promised(e) = promised[..]: {event.was_promised} is not {promised or None}"
        if (event.was_accepted or NO_BALLOT) != accepted:
            return f"was_accepted(e) = accepted[..]: {event.was_accepted} is not {accepted or None}"
        if event.was_generation != _shown(accepted, head)[0]:
            return (
                f"was_generation(e) = Shown(..).generation: {event.was_generation} is not {_shown(accepted, head)[0]}"
            )
        return ""

    def _other_group(self, event: Record) -> str:
        if frozenset(event.replicas) != self.replicas:
            return "replicas(e) = group.replicas"
        if event.preferred != self.preferred:
            return "preferred(e) = group.preferred"
        if event.write_quorum != self.write_quorum:
            return "write_quorum(e) = group.writeQuorum"
        return ""


def _age(reply: Reply) -> Any:
    return reply[1], reply[2][0]


def _shown(accepted: Any, head: Head) -> Head:
    return head if accepted else NO_HEAD


def _not_plain(change: Record) -> str:
    """A request must contain only the fields that its operation and condition use, and every write must have an id."""
    condition = change.condition
    if change.operation == "read" and condition != "none":
        return "condition(e) = Canonical(..).condition"
    if change.condition_etag is not None and condition not in ("etag_is", "etag_is_not"):
        return "condition_etag(e) = Canonical(..).wantedEtag"
    if change.condition_generation and condition != "generation_is":
        return "condition_generation(e) = Canonical(..).wantedGeneration"
    if change.versioned and not makes(change):
        return "versioned(e) = Canonical(..).versioned"
    if change.version and not names(change):
        return "version(e) = Canonical(..).version"
    if change.id_base and not change.versioned:
        return "id_base(e) = Canonical(..).idBase"
    if change.imports and not makes(change):
        return "imports(e) = Canonical(..).imports"
    if (change.write_id is None) != (change.operation == "read"):
        return '(write_id(e) = NoWrite) = (operation(e) = "read")'
    return ""


def _other_result(event: Record, outcome: str, head: Head) -> str:
    if event.outcome != outcome:
        return f"outcome(e) = Outcome(..): {event.outcome} is not {outcome}"
    if (event.generation, event.deleted, event.etag, event.versions) != head[:EVENT_FIELDS]:
        return f"generation, etag, deleted, versions(e) = Apply(..): {head[:EVENT_FIELDS]}"
    return ""
