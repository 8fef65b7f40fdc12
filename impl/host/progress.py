"""Shows the progress of an `amberio` command on standard error.

A terminal gets one line that is updated in place, and any other stream gets a new line every few seconds. The format is
that of `checker/support/progress.py`, which the server must not import.
"""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from impl.host.printable import printable

TICK_S: Final = 0.5
FIRST_LOG_S: Final = 2.0
LOG_EVERY_S: Final = 5.0
_STDERR: Final = 2
_ERASE: Final = "\r\x1b[K"


@dataclass(eq=False)
class ProgressStep:
    """A step of a command in the progress display, with its description and monotonic start time."""

    text: str
    began_s: float = field(default_factory=time.monotonic)

    def update(self, text: str) -> None:
        """Change the displayed description without resetting the elapsed time."""
        self.text = text


_steps: Final[list[ProgressStep]] = []
_writing: Final = threading.RLock()


@contextmanager
def progress(text: str) -> Iterator[ProgressStep]:
    """Show a text and the elapsed time on standard error during a `with` block. The innermost block is shown."""
    step, ended = ProgressStep(text), threading.Event()
    heartbeat = None if _steps else threading.Thread(target=_beat, args=(ended,), name="progress", daemon=True)
    _steps.append(step)
    if heartbeat:
        heartbeat.start()
    try:
        yield step
    finally:
        ended.set()
        if heartbeat:
            heartbeat.join()
        with progress_hidden():
            _steps.remove(step)


@contextmanager
def progress_hidden() -> Iterator[None]:
    """Hide the progress line during a `with` block, so that other output can be printed."""
    with _writing:
        if _steps and _is_terminal():
            _write(_ERASE)
        yield


def _beat(ended: threading.Event) -> None:
    is_terminal = _is_terminal()
    wait_s = TICK_S if is_terminal else FIRST_LOG_S
    while not ended.wait(wait_s):
        with _writing:
            line = f"amberio: {printable(_steps[-1].text)} ({time.monotonic() - _steps[-1].began_s:.0f} s)"
            if is_terminal:
                _write(f"{_ERASE}{line[: (os.get_terminal_size(_STDERR).columns or 80) - 1]}\r")
            else:
                _write(f"{line}\n")
                wait_s = LOG_EVERY_S


def _is_terminal() -> bool:
    return os.isatty(_STDERR) and os.environ.get("TERM") != "dumb"


def _write(text: str) -> None:
    with suppress(OSError):  # the command continues if nobody reads its progress
        os.write(_STDERR, text.encode())
