"""The process backend, which runs each node as a tree of processes on this machine.

The backend works only on Linux, because it reads /proc. It does not need root.
"""

import asyncio
import os
import signal
import socket
import struct
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tracegen.backends.cluster import RealCluster
from tracegen.backends.proxy import HOST
from tracegen.backends.spawning import free_ports, spawn
from tracegen.core.cluster import NodeState
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability
from tracegen.core.system import Address, Node

STOPPED_S: Final = 1.0
POLL_S: Final = 0.01
OTHER_HOST: Final = "127.0.0.2"
"""The loopback address on which nodes listen if their proxies must use the same port numbers."""


# See sock_diag(7). Reading /proc/net/tcp instead would take milliseconds for each connection.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_ANY: Final = 0xFFFFFFFF
_HEADER: Final = struct.Struct("=IHHII")
_INODE_OFFSET: Final = _HEADER.size + 68
_RESPONSE_BYTES: Final = 4096


class ProcessCluster(RealCluster):
    """A cluster whose nodes are processes on this machine.

    All nodes have the same IP address, so the proxies attribute a connection to the process that holds its socket.
    """

    lacks = (Capability.MEMORY, Capability.PACKET_FILTER, Capability.SIMULATION)

    async def _open(self) -> dict[str, dict[str, Address]]:
        self.processes: dict[str, ProcessTree] = {}
        free = free_ports(len(self._names) * len(self.system.ports))
        host = OTHER_HOST if self.system.same_ports else HOST
        return {name: {port: Address(host, free.pop()) for port in self.system.ports} for name in self._names}

    async def _equip(self, node: Node) -> None:
        self._runners[node.name] = self.processes[node.name] = ProcessTree(node.log, node.home, self._owner)

    def _identify(self, source: Address, proxy: Address) -> str | None:
        inode = socket_inode(source, proxy)
        if inode is None or has_socket(os.getpid(), inode):
            return None
        for descendants in (False, True):
            for name, tree in self.processes.items():
                if tree.has_socket(inode, descendants=descendants):
                    return name
        return None


class ProcessTree:
    """A `NodeRunner` that runs a node as a local process and its descendants.

    Pausing and killing reach all descendants, because the command may be a script, and workers may start their own
    sessions.

    Args:
        log: The file to which the node's output is appended.
        home: The working directory, or None for the harness's own.
        owner: The user id and group id to run as, or None for the harness's own.
    """

    def __init__(self, log: Path, home: Path | None = None, owner: tuple[int, int] | None = None) -> None:
        self._log = log
        self._home = home
        self._owner = owner
        self._root: asyncio.subprocess.Process | None = None
        self._is_ended = True
        self._known: dict[int, _Status] = {}
        """The node's processes at the last scan, by pid. A process still belongs to the node after its parent ends."""

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        if not command:
            raise HarnessError(f"{self._log.stem} cannot be started: give a `command`, an `image`, or `running_at`")
        with self._log.open("ab") as log:
            self._root = await spawn(command, log, variables=environment, cwd=self._home, owner=self._owner)
        self._is_ended = False

    async def end(self, number: signal.Signals, timeout_s: float) -> int:
        assert self._root is not None
        if number != signal.SIGKILL:
            asked = [pid for pid in self._members() if self._known[pid].session == self._root.pid]
            with suppress(ProcessLookupError, TimeoutError):
                os.killpg(self._root.pid, number)
                async with asyncio.timeout(timeout_s):
                    await _until_gone(asked)
        self._signal(signal.SIGSTOP)  # so that no process forks, or reacts to the death of another
        killed = self._signal(signal.SIGKILL)
        try:
            async with asyncio.timeout(timeout_s):
                await _until_gone(killed)
                self._is_ended = True
                return await self._root.wait()
        except TimeoutError:
            raise HarnessError(f"{self._log.stem} still runs {timeout_s:g} s after SIGKILL") from None

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)
        end_s = time.monotonic() + STOPPED_S
        while self.state() == "running" and time.monotonic() < end_s:  # it stops when it is next scheduled
            time.sleep(POLL_S)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def state(self) -> NodeState:
        if self._root is None or self._root.returncode is not None:
            return "gone"
        return "paused" if (status := _status(self.pid)) and status.is_stopped else "running"

    def exit_code(self) -> int | None:
        return self._root.returncode if self._root else None

    @property
    def pid(self) -> int:
        """The process id of the node's main process. The node must have been started."""
        assert self._root is not None
        return self._root.pid

    def has_socket(self, inode: int, *, descendants: bool) -> bool:
        """Return whether the node's main process has the socket with this inode open.

        If `descendants` is true, search all processes of the node, which takes longer.
        """
        if self._root is None or self._is_ended:
            return False
        return any(has_socket(pid, inode) for pid in (self._members() if descendants else (self._root.pid,)))

    def _signal(self, number: signal.Signals) -> set[int]:
        if number == signal.SIGSTOP and self.state() != "gone":
            with suppress(ProcessLookupError):
                os.killpg(self.pid, number)  # at once: the scan takes longer than a write
        members = self._members()
        for pid in sorted(members):
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        return members

    def _members(self) -> set[int]:
        """Return the pids of the processes in the node's session, and of their descendants."""
        if self._root is None or self._is_ended:
            return set()
        pids = [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()]
        alive = {pid: status for pid in pids if (status := _status(pid))}
        members = {pid for pid, status in alive.items() if status.session == self._root.pid}
        members |= {pid for pid, was in self._known.items() if pid in alive and alive[pid].started == was.started}
        while children := {pid for pid, status in alive.items() if status.parent in members} - members:
            members |= children
        self._known = {pid: alive[pid] for pid in members}
        return members


async def _until_gone(pids: Collection[int]) -> None:
    while any(map(_status, pids)):  # noqa: ASYNC110  # only children can be awaited
        await asyncio.sleep(POLL_S)


class _Status(NamedTuple):
    is_stopped: bool
    parent: int
    session: int
    started: int  # in ticks; it tells a process from a later one with the same pid


def _status(pid: int) -> _Status | None:
    """Return a process's status from /proc/PID/stat (see proc(5)), or None if the process has ended."""
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            letter, parent, _group, session, *_, started = file.read().rpartition(b")")[2].split()[:20]
    except (OSError, ValueError):
        return None
    return None if letter in b"ZX" else _Status(letter in b"Tt", int(parent), int(session), int(started))


def socket_inode(local: tuple[str, int], remote: tuple[str, int]) -> int | None:
    """Return the inode of the TCP socket between two IPv4 (host, port) pairs, or None if no process has it open."""
    request = (
        struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, _ANY)
        + struct.pack("!HH16s16s", local[1], remote[1], socket.inet_aton(local[0]), socket.inet_aton(remote[0]))
        + struct.pack("=III", 0, _ANY, _ANY)
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + request)
        response = kernel.recv(_RESPONSE_BYTES)
    if _HEADER.unpack_from(response)[1] != _SOCK_DIAG_BY_FAMILY:
        return None
    return int(struct.unpack_from("=I", response, _INODE_OFFSET)[0]) or None


def has_socket(pid: int, inode: int) -> bool:
    """Return whether a process has a socket open. The result is false if it has ended or cannot be inspected."""
    wanted = f"socket:[{inode}]"
    with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
        for descriptor in descriptors:
            with suppress(OSError):  # closed meanwhile
                if os.readlink(descriptor) == wanted:  # noqa: PTH115
                    return True
    return False
