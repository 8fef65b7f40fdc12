"""A node's machine: a container that holds its address and disk, and through which the harness breaks them.

When a node is killed, its machine stays as it was, with its partitions and its full disk. The node's own container has
no rights over the network. This one has NET_ADMIN, to filter packets in the network namespace that both share.
"""

import asyncio
import json
import socket
from typing import TYPE_CHECKING, Any, Final

from checker.resources import package_directory
from tracegen.backends.docker.engine import Mark, understood
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.models.containers import Container

AGENT: Final = package_directory("tracegen.backends.docker") / "agent.py"
AGENT_THERE: Final = "/harness/agent.py"
AGENT_PORT: Final = 7000
DISK: Final = "/disk"
RESPONSE_S: Final = 20.0
UP_S: Final = 20.0
POLL_S: Final = 0.02


class Machine:
    """One node's machine. `host` is the address of both."""

    def __init__(self, node: str, host: str) -> None:
        self.node = node
        self.host = host
        self._container: Container | None = None
        self._socket: socket.socket | None = None

    @property
    def network_mode(self) -> str:
        """The Docker network mode of a container that shares this machine's network."""
        assert self._container is not None
        return f"container:{self._container.id}"

    def start(self, client: "DockerClient", mark: Mark, image: str, network: str, binds: list[str]) -> None:
        """Create and start the container. `until_up` waits until it is ready."""
        with understood():
            endpoint = client.api.create_endpoint_config(ipv4_address=self.host)
            made = client.api.create_container(
                image,
                name=mark.name(f"{self.node}-machine"),
                hostname=self.node,
                entrypoint=["python3"],
                command=[AGENT_THERE, str(AGENT_PORT), DISK],
                user="0",
                labels=mark.labels,
                networking_config={"EndpointsConfig": {network: endpoint}},
                host_config=client.api.create_host_config(
                    binds=[f"{AGENT}:{AGENT_THERE}:ro", *binds],
                    network_mode=network,
                    cap_drop=["ALL"],
                    cap_add=["NET_ADMIN", "NET_RAW", "DAC_OVERRIDE"],
                    security_opt=["no-new-privileges"],
                ),
            )
            self._container = client.containers.get(made["Id"])
            self._container.start()

    async def until_up(self) -> None:
        """Wait until the agent accepts connections. Raises HarnessError with the container's output if it does not."""
        clock = asyncio.get_running_loop().time
        end_s = clock() + UP_S
        while True:
            try:
                self._socket = socket.create_connection((self.host, AGENT_PORT), timeout=RESPONSE_S)
                return
            except OSError as error:
                if clock() > end_s:
                    assert self._container is not None
                    with understood():
                        output = self._container.logs(tail=5).decode("utf-8", "replace").strip()
                    raise HarnessError(
                        f"the machine of {self.node} cannot be reached at {self.host} ({error}): the harness must run "
                        f"where the engine runs; it said: {output}"
                    ) from None
                await asyncio.sleep(POLL_S)

    def run(self, command: str, *arguments: object) -> Any:
        """Run a command of `agent.py` that takes only milliseconds. Raises HarnessError if it fails."""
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
        """Like `run`, for slow commands: it does not block the event loop."""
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

    def _result(self, command: str, answer: bytes) -> Any:
        reply = json.loads(answer or b'{"error": "it hung up"}')
        if "error" in reply:
            raise HarnessError(f"the machine of {self.node} cannot {command}: {reply['error']}")
        return reply["result"]


def _line(command: str, arguments: tuple[object, ...]) -> bytes:
    return json.dumps({"do": command, "with": arguments}).encode() + b"\n"
