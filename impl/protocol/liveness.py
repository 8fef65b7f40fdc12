"""Which nodes are alive: a view in the manner of SWIM, for routing and for people, never for safety. Pure.

A. Das, I. Gupta, A. Motivala, "SWIM", DSN 2002: if a node does not answer a ping, others are asked to ping it (section
3.1). If none can reach it, it is suspected, and declared down only later (4.2). News spreads with the pings that nodes
exchange anyway (4.1). A node that learns of bad news about itself refutes it, by raising its own age. As clusters are
small, and every node pings every other one, a ping carries all that its sender knows.

A rumour replaces another one about the same node if its age is newer, or if the age is the same and the health worse.
So views merge in any order, any number of times, to one result. Acceptors, quorums and reads never use this view (it is
not in spec/register/Register.tla): a wrong view costs time, and nothing else.
"""

from collections.abc import Collection, Iterable
from enum import IntEnum
from typing import Final

import msgspec

UNREACHED_S: Final = 1.5
"""After this long without contact, others are asked to reach a node; one and a half pings."""
VOUCH_S: Final = 0.5
"""How long the others have to reach it, before it is suspected."""
SUSPECT_S: Final = 3.0
"""How long a suspect has to refute, before it is declared down."""
ASKED: Final = 3
"""How many others are asked to reach a node (k in the paper)."""

Age = tuple[int, int]
"""Orders a node's statements about itself: its incarnation, and a counter that each new statement raises."""
NEVER: Final[Age] = (0, 0)


class Health(IntEnum):
    """From good to bad: of two rumours with the same age, the worse one counts."""

    ALIVE = 0
    SUSPECT = 1
    DOWN = 2


class Rumour(msgspec.Struct, frozen=True, array_like=True):
    """A report about a node, with what it announced itself at this age.

    `drains`: it wants no new work. `is_degraded`: one of its disks has failed. Older versions ignore the latter.
    """

    node: str
    age: Age
    health: int
    drains: bool = False
    is_degraded: bool = False


class IndirectProbe(msgspec.Struct, frozen=True):
    """Ask each node in `through` to ping `node`, and to report whether it answered."""

    node: str
    through: tuple[str, ...]


class _Other:
    """Another node. `probed_s` is when others were asked to reach it, `suspected_s` when it became a suspect."""

    def __init__(self, node: str) -> None:
        self.rumour = Rumour(node, NEVER, Health.DOWN)
        self.reached_s = 0.0
        self.is_lost = False
        self.probed_s: float | None = None
        self.suspected_s = 0.0


class LivenessView:
    """One node's view of the cluster. All times are in seconds, by its own monotonic clock."""

    def __init__(self, node: str, incarnation: int, others: Collection[str]) -> None:
        self._own = Rumour(node, (incarnation, 1), Health.ALIVE)
        self._others = {other: _Other(other) for other in sorted(others)}
        self._turn = 0

    def follow(self, others: Collection[str]) -> None:
        """The cluster has these other nodes from now on."""
        self._others = {other: self._others.get(other) or _Other(other) for other in sorted(others)}

    def health(self, node: str) -> Health:
        """The health of a node; one that is not in the cluster is down."""
        if node == self._own.node:
            return Health.ALIVE
        other = self._others.get(node)
        return Health.DOWN if other is None else Health(other.rumour.health)

    def drains(self, node: str) -> bool:
        """Has the node announced that it wants no new work?"""
        if node == self._own.node:
            return self._own.drains
        other = self._others.get(node)
        return other is not None and other.rumour.drains

    def is_degraded(self, node: str) -> bool:
        """Has the node announced a failed disk?"""
        if node == self._own.node:
            return self._own.is_degraded
        other = self._others.get(node)
        return other is not None and other.rumour.is_degraded

    def rumours(self) -> list[Rumour]:
        """All that this node reports to others, itself first; nothing about nodes that never reported."""
        return [self._own, *(each.rumour for each in self._others.values() if each.rumour.age > NEVER)]

    def announce_draining(self, drains: bool) -> None:
        """Announce that this node wants no new work, or wants it again."""
        if drains != self._own.drains:
            incarnation, count = self._own.age
            self._own = msgspec.structs.replace(self._own, age=(incarnation, count + 1), drains=drains)

    def announce_degraded(self, is_degraded: bool) -> None:
        """Announce whether this node has a failed disk, unless its own rumour already says so."""
        if is_degraded != self._own.is_degraded:
            incarnation, count = self._own.age
            self._own = msgspec.structs.replace(self._own, age=(incarnation, count + 1), is_degraded=is_degraded)

    def merge(self, rumours: Iterable[Rumour], now_s: float) -> bool:
        """Merge another node's rumours; True if one was wrong about this node, which must refute it now."""
        refutes = False
        for rumour in rumours:
            if rumour.node == self._own.node:
                refutes |= self._refute(rumour)
            elif rumour.node in self._others:
                self._take(self._others[rumour.node], rumour, now_s)
        return refutes

    def reached(self, node: str, now_s: float) -> None:
        """The node has answered this one, or one that was asked to reach it."""
        if node in self._others:
            other = self._others[node]
            other.reached_s, other.is_lost, other.probed_s = now_s, False, None

    def lost(self, node: str) -> None:
        """The connection to a node is lost; others may know whether it is alive."""
        if node in self._others:
            self._others[node].is_lost = True

    def tick(self, now_s: float) -> list[IndirectProbe]:
        """Update the view as time passes; returns the probes to send."""
        probes = []
        for node, other in self._others.items():
            health = other.rumour.health
            if health == Health.DOWN:
                continue
            if health == Health.SUSPECT and now_s - other.suspected_s >= SUSPECT_S:
                self._take(other, msgspec.structs.replace(other.rumour, health=int(Health.DOWN)), now_s)
            elif other.probed_s is not None and now_s - other.probed_s >= VOUCH_S:
                self._take(other, msgspec.structs.replace(other.rumour, health=int(Health.SUSPECT)), now_s)
                other.reached_s, other.is_lost, other.probed_s = now_s, False, None
            elif other.probed_s is None and (other.is_lost or now_s - other.reached_s >= UNREACHED_S):
                other.probed_s = now_s
                through = self._through(node)
                if through:
                    probes.append(IndirectProbe(node, through))
        return probes

    def _take(self, other: _Other, rumour: Rumour, now_s: float) -> None:
        if not _beats(rumour, other.rumour):
            return
        if rumour.age > other.rumour.age and rumour.health == Health.ALIVE:
            other.reached_s, other.is_lost, other.probed_s = now_s, False, None
        if rumour.health == Health.SUSPECT:
            other.suspected_s = now_s
        other.rumour = rumour

    def _refute(self, rumour: Rumour) -> bool:
        """Raise this node's age above a rumour about it that is bad, or dates from an earlier incarnation."""
        own = self._own
        if not _beats(rumour, own):
            return False
        self._own = msgspec.structs.replace(own, age=(rumour.age[0], rumour.age[1] + 1))
        return True

    def _through(self, node: str) -> tuple[str, ...]:
        """Which nodes to ask to reach `node`: live ones, in rotation."""
        living = [name for name, each in self._others.items() if name != node and each.rumour.health == Health.ALIVE]
        if not living:
            return ()
        self._turn += 1
        first = self._turn % len(living)
        return tuple((living[first:] + living[:first])[:ASKED])


def _beats(rumour: Rumour, known: Rumour) -> bool:
    return (rumour.age, rumour.health) > (known.age, known.health)
