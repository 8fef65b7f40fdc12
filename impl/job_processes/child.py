"""The main program of a job worker. Standard input is a socket to the node; the argument is a memory limit in bytes."""

import os
import pickle
import resource
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

from impl.base.errors import AmberioError, InternalError
from impl.host.freed_memory import resident_bytes
from impl.job_processes.frames import LENGTH, HostCall, Result, Start, encode

T = TypeVar("T")


def blocking(call: Awaitable[T]) -> T:
    """Run an awaitable that never suspends, and return its result.

    In a worker process, calls to the job's host never suspend, so synchronous code can make them in this way.

    Raises:
        RuntimeError: The awaitable did suspend.
    """
    try:
        next(call.__await__())
    except StopIteration as stop:
        value: T = stop.value
        return value
    raise RuntimeError("this job needs a worker process, and may await only its host")


class _Channel:
    def __init__(self) -> None:
        self._socket = socket.socket(fileno=sys.stdin.fileno())
        self._reader = self._socket.makefile("rb")
        self.lock = threading.Lock()  # libraries call the host from threads of their own

    def send(self, message: HostCall | Result) -> None:
        self._socket.sendall(encode(message))

    def receive(self) -> Any:
        """Return the next message from the node. Exit the process if reading fails, as the stream is then unusable."""
        try:
            (size_bytes,) = LENGTH.unpack(self._reader.read(LENGTH.size))
            frame = self._reader.read(size_bytes)
        except Exception:
            os._exit(1)
        return pickle.loads(frame)


class _RemoteHost:
    """A worker's proxy for the host object of one job, which sends each method call to the node."""

    def __init__(self, channel: _Channel) -> None:
        self._channel = channel
        self.has_ended = False

    def __getattr__(self, method: str) -> Callable[..., Awaitable[object]]:
        async def call(*arguments: object) -> object:
            with self._channel.lock:
                if self.has_ended:  # a thread left by a failed job must not reach the host of the next one
                    raise InternalError("the job has ended")
                self._channel.send(HostCall(method, arguments))
                return self._channel.receive().unwrap()

        return call


def _run(start: Start, host: _RemoteHost) -> Result:
    try:
        return Result(blocking(start.job(host)))
    except AmberioError as error:
        return Result(error=error)
    except MemoryError:
        os._exit(1)
    except Exception as error:  # its message might quote plaintext
        where = traceback.extract_tb(error.__traceback__)[-1]
        text = f"a job failed with {type(error).__name__} in {Path(where.filename).name}:{where.lineno}"
        return Result(error=InternalError(text), exits=True)


def main(memory_bytes_max: int) -> None:
    """Run jobs one at a time, until the node closes the socket or a job leaves the process unfit for reuse.

    The kernel enforces the limits on memory and time, so they hold even if the node is killed.
    """
    for kind, most in ((resource.RLIMIT_DATA, memory_bytes_max), (resource.RLIMIT_CORE, 0)):
        resource.setrlimit(kind, (most, most))
    channel, exits = _Channel(), False
    while not exits:
        start, host = channel.receive(), _RemoteHost(channel)
        signal.setitimer(signal.ITIMER_REAL, start.timeout_s)
        result = _run(start, host)
        exits = result.exits or resident_bytes() > memory_bytes_max // 2  # or the next job would have too little
        with channel.lock:
            host.has_ended = True
            signal.setitimer(signal.ITIMER_REAL, 0)
            channel.send(result._replace(exits=exits))
        del start, result


if __name__ == "__main__":
    main(int(sys.argv[1]))
