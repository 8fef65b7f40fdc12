"""The Docker backend: each node is a container, in a private network without access to the outside.

The harness sits at the network's gateway, with its clients and proxies. Everything that a run creates at the engine is
removed, even if the harness is killed.
"""

import asyncio
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar, cast

from tracegen.backends.agent import ECHO_PORT
from tracegen.backends.cluster import RealCluster
from tracegen.backends.docker.container import NodeContainer, to_completion
from tracegen.backends.docker.engine import RunLabel, connect, engine_errors, left_by, remove
from tracegen.backends.docker.machine import AGENT, FilteredWire, Machine, PacketFilter, VolumeDisk
from tracegen.backends.docker.network import make_network
from tracegen.backends.docker.reaper import Reaper
from tracegen.core.cluster import Link, ProbeResult, Wire
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability
from tracegen.core.system import Address, Node

if TYPE_CHECKING:
    from docker.models.containers import Container

FIRST_PORT: Final = 17_001
GROWTH_BYTES: Final = 512 * 1024
"""The allowance for memory that a node allocates between measuring its usage and setting its limit."""
UNLIMITED_BYTES: Final = 1 << 40
VOLUME_BYTES: Final = 256 * 1024 * 1024
T = TypeVar("T")


class DockerCluster(RealCluster):
    """A cluster with one Docker container for each node.

    Nodes connect to each other through the harness's proxies, which recognise them by their IP addresses.
    """

    async def _open(self) -> dict[str, dict[str, Address]]:
        if self.system.image is None:
            raise HarnessError(f"{self.system.name} has no `image`; use --backend process")
        self._image = self.system.image
        self._label = RunLabel()
        self._limit_hits_before: dict[str, int] = {}
        self._client = await asyncio.to_thread(connect)
        self._cleanup.callback(self._client.close)
        self._versions = await asyncio.to_thread(self._pull)
        self._cleanup.push_async_callback(asyncio.to_thread, Reaper(self._label.run).let_go)
        self._cleanup.push_async_callback(asyncio.to_thread, self._remove)
        self._subnet = await to_completion(lambda: make_network(self._client, self._label))
        self.gateway = self._subnet.gateway
        self._hosts = {name: self._subnet.node(number) for number, name in enumerate(self._names)}
        ports = {name: self.system.fixed_ports.get(name, at) for at, name in enumerate(self.system.ports, FIRST_PORT)}
        return {node: {name: Address(host, port) for name, port in ports.items()} for node, host in self._hosts.items()}

    async def _equip(self, node: Node) -> None:
        self._runners[node.name] = NodeContainer(partial(self._launch_node, node), node.log)

    def _identify(self, source: Address, proxy: Address) -> str | None:
        return next((name for name, host in self._hosts.items() if host == source.host), None)

    def versions(self) -> dict[str, str]:
        links = "the harness's proxies" if self._is_proxied else "packet filters of the nodes' networks"
        return super().versions() | self._versions | {"links": links}

    def origin_container(self, image: str, binds: Sequence[str]) -> tuple[NodeContainer, Address]:
        """Prepare a container for the origin server in the nodes' network. Faults of nodes do not affect it.

        Args:
            image: The Docker image to run.
            binds: The directories to mount, each as "HOST_PATH:CONTAINER_PATH".

        Returns:
            The container, which is not yet started, and the address on which the server may listen.
        """

        def launch(command: Sequence[str], environment: Mapping[str, str]) -> "Container":
            user = f"{os.getuid()}:{os.getgid()}"
            settings = {"entrypoint": list(command), "environment": dict(environment), "user": user}
            return self._launch("origin", image, self._subnet.origin, binds, ["DAC_OVERRIDE"], **settings)

        return NodeContainer(launch, self._paths.log("origin")), Address(self._subnet.origin, FIRST_PORT)

    async def limit_memory(self, node: str, free_bytes: int) -> None:
        own_bytes, self._limit_hits_before[node] = await asyncio.to_thread(self._container(node).memory)
        self._may_die.add(node)  # the kernel may kill it
        try:
            await asyncio.to_thread(self._container(node).limit_memory, own_bytes + free_bytes)
        except HarnessError:  # the kernel's own memory counts, too, and cannot be reclaimed
            used_bytes = await asyncio.to_thread(self._container(node).used_bytes)
            await asyncio.to_thread(self._container(node).limit_memory, used_bytes + max(free_bytes, GROWTH_BYTES))

    async def memory_refusals(self, node: str) -> int:
        if await asyncio.to_thread(self._container(node).was_out_of_memory):
            return 1
        _, limit_hits = await asyncio.to_thread(self._container(node).memory)
        return limit_hits - self._limit_hits_before[node]

    async def unlimit_memory(self, node: str) -> None:
        await asyncio.to_thread(self._container(node).limit_memory, UNLIMITED_BYTES)
        if self.state(node) != "gone":
            self._may_die.discard(node)

    def _container(self, node: str) -> NodeContainer:
        return cast(NodeContainer, self._runners[node])

    @property
    def _user(self) -> tuple[int, int]:
        return self._owner or (os.getuid(), os.getgid())

    def _network_of(self, node: Node) -> str:
        return node.address.host

    def _disk_of(self, node: Node) -> str:
        return str(node.data)

    def _launch_node(self, node: Node, command: Sequence[str], environment: Mapping[str, str]) -> "Container":
        system, options = self.system, self.system.container
        faketime = [self._clocks[node.name].library] if node.name in self._clocks and not options.faketime else []
        binds = [
            *(f"{path}:{path}:ro" for path in (system.folder, *options.read_only, *faketime)),
            *(f"{path}:{path}" for path in (node.home, node.traces, *options.writable)),
            *(f"{self._disk_of(node)}:{path}" for path in (node.data, system.volume) if path),
        ]
        settings: dict[str, Any] = {"command": list(command) or None}
        if options.replaces_entry_point:
            settings = {"entrypoint": list(command), "working_dir": str(node.home)}
        settings |= {"environment": dict(environment), "user": "{}:{}".format(*self._user)}
        return self._launch(node.name, self._image, self._network_of(node), binds, options.capabilities, **settings)

    def _launch(
        self, name: str, image: str, host: str, binds: Sequence[str], allowed: Sequence[str] | None, **settings: Any
    ) -> "Container":
        """Create and start a container of this run.

        `host` is the container's IP address, or "container:ID" to share another container's network. `allowed` lists
        the only Linux capabilities that the container gets, or is None for Docker's defaults.
        """
        api, network = self._client.api, host if host.startswith("container:") else self._subnet.name
        # without an init process, the program would be process 1, which ignores SIGTERM by default
        config: dict[str, Any] = {"binds": list(binds), "network_mode": network, "init": True}
        config["log_config"] = {"type": "json-file"}
        if allowed is not None:
            config |= {"cap_drop": ["ALL"], "cap_add": list(allowed), "security_opt": ["no-new-privileges"]}
        with engine_errors():
            if network != host:
                endpoint = api.create_endpoint_config(ipv4_address=host)
                settings = {"hostname": name, "networking_config": {"EndpointsConfig": {network: endpoint}}, **settings}
            created = api.create_container(
                image,
                name=self._label.name(name),
                labels=self._label.labels,
                healthcheck={"test": ["NONE"]},  # the harness checks more often
                host_config=api.create_host_config(**config),
                **settings,
            )
            container = self._client.containers.get(created["Id"])
            container.start()
        return container

    def _pull(self) -> dict[str, str]:
        """Pull the nodes' image if it is missing. Return its digest as "image", and Docker's version as "engine"."""
        from docker.errors import ImageNotFound

        try:
            with engine_errors():
                try:
                    image = self._client.images.get(self._image)
                except ImageNotFound:
                    image = self._client.images.pull(self._image)
                return {"engine": f"Docker {self._client.version()['Version']}", "image": str(image.id)}
        except HarnessError as error:
            raise HarnessError(f"the image {self._image!r} is missing, and cannot be pulled: {error}") from None

    def _remove(self) -> None:
        remove(self._client, self._label.run)
        if left := left_by(self._client, self._label.run).containers:
            raise HarnessError(f"containers are left at the engine: {', '.join(left)}")


