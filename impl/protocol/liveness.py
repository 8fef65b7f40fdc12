"""A pure SWIM failure detector, whose view of live nodes serves routing and operators, but never safety.

The design follows A. Das, I. Gupta and A. Motivala, "SWIM", DSN 2002. If a node does not answer a ping, other nodes are
asked to ping it (section 3.1). If none can reach it, the node is first suspected, and only later declared down (4.2).
Reports, called *rumours*, travel with the regular pings (4.1). A node refutes a bad rumour about itself by raising its
*age*, the version number of its status. Clusters are small and every node pings every other, so each ping carries its
sender's whole view.

A rumour replaces another about the same node if its age is higher, or if the age is equal and the health is worse.
Views therefore converge regardless of the order and repetition of merges. Acceptors, quorums and reads never depend on
the view (it is not in spec/register/Register.tla), so a wrong view only costs time.
"""

from collections.abc import Collection, Iterable
from enum import IntEnum
from typing import Final

import msgspec

UNREACHED_S: Final = 1.5
"""The time without contact, one and a half ping intervals, after which other nodes are asked to probe a node."""
VOUCH_S: Final = 0.5
"""The time that indirect probes have to reach a node before the node is suspected."""
SUSPECT_S: Final = 3.0
"""The time that a suspected node has to refute the suspicion before it is declared down."""
ASKED: Final = 3
"""The maximum number of nodes that are asked to probe an unreachable node (k in the SWIM paper)."""

Age = tuple[int, int]
"""The version of a node's status: its incarnation, and a counter that each announcement increments."""
NEVER: Final[Age] = (0, 0)


class Health(IntEnum):
    """The liveness of a node, ordered from best to worst. Of two rumours with the same age, the worse one wins."""

    ALIVE = 0
    SUSPECT = 1
    DOWN = 2


class Rumour(msgspec.Struct, frozen=True, array_like=True):
    """A report about one node's status, which nodes pass on with their pings.

    Attributes:
        age: The version of the status. Only the node itself raises it, and a higher age wins.
        health: A value of `Health`.
        drains: Whether the node has announced that it wants no new work.
        is_degraded: Whether the node has announced a failed disk.
    """

    node: str
    age: Age
    health: int
    drains: bool = False
    is_degraded: bool = False


class IndirectProbe(msgspec.Struct, frozen=True):
    """An instruction to ask each node in `through` to ping `node`, and to report whether it answered."""

    node: str
    through: tuple[str, ...]


class _Other:
    """The liveness state of a peer. `probed_s` is when indirect probes began, and `suspected_s` when suspicion did."""

    def __init__(self, node: str) -> None:
        self.rumour = Rumour(node, NEVER, Health.DOWN)
        self.reached_s = 0.0
        self.is_lost = False
        self.probed_s: float | None = None
        self.suspected_s = 0.0


class LivenessView:
    """A node's view of which cluster members are alive, suspected or down.

    The class does no I/O. The caller reports contacts and rumours, calls `tick` periodically, and passes all times in
    seconds of its own monotonic clock.
    """

    def __init__(self, node: str, incarnation: int, others: Collection[str]) -> None:
        self._own = Rumour(node, (incarnation, 1), Health.ALIVE)
        self._others = {other: _Other(other) for other in sorted(others)}
        self._turn = 0

    def follow(self, others: Collection[str]) -> None:
        """Replace the set of other nodes to track. A new node counts as down until a rumour about it arrives."""
        self._others = {other: self._others.get(other) or _Other(other) for other in sorted(others)}

    def health(self, node: str) -> Health:
        """Return the health of a node. This node is always alive, and a node outside the cluster is down."""
        if node == self._own.node:
            return Health.ALIVE
        other = self._others.get(node)
        return Health.DOWN if other is None else Health(other.rumour.health)

    def drains(self, node: str) -> bool:
        """Return whether a node has announced that it wants no new work."""
        if node == self._own.node:
            return self._own.drains
        other = self._others.get(node)
        return other is not None and other.rumour.drains

    def is_degraded(self, node: str) -> bool:
        """Return whether a node has announced that one of its disks has failed."""
        if node == self._own.node:
            return self._own.is_degraded
        other = self._others.get(node)
        return other is not None and other.rumour.is_degraded

    def rumours(self) -> list[Rumour]:
        """Return the status reports to send with a ping: this node's own, then one for each peer ever heard of."""
        return [self._own, *(each.rumour for each in self._others.values() if each.rumour.age > NEVER)]

    def announce_draining(self, drains: bool) -> None:
        """Announce in future pings that this node wants no new work or, if `drains` is false, that it accepts work."""
        if drains != self._own.drains:
            incarnation, count = self._own.age
            self._own = msgspec.structs.replace(self._own, age=(incarnation, count + 1), drains=drains)

    def announce_degraded(self, is_degraded: bool) -> None:
        """Announce whether this node has a failed disk, unless its own rumour already says so."""
        if is_degraded != self._own.is_degraded:
            incarnation, count = self._own.age
            self._own = msgspec.structs.replace(self._own, age=(incarnation, count + 1), is_degraded=is_degraded)

    def merge(self, rumours: Iterable[Rumour], now_s: float) -> bool:
        """Merge the rumours received from a peer into the view.

        Returns:
            Whether a rumour about this node was wrong. The caller should then send `rumours` at once to refute it.
        """
        refutes = False
        for rumour in rumours:
            if rumour.node == self._own.node:
                refutes |= self._refute(rumour)
            elif rumour.node in self._others:
                self._take(self._others[rumour.node], rumour, now_s)
        return refutes

    def reached(self, node: str, now_s: float) -> None:
        """Record that a node has answered a direct or an indirect ping."""
        if node in self._others:
            other = self._others[node]
            other.reached_s, other.is_lost, other.probed_s = now_s, False, None

    def lost(self, node: str) -> None:
        """Record that the connection to a node was lost, so that the next `tick` asks other nodes to probe it."""
        if node in self._others:
            self._others[node].is_lost = True

    def tick(self, now_s: float) -> list[IndirectProbe]:
        """Mark silent nodes as suspected or down when their timeouts expire, and return the indirect probes to send."""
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
        """Raise this node's age above a rumour that would override its own status, and return whether it did so."""
        own = self._own
        if not _beats(rumour, own):
            return False
        self._own = msgspec.structs.replace(own, age=(rumour.age[0], rumour.age[1] + 1))
        return True

    def _through(self, node: str) -> tuple[str, ...]:
        """Return up to `ASKED` live nodes, chosen in rotation, that should probe `node`."""
        living = [name for name, each in self._others.items() if name != node and each.rumour.health == Health.ALIVE]
        if not living:
            return ()
        self._turn += 1
        first = self._turn % len(living)
        return tuple((living[first:] + living[:first])[:ASKED])


def _beats(rumour: Rumour, known: Rumour) -> bool:
    return (rumour.age, rumour.health) > (known.age, known.health)
