"""Starts processes that end with the harness, however it ends, and finds free ports for them."""

import asyncio
import ctypes
import errno
import os
import random
import signal
import socket
import sys
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from tracegen.backends.proxy import HOST
from tracegen.core.errors import HarnessError
from tracegen.core.host import without_credentials, without_proxies

PORTS_BELOW_EPHEMERAL: Final = 12_000
RESERVED_PORTS_MAX: Final = 256
STARTED_BY: Final = "TRACEGEN_PID"
"""The environment variable by which `kill_orphans` recognises the processes that `spawn` has started."""
_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_reservations: Final[deque[int]] = deque()  # file descriptors, oldest first


async def spawn(
    command: Sequence[str],
    log: IO[bytes],
    *,
    variables: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    owner: tuple[int, int] | None = None,
) -> asyncio.subprocess.Process:
    """Start a process that is killed when the harness ends.

    The process runs in its own session, so that Ctrl-C reaches only the harness, which then stops its nodes.

    Args:
        command: The program and its arguments.
        log: The file that receives the standard output and the standard error.
        variables: Environment variables to add to the harness's own. The user's AWS settings and proxies are not
            inherited, so that a node can reach neither the user's cloud account nor a proxy outside the run.
        cwd: The working directory, or None for the harness's own.
        owner: The user id and group id to run as, or None for the harness's own.

    Raises:
        HarnessError: The program cannot be started.
    """
    try:
        return await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={**without_proxies(without_credentials(os.environ)), **(variables or {}), STARTED_BY: str(os.getpid())},
            cwd=cwd,
            user=owner[0] if owner else None,
            group=owner[1] if owner else None,
            extra_groups=() if owner else None,
            start_new_session=True,
            preexec_fn=die_with_parent,
        )
    except OSError as error:
        raise HarnessError(f"cannot start {command[0]}: {error}") from error


def die_with_parent(number: signal.Signals = signal.SIGKILL) -> None:
    """Ask the kernel to signal the calling process when the thread that started it ends, even by SIGKILL.

    Call this in the child, for example as `preexec_fn`. It has no effect on systems other than Linux.
    """
    if sys.platform == "linux":
        _LIBC.prctl(_PR_SET_PDEATHSIG, number)


def kill_orphans(harness_pid: int) -> None:
    """Kill the descendants of what a dead harness process has started. The kernel has killed only its own children."""
    variable = f"{STARTED_BY}={harness_pid}".encode()
    for pid in filter(str.isdecimal, (each.name for each in Path("/proc").iterdir())):
        with suppress(OSError):  # it has ended, or belongs to another user
            if variable in Path("/proc", pid, "environ").read_bytes().split(b"\0"):
                os.kill(int(pid), signal.SIGKILL)


def free_ports(count: int) -> list[int]:
    """Return `count` free TCP ports of the loopback address, below the kernel's range of ephemeral ports.

    A killed node must find its port free when it restarts, and an outgoing connection could have taken an ephemeral
    port. On Linux, the most recent `RESERVED_PORTS_MAX` ports stay reserved while this process lives, so this function
    does not return them again in any process.

    Raises:
        HarnessError: Too few ports are free.
    """
    try:
        first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except (OSError, ValueError):
        first_ephemeral = 32_768
    low = max(1024, first_ephemeral - PORTS_BELOW_EPHEMERAL)
    candidates = list(range(low, max(first_ephemeral, low + 1000)))
    random.SystemRandom().shuffle(candidates)
    found: list[int] = []
    for port in filter(_reserve, candidates):
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
        found.append(port)
        if len(found) == count:
            return found
    raise HarnessError(f"there are not {count} free ports on {HOST}; end what holds ports {low} and above")


def _reserve(port: int) -> bool:
    """Reserve a port among all harness processes, and return False if it is already reserved.

    The reservation is an abstract Unix socket named after the port, which the kernel frees when this process ends.
    """
    if sys.platform != "linux":
        return True
    with socket.socket(socket.AF_UNIX) as reservation:
        try:
            reservation.bind(f"\0tracegen-port-{port}")
        except OSError as error:
            return error.errno != errno.EADDRINUSE  # a sandbox may forbid such sockets
        _reservations.append(reservation.detach())
    if len(_reservations) > RESERVED_PORTS_MAX:
        os.close(_reservations.popleft())
    return True