class FilteredCluster(DockerCluster):
    """A Docker cluster in which the kernel's packet filter injects network faults, for any protocol.

    Each node shares the network of a second container, its machine (`machine.py`), which holds the filter rules. A
    packet filter can neither delay nor end a connection, so runs that need such faults use the proxies instead.
    """

    lacks = (Capability.SIMULATION,)

    async def _open(self) -> dict[str, dict[str, Address]]:
        addresses = await super()._open()
        self._machine_image = await to_completion(self._find_machine_image)
        self._machines: dict[str, Machine] = {}
        ports = [address.port for address in addresses[self.nodes[0]].values()]
        self._packets = PacketFilter(self._machines, [*ports, ECHO_PORT])
        return addresses

    async def _equip(self, node: Node) -> None:
        container = await to_completion(lambda: self._launch_machine(node))
        machine = self._machines[node.name] = Machine(node.name, node.address.host, container)
        self._cleanup.callback(machine.close)
        await machine.until_up()
        if not self._is_proxied:
            machine.run("count_packets", [host for host in self._hosts.values() if host != machine.host])
        await super()._equip(node)

    def wire(self, source: str, target: str) -> Wire:
        return super().wire(source, target) if self._is_proxied else FilteredWire(source, target, self._packets)

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        if self._is_proxied:
            return await super().probe_link(source, target, timeout_s)
        address, path = self.system.cluster[target].address, self.system.probe_path
        port = address.port if path else ECHO_PORT
        return ProbeResult(*await self._machines[source].ask("probe", address.host, port, path or "/", timeout_s))

    def is_bypassed(self, links: Collection[Link]) -> bool:
        if self._is_proxied or self.system.probe_path:
            return super().is_bypassed(links)
        return not any(self._packets.is_used(*link) for link in links)

    def lose(self, source: str, target: str, share: float) -> None:
        self._packets.lose(source, target, share)

    def lost_packets(self, links: Collection[Link]) -> int | None:
        return None if self._is_proxied else sum(self._packets.lost_packets(*link) for link in links)

    @property
    def _is_proxied(self) -> bool:
        return Capability.PROXIES in self._needs

    def _network_of(self, node: Node) -> str:
        return self._machines[node.name].network_mode

    def _find_machine_image(self) -> str:
        from tracegen.backends.docker.images import machine_image  # late: its libraries are optional

        return self.system.container.machine_image or machine_image(self._client, lambda _: None)

    def _launch_machine(self, node: Node, *binds: str) -> "Container":
        return self._launch(
            f"{node.name}-machine",
            self._machine_image,
            node.address.host,
            [f"{AGENT}:{AGENT}:ro", *binds],
            ("NET_ADMIN", "NET_RAW", "DAC_OVERRIDE", "CHOWN", "FOWNER"),
            entrypoint=["python3", str(AGENT)],
            user="0",
            hostname=node.name,
        )


