"""What the harness tells a plug-in about one node. Plug-ins import these names from `tracegen.core.system`."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple


class Address(NamedTuple):
    """A TCP address; as text, `host:port`."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Node:
    """The name, addresses and directories that the harness assigns to one node, and passes to the plug-in.

    Paths are absolute, and are the same inside a container.
    """

    name: str
    number: int
    """The node's number in the cluster, counted from 1. Helpers and spare nodes follow the ordinary nodes."""
    listen: Mapping[str, Address]
    """The address at which the node must listen, for each name in `System.ports`. Clients connect here."""
    advertised: Mapping[str, Address]
    """The address to which other nodes must connect, for each name in `System.ports`.

    It is a proxy through which the harness injects network faults, unless the run uses packet filters.
    """
    routes: Mapping[str, Address]
    """The address at which this node alone must reach each peer's first port, by the peer's name.

    There are entries only if the system has a `probe_path`, and its links go through proxies.
    """
    data: Path
    """The node's data directory, which is empty at first. Disk faults act on this directory."""
    home: Path
    """The node's working directory, for configuration files. Disk faults do not touch it."""
    log: Path
    """The file that receives the node's standard output and standard error."""
    traces: Path
    """The directory, shared by all nodes, for the `*.ndjson` files of events that `System.manifest` describes."""

    @property
    def address(self) -> Address:
        """The address at which the node listens on the first port in `System.ports`."""
        return next(iter(self.listen.values()))
