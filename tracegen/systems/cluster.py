"""The running nodes of a plug-in, with the methods of `backend.face.Cluster` that the general nemeses use."""

import asyncio
import os
import pwd
import shutil
import signal
import time
from collections.abc import AsyncIterator, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

from tracegen.backends.disk.copies import empty
from tracegen.backends.disk.power import PoweredDisk, powered_disk
from tracegen.backends.disk.throttle import Throttle, throttle_of
from tracegen.backends.docker.clock import NodeClock
from tracegen.backends.probing import is_reset
from tracegen.core.cluster import Crossing, NodeState, Wire
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import all_started
from tracegen.core.run_paths import RunPaths, last_lines
from tracegen.core.system import Node, System
from tracegen.systems.calling import call
from tracegen.systems.hosts import Hosts, hosts_for
from tracegen.systems.network import Network
from tracegen.systems.processes import Runner

NEED_FUSE: Final = frozenset({"disk_full", "slow_disk", "power_cut"})
NEED_FAKETIME: Final = frozenset({"clock_jump", "clock_skew"})
POLL_S: Final = 0.1


@asynccontextmanager
async def running(
    system: System, run_paths: RunPaths, faults: Collection[str], *, keep: bool = False
) -> AsyncIterator["SystemCluster"]:
    """Start a system, equipped for these faults; at the end, stop it and delete its data unless `keep`.

    The proxies between its nodes run on the caller's event loop. Raises HarnessError if it does not start.
    """
    run_paths = RunPaths(run_paths.root.absolute())
    try:
        run_paths.make()
    except OSError as error:
        raise HarnessError(f"cannot create {run_paths.root}: {error.strerror}; choose another directory") from None
    async with AsyncExitStack() as cleanup:
        for directory in () if keep else (run_paths.disks, run_paths.platters):
            cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
        cluster = SystemCluster(system, run_paths, await cleanup.enter_async_context(hosts_for(system)))
        cleanup.push_async_callback(cluster.stop)
        await cluster.start(faults)
        yield cluster


