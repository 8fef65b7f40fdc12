"""Commands show their progress while a step blocks, on a terminal and in a log."""

import os
import pty
import select
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

import pytest

from checker.support.progress import Progress
from impl.host.progress import progress

TIMEOUT_S = 60.0


def read_until(descriptor: int, text: str, count: int = 1) -> str:
    output = ""
    while output.count(text) < count:
        assert select.select([descriptor], [], [], TIMEOUT_S)[0], output
        more = os.read(descriptor, 4096)
        assert more, output
        output += more.decode()
    return output


@contextmanager
def standard_error(reader: int, writer: int) -> Iterator[int]:
    original = os.dup(2)
    os.dup2(writer, 2)
    try:
        yield reader
    finally:
        os.dup2(original, 2)
        for descriptor in (original, reader, writer):
            os.close(descriptor)


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.parametrize("step", [partial(Progress, "label"), progress], ids=["harness", "server"])
def test_the_innermost_step_is_repeated_while_it_blocks(
    step: Callable[[str], AbstractContextManager[object]], is_terminal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    for name in ("TICK_S", "LOG_EVERY_S", "REPEAT_EVERY_S"):
        monkeypatch.setattr(f"checker.support.progress.{name}", 0.01)
    for name in ("TICK_S", "LOG_EVERY_S", "FIRST_LOG_S"):
        monkeypatch.setattr(f"impl.host.progress.{name}", 0.01)
    with standard_error(*(pty.openpty() if is_terminal else os.pipe())) as reader, step("outer"):
        with step("inner\a"):
            output = read_until(reader, "inner\\x07 (", count=2)
        read_until(reader, "outer (")
    assert ("\x1b" in output, "\n" in output) == (is_terminal, not is_terminal)


@pytest.mark.gate
@pytest.mark.parametrize("command", ["tracegen clean", "amberio cluster status"])
def test_a_command_that_names_no_step_shows_progress_while_its_server_hangs(command: str) -> None:
    program, *arguments = command.split()
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        variables = {
            "DOCKER_HOST": url,
            "AMBERIO_ENDPOINT": url,
            "AWS_ACCESS_KEY_ID": "a",
            "AWS_SECRET_ACCESS_KEY": "b",
        }
        words = [Path(sys.executable).with_name(program), *arguments]
        with subprocess.Popen(words, stderr=subprocess.PIPE, env=variables) as process:
            try:
                assert process.stderr is not None
                read_until(process.stderr.fileno(), " s)\n")
            finally:
                process.kill()
