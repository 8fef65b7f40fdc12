"""The code that the process backend and the Docker backend share to run real nodes of any system.

The harness uses only a node's command line, files, ports and signals. Nodes die with the harness, however it ends.
"""

import asyncio
import os
import platform
import pwd
import shutil
import signal
import time
from abc import abstractmethod
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import replace
from importlib import metadata
from typing import ClassVar, Final, Protocol, TypeVar

from tracegen.backends import agent
from tracegen.backends.clock import NodeClock
from tracegen.backends.disk.power import PoweredDisk, powered_disk
from tracegen.backends.disk.throttle import throttle_of
from tracegen.backends.network import ProxyNetwork
from tracegen.backends.proxy import HOST
from tracegen.clients.http import HttpConnection
from tracegen.core.calling import call, together
from tracegen.core.cluster import (
    ControlledOrigin,
    ExistingObject,
    Link,
    NodeState,
    PluginCluster,
    ProbeResult,
    Upgrades,
    Wire,
)
from tracegen.core.errors import HarnessError, HitByAnotherFault, NoEffect, NotReady
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths, last_lines
from tracegen.core.system import Address, Membership, Node, System

POLL_S: Final = 0.05
STOP_TIMEOUT_S: Final = 15.0
CLEAN_EXIT_TIMEOUT_S: Final = 60.0
"""The time that a node has to exit before it is killed, if its system sets `exits_cleanly`.

This is longer than `STOP_TIMEOUT_S`, because having to kill such a node is reported as a problem of the run.
"""
EXIT_DELAY_S: Final = 5.0
"""The time after a fault, such as a full disk, within which a node that it has hit may still exit because of it."""
LAST_EXIT_S: Final = 0.1
"""The time that the harness waits before it kills the nodes, so that it notices a crash at the last request."""
_CRASH_SIGNALS: Final = (signal.SIGABRT, signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGTRAP)
_CRASH_CODES: Final = {code for number in _CRASH_SIGNALS for code in (-number, 128 + number)}
"""The exit codes that mean a crash even while a node starts or stops. A shell reports 128 + the signal."""
T = TypeVar("T")


