"""Calls functions in a separate process, of which each thread has one.

A simulation needs a process of its own, as it controls garbage collection and the running event loop. multiprocessing
cannot be used: Dask workers with a nanny must not start processes with it.
"""

import gc
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import Any, Final

from tracegen.core.errors import HarnessError

END_S: Final = 10.0
"""How long a process may take to end after its pipe is closed."""


class ChildDied(HarnessError):
    """The process ended during a call."""


class Child:
    """A process that executes calls, one at a time, until its parent is gone."""

    def __init__(self, first: str) -> None:
        """`first` is a line of Python that it runs before anything else."""
        self.first = first
        self._pipe, theirs = Pipe()
        command = f"{first}; from {__name__} import serve; serve({theirs.fileno()})"
        self._process = subprocess.Popen(
            [sys.executable, "-c", command], stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()]
        )
        theirs.close()

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call the function in the process: returns or raises what it does. Raises ChildDied if the process dies."""
        try:
            self._pipe.send((function, arguments))
            is_returned, returned = self._pipe.recv()
        except (EOFError, OSError):
            raise ChildDied(f"a worker process died {self.end()}, possibly out of memory") from None
        if not is_returned:
            raise returned
        return returned

    @property
    def is_alive(self) -> bool:
        return self._process.poll() is None

    def end(self) -> str:
        """Close the pipe and wait for the process. Returns how it ended."""
        self._pipe.close()
        try:
            code = self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            code = self._process.wait(END_S)
        return f"of {signal.Signals(-code).name}" if code < 0 else f"with exit code {code}"


_of_thread = threading.local()


def call_in_child(function: Callable[..., Any], *arguments: object, first: str = "pass") -> Any:
    """Call the function in this thread's process. That is replaced if it has died, or began with another `first`."""
    child: Child | None = getattr(_of_thread, "child", None)
    if child is None or child.first != first or not child.is_alive:
        if child is not None:
            child.end()
        child = _of_thread.child = Child(first)
    return child.call(function, *arguments)


def serve(descriptor: int) -> None:
    """Runs in the process: execute the calls from this end of the pipe, until the other end is closed."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the parent
    pipe: Connection[Any, Any] = Connection(descriptor)
    gc.freeze()
    while True:
        try:
            function, arguments = pipe.recv()
        except (EOFError, OSError):
            return
        response: tuple[bool, Any]
        try:
            response = True, function(*arguments)
        except Exception as error:
            response = False, error
        try:
            pipe.send(response)
        except OSError:
            return
