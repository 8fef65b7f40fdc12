"""A node's machine: a second container that holds the node's address and disk, and injects faults into them.

The machine keeps running when the node is killed, so network partitions and a full disk persist. Both containers share
a network namespace, but only the machine has the capability NET_ADMIN, which it needs to filter packets.
"""

import asyncio
import json
import socket
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from checker.support.resources import package_directory
from tracegen.backends.agent import AGENT_PORT
from tracegen.backends.docker.engine import engine_errors
from tracegen.core.bandwidth import Channel
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker.models.containers import Container

AGENT: Final = package_directory("tracegen.backends") / "agent.py"
RESPONSE_S: Final = 20.0
UP_S: Final = 20.0
POLL_S: Final = 0.02
_RESET: Final = "-j REJECT --reject-with tcp-reset"
PROBE_BYTES: Final = 1024 * 1024
"""The size of the write that tests whether a disk is full. A disk that accepts this write is not full."""


class Machine:
    """A client for the agent (`agent.py`) in a node's machine, the container that holds its network and disk.

    `host` is the IP address that the node and its machine share.
    """

    def __init__(self, node: str, host: str, container: "Container") -> None:
        self.node = node
        self.host = host
        self._container = container
        self._socket: socket.socket | None = None

    @property
    def network_mode(self) -> str:
        """The Docker network mode of a container that shares this machine's network."""
        return f"container:{self._container.id}"

    async def until_up(self) -> None:
        """Wait until the machine's agent accepts connections, and connect to it.

        Raises:
            HarnessError: The agent is still unreachable after `UP_S`. The message includes the container's output.
        """
        clock = asyncio.get_running_loop().time
        end_s = clock() + UP_S
        while True:
            try:
                self._socket = socket.create_connection((self.host, AGENT_PORT), timeout=RESPONSE_S)
                return
            except OSError as error:
                if clock() > end_s:
                    with engine_errors():
                        output = self._container.logs(tail=5).decode("utf-8", "backslashreplace").strip()
                    raise HarnessError(
                        f"{self.node}'s machine is unreachable at {self.host} ({error}): the harness must run "
                        f"where the engine runs; its output: {output}"
                    ) from None
                await asyncio.sleep(POLL_S)

    def run(self, command: str, *arguments: object) -> Any:
        """Call the named function of `agent.py` on the machine, and return its result.

        The call blocks the event loop, so use `ask` for commands that take more than a few milliseconds.

        Raises:
            HarnessError: The machine is unreachable, or the command failed.
        """
        if self._socket is None:
            raise HarnessError(f"the machine of {self.node} is not up")
        try:
            self._socket.sendall(_line(command, arguments))
            response = b""
            while not response.endswith(b"\n"):
                chunk = self._socket.recv(65536)
                if not chunk:
                    raise ConnectionError("it hung up")
                response += chunk
        except OSError as error:
            raise HarnessError(f"the machine of {self.node} does not do {command}: {error}") from error
        return self._result(command, response)

    async def ask(self, command: str, *arguments: object) -> Any:
        """Call the named function of `agent.py` on the machine without blocking, and return its result.

        Raises:
            HarnessError: The machine is unreachable, or the command failed.
        """
        try:
            reader, writer = await asyncio.open_connection(self.host, AGENT_PORT)
            try:
                writer.write(_line(command, arguments))
                response = await reader.readline()
            finally:
                writer.close()
        except OSError as error:
            raise HarnessError(f"the machine of {self.node} does not do {command}: {error}") from error
        return self._result(command, response)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _result(self, command: str, response: bytes) -> Any:
        reply = json.loads(response or b'{"error": "it hung up"}')
        if "error" in reply:
            raise HarnessError(f"the machine of {self.node} cannot {command}: {reply['error']}")
        return reply["result"]


def _line(command: str, arguments: tuple[object, ...]) -> bytes:
    return json.dumps({"do": command, "with": arguments}).encode() + b"\n"