class NodeRunner(Protocol):
    """The interface for starting, pausing and stopping one node, which runs as processes or as a container."""

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start the node, without waiting until it is ready. The node may be started again after `end`."""

    async def end(self, number: signal.Signals, timeout_s: float) -> int:
        """Send a signal to the node and wait for it to exit. Kill the node if it still runs after `timeout_s`.

        Returns:
            The exit code, or the negated number of the signal that ended the node.
        """

    def pause(self) -> None: ...

    def resume(self) -> None: ...

    def state(self) -> NodeState: ...

    def exit_code(self) -> int | None:
        """Return the exit code of a node that has ended by itself, negative if a signal ended it.

        The implementation must ensure that the node's log file is complete when this method returns.
        """


class RealCluster(PluginCluster):
    """The base class of clusters whose nodes are real programs, as opposed to simulated ones.

    Args:
        system: The plug-in that describes how to run the nodes.
        run_paths: The layout of the run's directory.
        needs: The capabilities that the run's faults require. FUSE disks and adjustable clocks are set up only if they
            are needed.
        keep: Whether to keep the nodes' data directories when the cluster stops.
    """

    lacks: ClassVar[Collection[Capability]]
    _FUSE_PROVIDES: ClassVar = {Capability.VOLATILE_DISK, Capability.FILLABLE_DISK, Capability.SLOW_DISK}

    def __init__(
        self, system: System, run_paths: RunPaths, needs: Collection[Capability] = (), *, keep: bool = False
    ) -> None:
        super().__init__(system.node_names, system.helpers)
        self.system = system
        self._names = (*self.members, *system.spare_nodes)
        """The names of all members and spare nodes, each of which gets addresses and directories."""
        system.membership = Membership(self.nodes, self.nodes)
        self.gateway = HOST
        """The IP address at which nodes reach the harness's proxies."""
        self._paths = RunPaths(run_paths.root.absolute())
        self._needs = frozenset(needs)
        self._keep = keep
        self._owner = _owner(system)
        self._cleanup = AsyncExitStack()
        self._network = ProxyNetwork(self._names, self._identify, system.probe_path)
        self._origin: ControlledOrigin | None = None
        self._runners: dict[str, NodeRunner] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)
        """A lock for each node, so that overlapping faults cannot start or stop the node at the same time."""
        self._started: set[str] = set()
        """The nodes that the harness has started, and not yet ended."""
        self._may_die: set[str] = set()
        """The nodes that were asked to stop, or that the kernel may kill."""
        self._starting: set[str] = set()
        """The nodes that have not been ready since their last start."""
        self._reported: set[str] = set()
        """The nodes that have ended by themselves since their last start, and have been reported."""
        self._fatal_faults: dict[str, Collection[str]] = {}
        """The targets of each active fault that may end them, by the fault's name."""
        self._last_fatal_fault: dict[str, str] = {}
        """The name of such a fault that has hit a node's current process in the last `EXIT_DELAY_S`, by node."""
        self._crashes: list[str] = []
        self._disks: dict[str, PoweredDisk] = {}
        self._clocks: dict[str, NodeClock] = {}

    @abstractmethod
    async def _open(self) -> dict[str, dict[str, Address]]:
        """Acquire the backend's resources, and return the addresses to listen on, by node name and then port name."""

    async def _equip(self, node: Node) -> None:
        """Add the node's runner to `_runners`."""

    def _identify(self, source: Address, proxy: Address) -> str | None:
        """Return the name of the node that has connected from `source` to `proxy`, or None if it was not a node."""
        return None

    @property
    def origin(self) -> ControlledOrigin | None:
        return self._origin

    @property
    def upgrades(self) -> Upgrades:
        upgrades = self.system.harness_extension.upgrades
        assert upgrades is not None
        return upgrades(self)

    async def start(self, existing: Sequence[ExistingObject] = ()) -> None:
        paths, system = self._paths, self.system
        paths.make()
        for directory in () if self._keep else (paths.disks, paths.copies, paths.backing_stores):
            self._cleanup.push_async_callback(asyncio.to_thread, shutil.rmtree, directory, ignore_errors=True)
        self._cleanup.push_async_callback(self._unmount)
        addresses = await self._open()
        self._cleanup.callback(self._network.close)
        await self._network.open(addresses, self.gateway, same_ports=system.same_ports)
        nodes = await together(self._provide(name, addresses) for name in self._names)
        system.cluster = {node.name: node for node in nodes}
        self._origin = await self._cleanup.enter_async_context(system.harness_extension.running_origin(self, existing))
        for names in [(name,) for name in self.members] if system.starts_in_order else [self.members]:
            await together(map(self.start_node, names))
        await call(system.set_up)

    async def stop(self) -> list[str]:
        async with self._cleanup:
            try:
                if self._started and not self.system.exits_cleanly:  # or the exit codes show a crash
                    await asyncio.sleep(LAST_EXIT_S)
                    self.unexpected_deaths()
            finally:
                problems = await asyncio.gather(*map(self._stop_node, sorted(self._started)))
        return [problem for problem in problems if problem]

    def retire(self, node: str) -> None:
        super().retire(node)
        self.unready.discard(node)
        self.system.membership = replace(self.system.membership, in_service=self.nodes)

    def reinstate(self, node: str) -> None:
        """Add a retired node or a spare node to the list of nodes in service, without starting it."""
        self._nodes = tuple(name for name in self._names if name == node or name in self._nodes)
        self.system.membership = replace(self.system.membership, in_service=self.nodes)

    def connection(self, node: str) -> HttpConnection:
        return HttpConnection(*self.system.cluster[node].address)

    async def start_node(self, node: str) -> None:
        """Start a stopped node, and wait until it is ready.

        A node whose files a fault has damaged is allowed to refuse to start. It is then taken out of service, and the
        run continues with a note, provided that another node is left.

        Raises:
            HitByAnotherFault: The node is already running, or another fault stopped it during startup.
            HarnessError: The node exited, or was not ready in time.
        """
        described = self.system.cluster[node]
        async with self._locks[node]:
            if self.state(node) != "gone":
                raise HitByAnotherFault(f"{node} is already running; it cannot be started")
            if node in self._started:
                self._notice_death(node)
                await self._end(node, signal.SIGKILL)  # the processes that it has left
            await call(self.system.prepare, described)
            command = await call(self.system.command, described)
            if not isinstance(command, list | tuple):
                raise HarnessError(f"the command of {node} is {command!r}; return a list of arguments")
            clock = self._clocks[node].environment if node in self._clocks else {}
            environment = {**clock, **await call(self.system.environment, described)}
            await self._runners[node].start([str(part) for part in command], environment)
            self._started.add(node)
            self._starting.add(node)
            self._may_die.discard(node)
            self._reported.discard(node)
            self._last_fatal_fault.pop(node, None)
        try:
            await self.until_ready(node)
        except HarnessError as error:
            if node not in self.damaged or isinstance(error, HitByAnotherFault):
                raise
            await self._give_up(node, str(error))

    async def until_ready(self, node: str) -> None:
        self.unready.discard(node)
        try:
            await self._poll_readiness(node)
        except NotReady:
            self.unready.add(node)
            raise
        finally:
            if node not in self.unready:
                self._starting.discard(node)

    async def kill(self, node: str) -> int:
        return await self._signal(node, signal.SIGKILL)

    async def halt(self, node: str) -> None:
        """Kill any remaining processes of a node. Unlike `kill`, this also accepts a node that has already ended."""
        async with self._locks[node]:
            if node in self._started:
                await self._end(node, signal.SIGKILL)

    async def terminate(self, node: str) -> int:
        number = self.system.stop_signal
        code = await self._signal(node, number)
        return 0 if code in (-number, 128 + number) and not self.system.exits_cleanly else code

    def pause(self, node: str) -> None:
        self._live_runner(node).pause()

    def resume(self, node: str) -> None:
        if self.state(node) != "gone":
            self._live_runner(node).resume()

    def state(self, node: str) -> NodeState:
        return self._runners[node].state() if node in self._runners else "gone"

    def unexpected_deaths(self) -> list[str]:
        for node in sorted(self._started):
            self._notice_death(node)
        return list(self._crashes)

    @contextmanager
    def may_end(self, nodes: Collection[str], fault: str) -> Iterator[None]:
        if self.system.exits_cleanly:
            yield
            return
        self.unexpected_deaths()  # the fault does not explain earlier ones
        self._fatal_faults[fault] = nodes
        try:
            yield
        finally:
            self._last_fatal_fault |= dict.fromkeys(self._fatal_faults.pop(fault), fault)
            asyncio.get_running_loop().call_later(EXIT_DELAY_S, self._forget_fatal_fault, fault)

    def versions(self) -> dict[str, str]:
        versions = {"python": platform.python_version(), "system": platform.platform(terse=True)}
        with suppress(metadata.PackageNotFoundError):
            versions["amberio"] = metadata.version("amberio")
        return versions

    def wire(self, source: str, target: str) -> Wire:
        return self._network.wires[source, target]

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        return await self._network.probe(source, target, timeout_s)

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        return await self._network.is_reset(source, target, timeout_s)

    def is_bypassed(self, links: Collection[Link]) -> bool:
        return self._network.is_bypassed(links)

    def disk(self, node: str) -> object:
        return throttle_of(self._paths.backing_stores / node)

    async def cut_power(self, node: str) -> int:
        self._disks[node].hold()
        await self.kill(node)
        return await self._disks[node].cut()

    async def make_part_unreadable(self, node: str) -> bool:
        return await self._disks[node].make_part_unreadable()

    async def lose_disk(self, node: str) -> int:
        if self.state(node) != "gone":
            raise HarnessError(f"{node} still runs: its disk cannot be replaced")
        self.damaged.discard(node)
        return await self._on_disk(node, agent.wipe)

    async def copy_disk(self, node: str) -> None:
        if is_there := self.state(node) != "gone":
            self.pause(node)
        try:
            await self._on_disk(node, agent.back_up, str(self._paths.copies / node))
        finally:
            if is_there:
                self.resume(node)

    async def restore_disk(self, node: str) -> int:
        return await self._on_disk(node, agent.restore, str(self._paths.copies / node))

    async def damage_file(self, node: str, how: str, pattern: str, seed: str) -> str:
        patterns = [pattern] if pattern else list(self.system.data_files)
        done = await self._on_disk(node, agent.damage_file, str(self._paths.copies / node), how, patterns, seed)
        if not done:
            wanted = "has changed" if how == "rollback" else "has any content"
            raise NoEffect(f"{node} has no file that matches {' or '.join(patterns)} and {wanted}")
        self.damaged.add(node)
        return done

    async def corrupt_table_rows(self, node: str, seed: str, table: str) -> int:
        return await self._on_disk(node, agent.corrupt_table_rows, seed, table)

    def set_skew_ms(self, node: str, skew_ms: float) -> None:
        self._clocks[node].set_skew_ms(skew_ms)

    async def stamped_skew_ms(self, node: str) -> float | None:
        try:
            reported_s = await call(self.system.wall_clock_s, self.system.cluster[node])
        except HarnessError:  # it may respond the next time
            return None
        if reported_s is None:
            raise HarnessError(f"the plug-in does not report the time of {node}; give it `wall_clock_s`")
        return (reported_s - time.time()) * 1000

    async def _on_disk(self, node: str, command: Callable[..., T], *arguments: object) -> T:
        try:
            return await asyncio.to_thread(command, str(self.system.cluster[node].data), *arguments)
        except OSError as error:
            raise HarnessError(f"{command.__name__} failed in the data directory of {node}: {error}") from None

    async def _provide(self, name: str, addresses: Mapping[str, Mapping[str, Address]]) -> Node:
        """Give a node its addresses, directories, disk, clock and runner."""
        paths = self._paths
        node = Node(
            name=name,
            number=self._names.index(name) + 1,
            listen=addresses[name],
            advertised=self._network.advertised[name] if self._is_proxied else addresses[name],
            routes=self._network.routes(name) if self._is_proxied else {},
            data=paths.disks / name,
            home=paths.home(name),
            log=paths.log(name),
            traces=paths.traces,
        )
        if name not in self._helpers and self._FUSE_PROVIDES & self._needs:
            self._disks[name] = powered_disk(paths, name)
            await self._disks[name].mount(self._owner)
        for directory in (node.data, node.home, node.traces):
            directory.mkdir(exist_ok=True)
            if self._owner is not None:
                os.chown(directory, *self._owner)
        node.data.chmod(0o700)
        if name not in self._helpers and Capability.CLOCK in self._needs:
            self._clocks[name] = NodeClock(node.home / "clock", self.system.container.faketime)
        await self._equip(node)
        return node

    @property
    def _is_proxied(self) -> bool:
        return True

    async def _unmount(self) -> None:
        await asyncio.gather(*(disk.unmount() for disk in self._disks.values()))

    def _live_runner(self, node: str) -> NodeRunner:
        if node not in self._runners:
            raise HarnessError(f"{node!r} is not a node that the harness has started")
        if self.state(node) == "gone":
            raise HarnessError(f"{node} is gone: it cannot get a signal")
        return self._runners[node]

    async def _signal(self, node: str, number: signal.Signals) -> int:
        async with self._locks[node]:
            self._live_runner(node)
            return await self._end(node, number)

    async def _end(self, node: str, number: signal.Signals) -> int:
        was_expected = node in self._may_die | self._reported
        self._may_die.add(node)
        timeout_s = CLEAN_EXIT_TIMEOUT_S if self.system.exits_cleanly else STOP_TIMEOUT_S
        code = await self._runners[node].end(number, timeout_s)
        self._started.discard(node)
        if code in _CRASH_CODES and not was_expected:
            self._report_death(node, code)
        return code

    async def _stop_node(self, node: str) -> str:
        """Stop a node at the end of the run. Return a message if it had to exit cleanly but did not, or else ""."""
        if not self.system.exits_cleanly or node in (*self._helpers, *self._may_die, *self._reported, *self.damaged):
            await self._end(node, signal.SIGKILL)
            return ""
        if self.state(node) == "paused":
            self.resume(node)  # or it would not react to the signal
        code = await self._end(node, self.system.stop_signal)
        return f"{node} ended with exit code {code}{last_lines(self._paths.log(node))}" if code else ""

    async def _give_up(self, node: str, reason: str) -> None:
        if self.state(node) == "gone":
            reason = self._death(node, self._runners[node].exit_code())
        if self.nodes == (node,):
            raise HarnessError(f"{node} does not start with a damaged file, and no node is left to check: {reason}")
        self.retire(node)
        self._reported.add(node)
        await self.halt(node)
        self.notes[f"{node} does not start with a damaged file, so the run went on without it: {reason}"] = None

    def _forget_fatal_fault(self, fault: str) -> None:
        for node in [node for node, last in self._last_fatal_fault.items() if last == fault]:
            self._notice_death(node)
            del self._last_fatal_fault[node]

    def _notice_death(self, node: str) -> None:
        """Report a node that has ended by itself. A failed start is left to `RunContext.repair`, unless it crashed."""
        if node in self._started - self._may_die - self._reported and self.state(node) == "gone":
            code = self._runners[node].exit_code()
            if node not in self._starting or code in _CRASH_CODES:
                self._report_death(node, code)

    def _report_death(self, node: str, code: int | None) -> None:
        self._reported.add(node)
        active = (fault for fault, nodes in self._fatal_faults.items() if node in nodes)
        if node in self.damaged:
            self.notes[f"with a damaged file, {self._death(node, code)}"] = None
        elif fault := next(active, self._last_fatal_fault.get(node)):
            self.notes[f"hit by {fault}, {self._death(node, code)}"] = None
        else:
            self._crashes.append(self._death(node, code))

    def _death(self, node: str, code: int | None) -> str:
        return f"{node} ended by itself with exit code {code}{last_lines(self._paths.log(node))}"

    async def _poll_readiness(self, name: str) -> None:
        node, ready_s = self.system.cluster[name], self.system.ready_s
        end_s = time.monotonic() + ready_s
        reason = "its readiness check fails"
        while time.monotonic() < end_s:
            if name in self._may_die:
                raise HitByAnotherFault(f"{name} was stopped during startup")
            if self.state(name) == "gone":
                death = self._death(name, self._runners[name].exit_code())
                raise NotReady(f"a node does not start, or does not stay in the foreground: {death}")
            try:
                if await call(self.system.is_ready, node, timeout_s=ready_s):
                    return
            except HarnessError as error:
                reason = str(error)
            await asyncio.sleep(POLL_S)
        raise NotReady(f"{name} at {node.address} is not ready after {ready_s:g} s: {reason}{last_lines(node.log)}")


