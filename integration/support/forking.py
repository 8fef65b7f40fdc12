"""A fast way to start a node, by forking a process that has already imported the server.

Importing the server takes about a second of processor time, and the gate starts hundreds of nodes. A forked node is
still a process of its own, which runs the entry point of `python -m impl.server` with the given arguments.
"""

import multiprocessing
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from impl.server import __main__ as entry_point

PROGRAM: Final = (sys.executable, "-m", "impl.server")
_INTERPRETER_VARIABLES: Final = ("PYTHON", "LD_")
_CONTEXT: Final = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(
    [__name__, "impl.server.command_line", "impl.origin.remote.bucket.s3", "impl.origin.remote.client.http"]
)


def can_fork(command: Sequence[str], variables: Mapping[str, str]) -> bool:
    """Return whether a command can be started by forking, instead of in a new interpreter.

    The command must run the server. Its additional environment `variables` must not include any that only a new
    interpreter reads (`PYTHON*` and `LD_*`).
    """
    is_server = tuple(command[: len(PROGRAM)]) == PROGRAM
    return is_server and not any(name.startswith(_INTERPRETER_VARIABLES) for name in variables)


class ForkedNode:
    """A forked node process with a subset of the interface of `subprocess.Popen`. Its output is appended to `log`."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str], log: Path, cwd: Path | None) -> None:
        log.touch()
        self._command = command
        self._process = _CONTEXT.Process(target=_run, args=(command, environment, log, cwd), daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, timeout: float) -> int:
        self._process.join(timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self._command, timeout)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def _run(command: Sequence[str], environment: Mapping[str, str], log: Path, cwd: Path | None) -> None:
    with log.open("ab") as file:
        for stream in (sys.stdout, sys.stderr):
            os.dup2(file.fileno(), stream.fileno())
    if cwd:
        os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = [entry_point.__file__, *command[len(PROGRAM) :]]
    sys.orig_argv = list(command)  # a node that restarts itself executes this
    entry_point.run()