class PacketFilter:
    """The current faults of all links between nodes, and their translation into iptables rules on each machine.

    On a cut link, the source's TCP packets are answered locally with a reset, as by a firewall. On a stalled link, they
    are all dropped, including acknowledgements, and TCP retransmits them when the link is repaired. Packets of other
    protocols are dropped at the target, because a local drop would make `sendto` fail.

    Args:
        machines: The container that filters each node's packets, by node name.
        ports: The ports on which nodes listen. They show which end has opened a connection.
    """

    def __init__(self, machines: Mapping[str, Machine], ports: Sequence[int]) -> None:
        self._ports = ports
        self._machines = machines
        self.cut: set[tuple[str, str]] = set()
        self.stalled: set[tuple[str, str]] = set()
        self.lossy: dict[tuple[str, str], float] = {}

    def apply(self, *nodes: str) -> None:
        """Apply the current rules on these nodes' machines."""
        for node in nodes:
            self._machines[node].run("filter_packets", self.rules(node))

    def rules(self, node: str) -> list[str]:
        """Return the iptables rules with which a node's machine injects the current link faults."""
        rules = []
        for peer, machine in sorted(self._machines.items()):
            out, into = (node, peer), (peer, node)
            sent, received = f"-A OUTPUT -d {machine.host} -p tcp", f"-A INPUT -s {machine.host} ! -p tcp"
            if out in self.stalled:
                rules.append(f"{sent} -j DROP")
            if into in self.stalled or into in self.cut:
                rules.append(f"{received} -j DROP")
            for link, packets in ((out, sent), (into, received)):
                if link in self.lossy:
                    rules.append(f"{packets} -m statistic --mode random --probability {self.lossy[link]:.4f} -j DROP")
            if out in self.cut and into in self.cut:
                rules.append(f"{sent} {_RESET}")
            elif out in self.cut:
                rules += [f"{sent} --syn {_RESET}", *(f"{sent} --dport {port} {_RESET}" for port in self._ports)]
            elif into in self.cut:
                rules += [f"{sent} --sport {port} {_RESET}" for port in self._ports]
        return rules

    def lose(self, source: str, target: str, share: float) -> None:
        """Drop each packet from `source` to `target` with the probability `share`, until the link is repaired."""
        self.lossy[source, target] = share
        self.apply(source, target)

    def lost_packets(self, source: str, target: str) -> int:
        """Return the number of packets that the rules of a link have stopped since they were last applied."""
        sender, receiver = self._machines[source], self._machines[target]
        at_source = sender.run("dropped_packets", "OUTPUT", receiver.host)
        return int(at_source + receiver.run("dropped_packets", "INPUT", sender.host))

    def is_used(self, source: str, target: str) -> bool:
        """Return whether any packet from `source`, other than an echo probe, has arrived at the machine of `target`."""
        return bool(self._machines[target].run("node_packets", self._machines[source].host))

    def passed_bytes(self, source: str, target: str) -> int:
        return int(self._machines[target].run("passed_bytes", self._machines[source].host))


class FilteredWire:
    """A `Wire`, which is one direction of a link between nodes, whose faults a packet filter injects.

    A filter can only cut or stall the link, so `delay`, `limit` and `drop_connections` raise `HarnessError`.
    """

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

    def limit(self, channel: Channel | None) -> None:
        if channel:
            raise HarnessError("a packet filter cannot limit the bandwidth; this link needs the harness's proxy")

    def drop_connections(self) -> int:
        raise HarnessError("a packet filter cannot end a connection; this link needs the harness's proxy")


class VolumeDisk:
    """A `FillableDisk` on an in-memory Docker volume, which the harness fills by creating a large file."""

    def __init__(self, machine: Machine, path: str) -> None:
        self._path = path
        self._machine = machine
        self._refused = 0

    def leave_free_space(self, free_bytes: int | None) -> None:
        if free_bytes is None:
            self._machine.run("unfill", self._path)
        else:
            self._machine.run("fill", self._path, free_bytes)

    def refused(self) -> int:
        """Try a write on the disk, and return how many such test writes have failed so far.

        The test write ensures that a full disk is noticed even if the node has written nothing.
        """
        self._refused += bool(self._machine.run("refusal", self._path, PROBE_BYTES))
        return self._refused
