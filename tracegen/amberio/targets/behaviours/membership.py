"""Drives impl/protocol/membership.py and joint quorums through spec/membership/models/MembershipWalk.tla."""

from collections import defaultdict
from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Head
from impl.protocol.acceptor import on_accept, on_adopt, on_prepare
from impl.protocol.membership import advanced, agreed_on, finished, founded, on_copy, on_drop, wanting
from impl.protocol.messages import Accept, Prepare, State
from impl.protocol.operations import Put
from impl.protocol.placement import Site
from impl.protocol.proposer import propose, read_tally
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Action, Adapter, require_equal

PATH: Final = "walked"
NODES: Final = ("1", "2", "3", "4")


class MembershipAdapter(Adapter):
    """The adapter that replays MembershipWalk.tla, in which a slot moves to other nodes while it is written.

    The cluster has one slot. Each proposal is a put, so a head's generation equals the length of the spec's head.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._epochs = [founded([Site(node, node) for node in NODES], (NODES[:3],), 2)]
        self._rows = dict.fromkeys(NODES, UNPROMISED)
        self._promises = defaultdict[int, dict[str, State]](dict)
        self._proposed: dict[int, Head | None] = {}

    def take_action(self, action: Action) -> None:
        rows, now = self._rows, self._epochs[-1]
        match action:
            case "Promise", node, number, epoch:
                self._promise(node, number, epoch)
            case "Accept", node, number:
                request = Accept(PATH, _ballot(number), self._proposed[number], NO_BALLOT)
                rows[node] = on_accept(rows[node], request).register
            case "Adopt", node, other:
                rows[node] = on_adopt(rows[node], PATH, "read", self._report(other)).register
            case "Read", nodes:
                tally = read_tally(now.groups[0])
                for node in sorted(nodes):
                    tally.add(node, self._report(node))
                require_equal("whether the read is decided", tally.decided is not None, True)
            case "Copy" | "CopyInVain", nodes:
                self._copy(nodes)
            case "Drop", node:
                rows[node] = on_drop(rows[node], PATH).register
            case "Begin", leaving:
                members = [replace(each, state="leaving" if each.node == leaving else "active") for each in now.members]
                self._epochs.append(advanced(wanting(now, members, 3, 2)))
            case ("Finish",):
                self._epochs.append(finished(now))
            case ("Abandon",):
                self._epochs.append(wanting(now, [replace(each, state="active") for each in now.members], 3, 2))

    def state(self) -> dict[str, object]:
        group = self._epochs[-1].groups[0]
        return {
            "rows": {(at, row.promised.round, row.accepted.round, row.generation) for at, row in self._rows.items()},
            "proposed": set(self._proposed),
            "sides": (set(group.source.nodes), set(group.target.nodes)),
        }

    def _report(self, node: str) -> State:
        row = self._rows[node]
        return State(row.promised, row.accepted, row.head)

    def _promise(self, node: str, number: int, epoch: int) -> None:
        self._rows[node] = on_prepare(self._rows[node], Prepare(PATH, _ballot(number))).register
        promises = self._promises[number]
        promises[node] = self._report(node)
        if self._epochs[epoch - 1].groups[0].is_quorum(promises, lambda side: side.read_quorum):
            put = Put(f"w{number}", etag=f"e{number}", body=b"")
            self._proposed[number] = propose(put, _ballot(number), _ballot(number + 1), promises).result.head

    def _copy(self, nodes: Collection[str]) -> None:
        now, reports = self._epochs[-1], {node: self._report(node) for node in sorted(nodes)}
        if agreed := agreed_on(now.move, "read", now.groups[0].source, reports, min(nodes)):
            for receiver in now.receiving:
                self._rows[receiver] = on_copy(self._rows[receiver], UNPROMISED, PATH, agreed).register


def _ballot(number: int) -> Ballot:
    return Ballot(number, NODES[0])