class SystemCluster:
    """Made by `running`. `system.cluster[name].address` is where clients reach a node."""

    def __init__(self, system: System, run_paths: RunPaths, hosts: Hosts) -> None:
        self.system = system
        self.nodes = tuple(system.running_at or system.nodes)
        """The nodes in service: neither helpers nor retired ones."""
        self.network = Network(self.members, hosts.identify)
        self.crashes: list[str] = []
        """One entry for each time that a node ended by itself, with its last log lines."""
        self._run_paths = run_paths
        self._hosts = hosts
        self._runners: dict[str, Runner] = {}
        self._started: set[str] = set()
        self._disks: dict[str, PoweredDisk] = {}
        self._clocks: dict[str, NodeClock] = {}

    @property
    def members(self) -> tuple[str, ...]:
        return (*self.nodes, *self.system.helpers)

    async def start(self, faults: Collection[str]) -> None:
        await self.network.open()
        self.system.cluster = {name: await self._provide(name, faults) for name in self.members}
        start = self._until_ready if self.system.running_at else self.start_node
        for names in [(name,) for name in self.members] if self.system.starts_in_order else [self.members]:
            try:
                async with asyncio.TaskGroup() as starts:
                    for name in names:
                        starts.create_task(start(name))
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
        await call(self.system.set_up)

    async def stop(self) -> None:
        try:
            await asyncio.gather(*map(self.kill, tuple(self._started)))
        finally:
            self.network.close()
            await asyncio.gather(*(disk.unmount() for disk in self._disks.values()))

    async def repair(self) -> None:
        """Open all links, resume paused nodes, and start those that are down. Raises HarnessError."""
        self.network.heal()
        for name in self.members:
            if self.state(name) == "paused":
                self.resume(name)
        await all_started(self.start_node(name) for name in self.members if self.state(name) == "gone")

    async def start_node(self, node: str) -> None:
        if self.state(node) != "gone":
            raise HarnessError(f"{node} runs already; it cannot be started")
        if node in self._started:
            await self.kill(node)  # records the crash, and ends the processes that it has left
        described = self.system.cluster[node]
        await call(self.system.prepare, described)
        command = await call(self.system.command, described)
        if not isinstance(command, list | tuple):
            raise HarnessError(f"the command of {node} is {command!r}; return a list of arguments")
        clock = self._clocks[node].local_environment() if node in self._clocks else {}
        environment = {**clock, **await call(self.system.environment, described)}
        await self._runner(node).start([str(part) for part in command], environment)
        self._started.add(node)
        await self._until_ready(node)

    async def kill(self, node: str) -> int:
        return await self._end(node, signal.SIGKILL)

    async def terminate(self, node: str) -> int:
        return await self._end(node, self.system.stop_signal)

    def pause(self, node: str) -> None:
        self._runner(node).pause()

    def resume(self, node: str) -> None:
        self._runner(node).resume()

    def state(self, node: str) -> NodeState:
        return "running" if node in self.system.running_at else self._runner(node).state()

    def wire(self, source: str, target: str) -> Wire:
        return self.network.wires[source, target]

    async def try_link(self, source: str, target: str, timeout_s: float) -> Crossing:
        return await self.network.probe(source, target, timeout_s)

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        return await is_reset(self.network.probe_address(source, target), timeout_s)

    def disk(self, node: str) -> Throttle:
        return throttle_of(self._run_paths.platters / node)

    async def lose_disk(self, node: str) -> int:
        if self.state(node) != "gone":
            raise HarnessError(f"{node} still runs: its disk cannot be replaced")
        return await asyncio.to_thread(empty, self.system.cluster[node].data)

    async def cut_power(self, node: str) -> int:
        self._disks[node].hold()
        await self.kill(node)
        return await self._disks[node].cut()

    def set_skew_ms(self, node: str, skew_ms: float) -> None:
        self._clocks[node].set_skew_ms(skew_ms)

    async def stamped_skew_ms(self, node: str) -> float | None:
        reported_s = await call(self.system.wall_clock_s, self.system.cluster[node])
        if reported_s is None:
            raise HarnessError(f"the plug-in does not report the time of {node}; give it `wall_clock_s`")
        return (reported_s - time.time()) * 1000

    async def _provide(self, name: str, faults: Collection[str]) -> Node:
        """Give a node its addresses, directories, disk and clock."""
        run_paths, owner = self._run_paths, _owner(self.system)
        listen = self._hosts.addresses(name)
        advertised = {port: await self.network.advertise(name, at, self._hosts.gateway) for port, at in listen.items()}
        home = run_paths.config(name).with_suffix("")
        number = self.members.index(name) + 1
        node = Node(
            name, number, listen, advertised, run_paths.disks / name, home, run_paths.log(name), run_paths.traces
        )
        if name in self.nodes and NEED_FUSE.intersection(faults):
            self._disks[name] = powered_disk(run_paths, name)
            await self._disks[name].mount(owner)
        for directory in (node.data, node.home, node.traces):
            directory.mkdir(exist_ok=True)
            if owner is not None:
                os.chown(directory, *owner)
        node.data.chmod(0o700)
        if name in self.nodes and NEED_FAKETIME.intersection(faults):
            self._clocks[name] = NodeClock(home / "clock")
        if (runner := self._hosts.runner(node, owner)) is not None:
            self._runners[name] = runner
        return node

    def _runner(self, node: str) -> Runner:
        if node not in self._runners:
            raise HarnessError(f"{node!r} is not a node that the harness has started")
        return self._runners[node]

    async def _end(self, node: str, number: signal.Signals) -> int:
        has_crashed = node in self._started and self.state(node) == "gone"
        code = await self._runner(node).end(number)
        self._started.discard(node)
        if has_crashed:
            self.crashes.append(f"{node} ended by itself with exit code {code}{last_lines(self._run_paths.log(node))}")
        return code

    async def _until_ready(self, name: str) -> None:
        node, ready_s = self.system.cluster[name], self.system.ready_s
        end_s = time.monotonic() + ready_s
        reason = "its check of readiness fails"
        while time.monotonic() < end_s:
            if self.state(name) == "gone":
                await self.kill(name)
                raise HarnessError(f"a node does not start, or does not stay in the foreground: {self.crashes.pop()}")
            try:
                if await call(self.system.is_ready, node, timeout_s=ready_s):
                    return
            except HarnessError as error:
                reason = str(error)
            await asyncio.sleep(POLL_S)
        raise HarnessError(f"{name} at {node.address} is not ready after {ready_s:g} s: {reason}{last_lines(node.log)}")


def _owner(system: System) -> tuple[int, int] | None:
    """The ids of the nodes' user and group, unless they are the harness's."""
    if system.user is None or os.getuid() != 0:
        return None
    try:
        entry = pwd.getpwnam(system.user)
    except KeyError:
        raise HarnessError(f"the plug-in's user is {system.user!r}, who does not exist on this machine") from None
    return entry.pw_uid, entry.pw_gid
