"""Runs the nodes of a plug-in as containers of its image, in a private network whose gateway has the proxies."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tracegen.backends.docker.container import ControlledContainer
from tracegen.backends.docker.engine import INSTEAD, Mark, connect, remove, understood
from tracegen.backends.docker.network import Network, make_network
from tracegen.backends.docker.reaper import Reaper
from tracegen.core.cluster import NodeState
from tracegen.core.errors import HarnessError
from tracegen.core.system import Address, Node, System
from tracegen.systems.processes import Runner

if TYPE_CHECKING:
    from docker import DockerClient

FIRST_PORT: Final = 17_001


@asynccontextmanager
async def containers(system: System, image: str) -> AsyncIterator["Containers"]:
    """Pull the image if it is missing, and create the network. Everything is removed, even if the harness is killed."""
    mark = Mark()
    try:
        client = await asyncio.to_thread(connect)
    except HarnessError as error:
        raise HarnessError(str(error).replace(INSTEAD, "or give the plug-in no `image`")) from None
    with closing(client):
        await asyncio.to_thread(_pull, client, image)
        reaper = Reaper(mark.run)
        try:
            yield Containers(system, image, client, mark, await asyncio.to_thread(make_network, client, mark))
        finally:
            await asyncio.to_thread(remove, client, mark.run)
            await asyncio.to_thread(reaper.let_go)


class Containers:
    """See `hosts.Hosts`. A connection is attributed to a node by its IP address."""

    def __init__(self, system: System, image: str, client: "DockerClient", mark: Mark, network: Network) -> None:
        self.system = system
        self.image = image
        self.client = client
        self.mark = mark
        self.network = network
        self.gateway = network.gateway
        self._hosts = {name: network.node(number) for number, name in enumerate((*system.nodes, *system.helpers))}

    def addresses(self, node: str) -> dict[str, Address]:
        ports = enumerate(self.system.ports, FIRST_PORT)
        return {name: Address(self._hosts[node], self.system.fixed_ports.get(name, port)) for port, name in ports}

    def runner(self, node: Node, owner: tuple[int, int] | None) -> Runner:
        return _ContainerRunner(_Container(self, node, owner or (os.getuid(), os.getgid())))

    def identify(self, source: Address, proxy: Address) -> str | None:
        return next((name for name, host in self._hosts.items() if host == source.host), None)


class _Container(ControlledContainer):
    """A new container for each start: the command may change, and only the node's directories should survive."""

    def __init__(self, hosts: Containers, node: Node, owner: tuple[int, int]) -> None:
        super().__init__(hosts.client, node.name)
        self._hosts = hosts
        self._node = node
        self._owner = owner

    def launch(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        hosts, api, network = self._hosts, self.client.api, self._hosts.network.name
        with understood():
            endpoint = api.create_endpoint_config(ipv4_address=self._node.address.host)
            made = api.create_container(
                hosts.image,
                name=hosts.mark.name(self.node),
                hostname=self.node,
                command=list(command) or None,
                environment=dict(environment),
                user="{}:{}".format(*self._owner),
                labels=hosts.mark.labels,
                networking_config={"EndpointsConfig": {network: endpoint}},
                # without an init process, the node would be process 1, which ignores SIGTERM by default
                host_config=api.create_host_config(binds=self._binds(environment), network_mode=network, init=True),
            )
            self._container = self.client.containers.get(made["Id"])
        self.start()

    def finish(self, number: signal.Signals) -> int:
        """End it, append its output to the node's log, and remove it. Returns the exit code."""
        code = None
        for each in (number, signal.SIGKILL):
            with suppress(HarnessError):  # it is gone already, or ignores the signal
                code = self.end(each)
        code = self.exit_code() if code is None else code
        ended, self._container = self._made, None
        with understood(), self._node.log.open("ab") as log:
            log.write(ended.logs())
            ended.remove(force=True, v=True)
        return code

    def _binds(self, environment: Mapping[str, str]) -> list[str]:
        node, system = self._node, self._hosts.system
        faketime = [Path(environment["LD_PRELOAD"])] if "FAKETIME_TIMESTAMP_FILE" in environment else []
        return [
            *(f"{path}:{path}:ro" for path in (system.folder, *faketime)),
            *(f"{path}:{path}" for path in (node.data, node.home, node.traces)),
            *([f"{node.data}:{system.volume}"] if system.volume else []),
        ]


class _ContainerRunner:
    """See `processes.Runner`."""

    def __init__(self, container: _Container) -> None:
        self._container = container

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        launch = asyncio.create_task(asyncio.to_thread(self._container.launch, command, environment))
        try:
            await asyncio.shield(launch)
        finally:
            await launch  # even if cancelled: a container that appeared after the clean-up would stay

    async def end(self, number: signal.Signals) -> int:
        return await asyncio.to_thread(self._container.finish, number)

    def pause(self) -> None:
        self._container.pause()

    def resume(self) -> None:
        self._container.resume()

    def state(self) -> NodeState:
        return self._container.state()


def _pull(client: "DockerClient", image: str) -> None:
    from docker.errors import ImageNotFound

    try:
        with understood():
            try:
                client.images.get(image)
            except ImageNotFound:
                client.images.pull(image)
    except HarnessError as error:
        raise HarnessError(f"the image {image!r} is not on this machine, and cannot be pulled: {error}") from None
