"""Function calls in a worker process. Each calling thread has its own worker.

A simulation needs a process of its own, because it controls garbage collection and the running event loop.
`multiprocessing` cannot be used, because Dask workers with a nanny must not start processes with it.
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

from tracegen.backends.spawning import kill_orphans
from tracegen.core.errors import HarnessError

END_S: Final = 10.0
"""The time that a worker process has to exit after its pipe is closed, before it is killed."""


class ChildDied(HarnessError):
    """A worker process ended while it was executing a call."""


class Child:
    """A worker process that executes function calls, one at a time, until its parent closes the pipe or exits."""

    def __init__(self, first: str) -> None:
        """Start the worker process. `first` is a line of Python that the worker runs before anything else."""
        self.first = first
        self._pipe, theirs = Pipe()
        # -c would search the working directory first, which may have a checker.py of the user's
        same_path = f"import sys; sys.path[:] = {list(map(str, sys.path))}"
        command = f"{same_path}; {first}; from {__name__} import serve; serve({theirs.fileno()})"
        self._process = subprocess.Popen(
            [sys.executable, "-c", command],
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            process_group=0,  # Ctrl-C is for the parent
        )
        theirs.close()

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call a function in the worker process, and return its result or raise its exception.

        The function, its arguments and its result must be picklable.

        Raises:
            ChildDied: The worker ended during the call.
        """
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

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the worker, unless it has ended. Any thread may call this during a call."""
        self._process.send_signal(number)

    def end(self) -> str:
        """Close the pipe and wait for the worker to exit. Kill the worker if it takes longer than `END_S`.

        Returns:
            The words that complete "the process died", such as "of SIGKILL" or "with exit code 1".
        """
        self._pipe.close()
        try:
            code = self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            code = self._process.wait(END_S)
        if code:
            kill_orphans(self._process.pid)
        return f"of {signal.Signals(-code).name}" if code < 0 else f"with exit code {code}"


_of_thread = threading.local()


def call_in_child(function: Callable[..., Any], *arguments: object, first: str = "pass") -> Any:
    """Call a function in the current thread's worker process, and return its result or raise its exception.

    `first` is a line of Python that the worker runs when it starts. The worker is reused between calls, unless it has
    died or was started with a different line.

    Raises:
        ChildDied: The worker ended during the call.
    """
    child: Child | None = getattr(_of_thread, "child", None)
    if child is None or child.first != first or not child.is_alive:
        if child is not None:
            child.end()
        child = _of_thread.child = Child(first)
    return child.call(function, *arguments)


def serve(descriptor: int) -> None:
    """Run a worker's main loop: execute the calls that arrive on a pipe, until the parent closes its end."""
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
