"""Shows the progress of `checker` and `tracegen` on standard error.

A terminal gets one line that changes, and any other output gets occasional lines. Every command runs inside a
`Progress`, so that no command is silent for long, and opens nested ones to name its steps. A background thread shows
the innermost `Progress`, even while a step blocks. `notify` only stores a text, so it cannot disturb a simulation.
"""

import itertools
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Self

from checker.support.terminal import STATUS_LINE

TICK_S: Final = 0.25
LOG_EVERY_S: Final = 2.0
"""The delay before the first progress line, and the minimum interval between lines, if the output is no terminal."""
REPEAT_EVERY_S: Final = 5.0
"""The interval at which the progress line of an unfinished step is repeated, if the output is not a terminal."""
Notify = Callable[[str], None]
"""A progress callback, which is called repeatedly with a description of the current step."""


class Progress:
    """A context manager that shows `label: step` on standard error, with the elapsed time if a step takes long.

    If contexts are nested, the innermost is shown. The attribute `label` may be changed at any time.
    """

    def __init__(self, label: str = "", step: str = "working") -> None:
        self.label = label
        self._step = step, time.monotonic()
        self._ended = threading.Event()
        self._heartbeat: threading.Thread | None = None

    def notify(self, step: str) -> None:
        """Set the description of the current step in the progress display. Any thread may call this, at any rate."""
        if step != self._step[0]:
            self._step = step, time.monotonic()

    def __enter__(self) -> Self:
        _open.append(self)
        if _open[0] is self:
            self._heartbeat = threading.Thread(target=self._beat, name="progress", daemon=True)
            self._heartbeat.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._heartbeat is not None:
            self._ended.set()
            self._heartbeat.join()
            _open.clear()  # an abandoned generator may still have one open
        with suppress(ValueError):
            _open.remove(self)

    def _line(self) -> str:
        step, began_s = self._step
        elapsed_s = time.monotonic() - began_s
        line = f"{self.label}: {step}" if self.label else step
        return f"{line} ({elapsed_s:.0f} s)" if elapsed_s >= LOG_EVERY_S else line

    def _beat(self) -> None:
        if STATUS_LINE.is_terminal():
            self._spin()
        else:
            self._log()

    def _spin(self) -> None:
        spinner = itertools.cycle("|/-\\")
        while not self._ended.wait(TICK_S):
            STATUS_LINE.show(f"{next(spinner)} {_open[-1]._line()}")
        STATUS_LINE.erase()

    def _log(self) -> None:
        logged, logged_s = None, time.monotonic()
        while not self._ended.wait(TICK_S):
            innermost = _open[-1]
            if time.monotonic() - logged_s >= (REPEAT_EVERY_S if innermost._step is logged else LOG_EVERY_S):
                logged, logged_s = innermost._step, time.monotonic()
                STATUS_LINE.log(innermost._line())


_open: Final[list[Progress]] = []
os.register_at_fork(after_in_child=_open.clear)  # the child has no heartbeat