class RemoteCluster(RealCluster):
    """A cluster that already runs at the addresses in `System.running_at`.

    The harness neither starts its nodes nor injects faults into them.
    """

    async def _open(self) -> dict[str, dict[str, Address]]:
        return {node: {self.system.ports[0]: self._address(node)} for node in self._names}

    async def start_node(self, node: str) -> None:
        await self.until_ready(node)

    def state(self, node: str) -> NodeState:
        return "running"

    @property
    def _is_proxied(self) -> bool:
        return False

    def _address(self, node: str) -> Address:
        address = self.system.running_at.get(node, "")
        host, _, port = address.rpartition(":")
        if not host or "/" in host or not port.isdecimal():
            raise HarnessError(f"running_at has {address!r} for {node}; use HOST:PORT, such as 10.0.0.5:2379")
        return Address(host, int(port))


def _owner(system: System) -> tuple[int, int] | None:
    """Return the user id and group id under which nodes run, or None if they run as the harness's own user."""
    if system.user is None or os.getuid() != 0:
        return None
    if system.user.isdecimal():
        return int(system.user), int(system.user)
    try:
        entry = pwd.getpwnam(system.user)
    except KeyError:
        raise HarnessError(f"the plug-in's user is {system.user!r}, who does not exist on this machine") from None
    return entry.pw_uid, entry.pw_gid
