"""A plug-in for the toy store in server.py. Change `command` and `invoke` until they fit your system.

    tracegen run --system toy                       # accepted
    tracegen run --system toy --set reads=cached    # refused: the toy then serves stale reads

docs/verify/systems.md has the rest: containers, configuration files, traces, and faults and workloads of your own.
"""

import sys
from contextlib import closing
from http.client import HTTPConnection

from tracegen.core.system import Address, Call, Client, Node, Refused, System


class ToySystem(System):
    """The plug-in, which tells the harness how to start the nodes and which workloads and faults they support."""

    nodes = ("n1", "n2", "n3")
    # Each node gets a free port for each name. Many systems have two: ("client", "peer").
    ports = ("client",)
    # What `invoke` can do. Others are cas-register, counter, set, queue, lock, append, bank and watch.
    workloads = ("register",)
    # What the system claims to tolerate. `tracegen run --help` lists all faults.
    faults = ("kill", "pause", "partition")
    # Defaults for --set NAME=VALUE.
    options = {"reads": "forwarded"}

    def command(self, node: Node) -> list[object]:
        """Return the command that runs a node in the foreground. It is used for the first start and each restart."""
        # A node listens at `listen`, but must reach the others at `advertised`: that is where the network breaks.
        primary = "self" if node.name == "n1" else self.cluster["n1"].advertised["client"]
        server = self.folder / "server.py"
        return [sys.executable, server, node.listen["client"], node.data, primary, self.options["reads"]]

    def client(self, node: Node) -> Client:
        return ToyClient(node.listen["client"])

    def leader(self) -> str:
        """Return the name of the current leader, which every second fault then hits. This method is optional."""
        return "n1"

    def version(self) -> str:
        """Return the system's version for reports, for example by asking a node. This method is optional."""
        return "1.0"


class ToyClient(Client):
    """A client that executes operations at one node. Use your system's own driver, with a timeout and no retries."""

    def __init__(self, address: Address) -> None:
        self._address = address

    def invoke(self, call: Call) -> int | None:
        """Execute a read or a write. Return the value that was read, or None for a write or a missing key.

        Raise `Refused` only if the operation certainly had no effect. Any other exception means an unknown outcome.
        """
        with closing(HTTPConnection(*self._address, timeout=1)) as connection:
            if call.function == "write":
                connection.request("PUT", f"/{call.key}", str(call.argument))
            else:
                connection.request("GET", f"/{call.key}")
            response = connection.getresponse()
            text = response.read().decode()
        if response.status == 507:
            raise Refused(text)
        if response.status not in (200, 404):
            raise OSError(text)
        return int(text) if text else None  # values are integers; a key that was never written reads as None