class MachineCluster(FilteredCluster):
    """A `FilteredCluster` that uses small tmpfs volumes instead of FUSE for disks that a fault must fill up.

    It is used if the system sets `container.machine_image`. Each volume is also mounted in the node's machine, a second
    container that outlives restarts of the node.
    """

    _FUSE_PROVIDES: ClassVar = {Capability.VOLATILE_DISK, Capability.SLOW_DISK}

    async def _open(self) -> dict[str, dict[str, Address]]:
        self._volumes: dict[str, VolumeDisk] = {}
        return await super()._open()

    async def _equip(self, node: Node) -> None:
        await super()._equip(node)
        if Capability.FILLABLE_DISK in self._needs:
            self._volumes[node.name] = VolumeDisk(self._machines[node.name], str(node.data))

    def disk(self, node: str) -> object:
        return self._volumes.get(node) or super().disk(node)

    async def _on_disk(self, node: str, command: Callable[..., T], *arguments: object) -> T:
        if node not in self._volumes:
            return await super()._on_disk(node, command, *arguments)
        disk = str(self.system.cluster[node].data)
        return cast(T, await self._machines[node].ask(command.__name__, disk, *arguments))

    def _disk_of(self, node: Node) -> str:
        return self._label.name(f"{node.name}-disk") if Capability.FILLABLE_DISK in self._needs else str(node.data)

    def _launch_machine(self, node: Node, *binds: str) -> "Container":
        if Capability.FILLABLE_DISK in self._needs:
            mount = "size={},uid={},gid={},mode=0700".format(VOLUME_BYTES, *self._user)
            options = {"type": "tmpfs", "device": "tmpfs", "o": mount}
            with engine_errors():
                self._client.api.create_volume(self._disk_of(node), "local", options, self._label.labels)
            binds += (f"{self._disk_of(node)}:{node.data}",)
        return super()._launch_machine(node, *binds)
