"""Runs a node as a tree of processes on this machine. Linux only: the tree and its state are read from /proc."""

import asyncio
import os
import signal
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from tracegen.backends.sockets import has_socket
from tracegen.backends.spawning import spawn
from tracegen.core.cluster import NodeState
from tracegen.core.errors import HarnessError
from tracegen.core.system import Node

GRACE_S: Final = 15.0
STOPPED_S: Final = 1.0
POLL_S: Final = 0.01


class Runner(Protocol):
    """Runs one node, as processes or as a container."""

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None: ...

    async def end(self, number: signal.Signals) -> int:
        """Send this signal, and kill the node if that is not enough. Returns the exit code, negative for a signal."""

    def pause(self) -> None: ...

    def resume(self) -> None: ...

    def state(self) -> NodeState: ...


class ProcessTree:
    """See `Runner`. Signals reach all descendants: a command may be a script, and workers may start own sessions."""

    def __init__(self, node: Node, owner: tuple[int, int] | None) -> None:
        self._node = node
        self._owner = owner
        self._root: asyncio.subprocess.Process | None = None
        self._is_ended = True
        self._known: dict[int, _Status] = {}
        """The members at the last look. They remain members if their parent ends."""

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        if not command:
            raise HarnessError(f"{self._node.name} cannot be started: give a `command`, an `image`, or `running_at`")
        with self._node.log.open("ab") as log:
            self._root = await spawn(command, log, variables=environment, cwd=self._node.home, owner=self._owner)
        self._is_ended = False

    async def end(self, number: signal.Signals) -> int:
        assert self._root is not None
        if number != signal.SIGKILL:
            asked = [pid for pid in self._members() if self._known[pid].session == self._root.pid]
            with suppress(ProcessLookupError, TimeoutError):
                os.killpg(self._root.pid, number)
                async with asyncio.timeout(GRACE_S):
                    await _until_gone(asked)
        self._signal(signal.SIGSTOP)  # so that no process forks, or reacts to the death of another
        killed = self._signal(signal.SIGKILL)
        try:
            async with asyncio.timeout(GRACE_S):
                await _until_gone(killed)
                self._is_ended = True
                return await self._root.wait()
        except TimeoutError:
            raise HarnessError(f"{self._node.name} still runs {GRACE_S:g} s after SIGKILL") from None

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)
        end_s = time.monotonic() + STOPPED_S
        while self.state() == "running" and time.monotonic() < end_s:  # it stops when it is next scheduled
            time.sleep(POLL_S)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def state(self) -> NodeState:
        if self._root is None or self._root.returncode is not None or (status := _status(self._root.pid)) is None:
            return "gone"
        return "paused" if status.is_stopped else "running"

    def has_socket(self, inode: int, *, descendants: bool) -> bool:
        """Does the first process have this socket open? With `descendants`, which takes longer: does any?"""
        if self._root is None or self._is_ended:
            return False
        return any(has_socket(pid, inode) for pid in (self._members() if descendants else (self._root.pid,)))

    def _signal(self, number: signal.Signals) -> set[int]:
        members = self._members()
        for pid in sorted(members):
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        return members

    def _members(self) -> set[int]:
        """The processes of the node's session, and their descendants."""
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
    """None for a process that has ended. See proc(5)."""
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            letter, parent, _group, session, *_, started = file.read().rpartition(b")")[2].split()[:20]
    except (OSError, ValueError):
        return None
    return None if letter in b"ZX" else _Status(letter in b"Tt", int(parent), int(session), int(started))
