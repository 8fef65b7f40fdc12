"""Where a system's nodes run: as processes on this machine, in containers, or somewhere else."""

import os
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Protocol

from tracegen.backends.proxy import HOST
from tracegen.backends.sockets import has_socket, socket_inode
from tracegen.backends.spawning import free_ports
from tracegen.core.errors import HarnessError
from tracegen.core.system import Address, Node, System
from tracegen.systems.containers import containers
from tracegen.systems.processes import ProcessTree, Runner


class Hosts(Protocol):
    """The machines of one run."""

    gateway: str
    """The IP address at which nodes reach the harness's proxies."""

    def addresses(self, node: str) -> dict[str, Address]:
        """Where a node listens, by port name."""

    def runner(self, node: Node, owner: tuple[int, int] | None) -> Runner | None:
        """What runs the node, as this user and group; None if the harness does not run it."""

    def identify(self, source: Address, proxy: Address) -> str | None:
        """See `network.Identify`."""


def hosts_for(system: System) -> AbstractAsyncContextManager[Hosts]:
    """The machines that a system asks for."""
    if system.running_at:
        return nullcontext(_Elsewhere(system))
    if system.image is not None:
        return containers(system, system.image)
    return nullcontext(_ThisMachine(system))


class _ThisMachine:
    """All nodes have the same IP address, so a connection is attributed to the process that holds its socket."""

    gateway = HOST

    def __init__(self, system: System) -> None:
        names = (*system.nodes, *system.helpers)
        free = free_ports(len(names) * len(system.ports))
        self._addresses = {name: {port: Address(HOST, free.pop()) for port in system.ports} for name in names}
        self._trees: dict[str, ProcessTree] = {}

    def addresses(self, node: str) -> dict[str, Address]:
        return self._addresses[node]

    def runner(self, node: Node, owner: tuple[int, int] | None) -> Runner:
        return self._trees.setdefault(node.name, ProcessTree(node, owner))

    def identify(self, source: Address, proxy: Address) -> str | None:
        inode = socket_inode(source, proxy)
        if inode is None or has_socket(os.getpid(), inode):
            return None
        for descendants in (False, True):
            for name, tree in self._trees.items():
                if tree.has_socket(inode, descendants=descendants):
                    return name
        return None


class _Elsewhere:
    gateway = HOST

    def __init__(self, system: System) -> None:
        self._system = system

    def addresses(self, node: str) -> dict[str, Address]:
        address = self._system.running_at.get(node, "")
        host, _, port = address.rpartition(":")
        if not host or "/" in host or not port.isdecimal():
            raise HarnessError(f"running_at has {address!r} for {node}; use HOST:PORT, such as 10.0.0.5:2379")
        return {self._system.ports[0]: Address(host, int(port))}

    def runner(self, node: Node, owner: tuple[int, int] | None) -> None:
        return None

    def identify(self, source: Address, proxy: Address) -> None:
        return None
