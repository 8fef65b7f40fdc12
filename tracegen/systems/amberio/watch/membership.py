"""The rules of spec/membership/MembershipTrace.tla for one path, if the membership has changed.

Each node counts quorums by the epoch that it is in. These rules check that. Then the register gets a replica set for
just this event, so that its own rules check all the rest.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Any

from msgspec.structs import replace

from checker.trace.pack import Record, kind_of
from tracegen.systems.amberio.watch.healing import enough_others
from tracegen.systems.amberio.watch.register import Action, Register
from tracegen.systems.amberio.watch.tiering import Tiering


def _write_size(replicas: int, quorum: int) -> int:
    return quorum


def _read_size(replicas: int, quorum: int) -> int:
    return max(replicas - quorum + 1, min(2, replicas))


def _sides(view: Record) -> tuple[tuple[tuple[str, ...], int], ...]:
    return (view.source, view.source_quorum), (view.target, view.target_quorum)


def _of_source(view: Record) -> Record:
    return replace(view, target=view.source, target_quorum=view.source_quorum)


def _holders(view: Record) -> set[str]:
    return {*view.source, *view.target}


def _receivers(view: Record) -> set[str]:
    """The new replicas; all of the target if the number of replicas changes."""
    return set(view.target).difference(view.source if len(view.source) == len(view.target) else ())


def _is_quorum(view: Record, counted: Collection[str], *sizes: Callable[[int, int], int]) -> bool:
    return set(counted) <= _holders(view) and all(
        len(set(side).intersection(counted)) >= size(len(side), quorum)
        for side, quorum in _sides(view)
        for size in sizes
    )


class Membership:
    """Each node's view of the replicas of one path. `behaviour` has all its events, an Enter among them."""

    def __init__(
        self,
        register: Register,
        tiering: Tiering,
        behaviour: Sequence[Record],
        causes_of: Callable[[Record], list[Record]],
    ) -> None:
        self._register = register
        self._tiering = tiering
        entered = [event for event in behaviour if kind_of(event) == "Enter"]
        earliest = min(entered, key=lambda event: event.epoch)
        self._first = replace(earliest, epoch=0, serving=earliest.founders)
        self._stable = {frozenset(event.source) for event in entered if not event.move}
        self._received = [event for event in behaviour if kind_of(event) == "Receive"]
        self._forgotten = max((each.was_promised or () for each in behaviour if kind_of(each) == "Collect"), default=())
        self._view = dict.fromkeys(register.nodes, self._first)
        self._began = dict(self._view)
        self._gathered = dict(self._view)
        self._moves = {event.move: event for event in entered}
        self._causes_of = causes_of
        self._copied: dict[str, int] = {}
        self._out: set[str] = set()
        self._required: set[tuple[int, Any]] = set()

    def actions(self) -> dict[str, Action]:
        return {
            "Enter": self._enter,
            "Copy": self._copy,
            "Receive": self._receive,
            "Drop": self._drop,
        }

    def broken(self, event: Record, kind: str) -> str:
        """The rule that the event breaks, or "" once the register is ready for it."""
        register, node = self._register, event.node
        view = self._view[node]
        if node in register.fenced_by and register.fenced_by[node] | {node} >= set(view.serving):
            register.fenced_by[node] = set(register.nodes - {node})
        register.regroup(register.nodes, view.first, 1)
        if kind in ("Prepare", "Read"):
            register.regroup(view.source, view.first, view.source_quorum)
        elif kind == "Claim":
            register.regroup(event.replicas, self._first.first, event.write_quorum)
        elif kind in ("Propose", "Acknowledge", "Collect"):
            register.regroup(event.counted, view.first, len(event.counted))
        elif kind in ("Rejoin", "Back"):
            return self._recovers(event, self._began[node] if kind == "Rejoin" else self._gathered[node])
        elif kind == "Gather":
            self._gathered[node] = view
        if kind in ("Prepare", "Claim"):
            self._began[node] = view
        return self._miscounted(event, kind, view)

    def _miscounted(self, event: Record, kind: str, view: Record) -> str:
        if kind in ("Propose", "Acknowledge"):
            self._required.add((view.epoch, event.ballot))
            if self._began[event.node].epoch != view.epoch:
                return "began[n].epoch = view[n].epoch"
            if not _is_quorum(view, event.counted, _read_size if kind == "Propose" else _write_size):
                return "IsQuorum(view[n], counted, Size)"
        if kind == "Read" and not _is_quorum(view, event.counted, _read_size, _write_size):
            return "IsQuorum(view[n], counted, BothSize)"
        if kind == "Collect" and frozenset(event.counted) not in self._stable:
            return "Collect_counted(e) \\in StableSets"
        return ""

    def _recovers(self, event: Record, view: Record) -> str:
        holders, is_back = _holders(view), kind_of(event) == "Back"
        counted = holders.intersection(event.counted)
        certain = max(quorum + len(holders) - len(side) for side, quorum in _sides(view))
        self._register.regroup(counted | (holders & {event.node}), view.first, certain)
        if is_back and (event.node not in holders or event.node not in self._register.fenced_by):
            return ""
        if view.target == (event.node,) and event.node not in view.source:
            view = _of_source(view)
        return "" if _is_quorum(view, counted, enough_others) else "IsQuorum(.., counted, OthersSize)"

    def _enter(self, event: Record) -> str:
        before, self._view[event.node] = self._view[event.node], event
        if not event.move:
            (self._out.discard if event.node in event.source else self._out.add)(event.node)
        sides = [(set(nodes), quorum) for nodes, quorum in _sides(before)]
        if event.epoch == before.epoch + 1 and (set(event.source), event.source_quorum) not in sides:
            return "Follows(view[n], ViewOf(e))"
        done = {each.node for each in self._received if each.move >= before.move}
        is_finished = event.epoch > before.epoch and set(event.source) == set(before.target)
        return "HaveReceived(view[n])" if is_finished and not _receivers(before) <= done else ""

    def _copy(self, event: Record) -> str:
        register, node, moving = self._register, event.node, self._moves[event.move]
        if wrong := register.not_adoptable(event):
            return wrong
        ballot, promised = event.ballot or (), event.promised or ()
        if node not in moving.target:
            return "n \\in moving.target.replicas"
        if not _is_quorum(_of_source(moving), event.counted, _read_size, _write_size):
            return "Cardinality(Copy_counted(e)) >= BothSize(moving.source)"
        if any(self._view[replica].epoch < event.move for replica in event.counted):
            return "view[r].epoch >= Copy_move(e)"
        if (event.was_accepted or ()) > ballot:
            return "accepted[n] <= b"
        if promised < max(ballot, event.was_promised or ()):
            return "Copy_promised(e) >= Max(b, promised[n])"
        if any((report.was_promised or ()) > promised for report in self._causes_of(event)):
            return "HasPromiseOf(r, e)"
        if missed := self._uncovered(event.move, promised):
            return f"IsCovered(epoch, Copy_promised(e)): not {missed}"
        register.state[node] = (promised, ballot, register.proposed[ballot][0])
        self._copied[node] = event.move
        return ""

    def _receive(self, event: Record) -> str:
        self._out.discard(event.node)
        if self._copied.get(event.node) == event.move:
            return ""
        missed = self._uncovered(event.move, self._register.state.get(event.node, ((), ()))[1])
        return f"Supersedes(n, Receive_move(e)): not {missed}" if missed else ""

    def _uncovered(self, move: int, ballot: Any) -> Any:
        """The highest proposal from before the move that is above this ballot, and not forgotten; None if none is."""
        covered = max(ballot, self._forgotten)
        return max(
            (required for epoch, required in self._required if epoch < move and required > covered), default=None
        )

    def _drop(self, event: Record) -> str:
        self._register.state.pop(event.node, None)
        self._tiering.lose_record(event.node)
        return "" if event.node in self._out else "Drop_node(e) \\in out"
