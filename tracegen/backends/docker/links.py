"""The links between nodes, which the harness breaks with packet filters at both ends.

On a cut link, the source's packets are answered with a reset at the source, as a firewall does it. On a stalled link,
all of the source's packets are dropped, acknowledgements included; TCP retransmits them when the link opens. A packet
filter can neither delay nor end a connection: scenarios that need this use the harness's proxies between nodes.
"""

from collections.abc import Mapping
from typing import Final

from tracegen.backends.docker.machine import Machine
from tracegen.core.errors import HarnessError

NODE_PORT: Final = 8080
_RESET: Final = "-j REJECT --reject-with tcp-reset"


class PacketFilter:
    """The current faults of all links. Each machine applies its part of them as filter rules."""

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self._machines = machines
        self.cut: set[tuple[str, str]] = set()
        self.stalled: set[tuple[str, str]] = set()
        self.lossy: dict[tuple[str, str], float] = {}

    def count(self) -> None:
        """Let each machine count the packets from the others."""
        for node, machine in self._machines.items():
            machine.run("count_packets", [other.host for name, other in self._machines.items() if name != node])

    def apply(self, *nodes: str) -> None:
        """Apply the current rules on these nodes' machines."""
        for node in nodes:
            self._machines[node].run("filter_packets", self.rules(node))

    def rules(self, node: str) -> list[str]:
        """The rules for the packets that this node sends."""
        rules = []
        for source, target in sorted(self.stalled):
            if source == node:
                rules.append(f"-A OUTPUT -d {self._machines[target].host} -j DROP")
        for (source, target), share in sorted(self.lossy.items()):
            if source == node:
                rng = f"-m statistic --mode random --probability {share:.4f}"
                rules.append(f"-A OUTPUT -d {self._machines[target].host} {rng} -j DROP")
        for source, target in sorted(self.cut):
            if source == node:
                rules.append(f"-A OUTPUT -d {self._machines[target].host} -p tcp --dport {NODE_PORT} {_RESET}")
            if target == node:
                rules.append(f"-A OUTPUT -d {self._machines[source].host} -p tcp --sport {NODE_PORT} {_RESET}")
        return rules

    def lose(self, source: str, target: str, share: float) -> None:
        self.lossy[source, target] = share
        self.apply(source)

    def lost_packets(self, source: str, target: str) -> int:
        return int(self._machines[source].run("dropped_packets", self._machines[target].host))

    def passed_bytes(self, source: str, target: str) -> int:
        return int(self._machines[target].run("passed_bytes", self._machines[source].host))


class FilteredWire:
    """See `face.Wire`."""

    def __init__(self, source: str, target: str, packets: PacketFilter) -> None:
        self._link = (source, target)
        self._packets = packets

    @property
    def passed_bytes(self) -> int:
        return self._packets.passed_bytes(*self._link)

    def open(self) -> None:
        self._packets.cut.discard(self._link)
        self._packets.stalled.discard(self._link)
        self._packets.lossy.pop(self._link, None)
        self._packets.apply(*self._link)

    def cut(self) -> None:
        self._packets.cut.add(self._link)
        self._packets.apply(*self._link)

    def stall(self) -> None:
        self._packets.stalled.add(self._link)
        self._packets.apply(*self._link)

    def delay(self, delay_s: float, jitter_s: float, seed: str) -> None:
        raise HarnessError("a packet filter cannot delay; this link needs the harness's proxy")

    def drop_connections(self) -> int:
        raise HarnessError("a packet filter cannot end a connection; this link needs the harness's proxy")
