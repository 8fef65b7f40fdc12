"""Terminal output of `checker` and `tracegen`: lines, tables and JSON, free of control characters.

Keys and bodies come from the system under test, and a terminal would obey any control characters in them.
A CI runner would also obey certain plain text.
"""

import json
import os
import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import msgspec
import typer
from rich.console import Console
from rich.text import Text

_COMMAND: Final = re.compile(r"(?<!\S):(?=: *[A-Za-z])|#(?=#\w*\[)")
"""The first character of a command to a CI runner: GitHub's `::name` and `##[`, and `##vso[` or `##teamcity[`.

GitHub obeys `::name` only at the start of a line, but a line may later be wrapped at any space.
"""


def printable(text: str) -> str:
    r"""Return text that neither a terminal nor a CI runner obeys.

    Each unprintable character except newline, and the start of each command to a runner, becomes an escape like `\x1b`.
    """
    if not text.isprintable():
        text = "".join(char if char.isprintable() or char == "\n" else ascii(char)[1:-1] for char in text)
    return _COMMAND.sub(lambda found: f"\\x{ord(found[0]):02x}", text)


def one_line(text: str) -> str:
    """Return the text with newlines replaced by spaces, and other unprintable characters by escapes."""
    return printable(text).replace("\n", " ")


class StatusLine:
    """The line on standard error that shows a command's progress. Thread-safe.

    Writes go directly to the file descriptor, because a forked child could inherit the lock of `sys.stderr` while it is
    held.
    """

    _STDERR: Final = 2
    _ERASE: Final = "\r\x1b[K"

    def __init__(self) -> None:
        self._reset()
        os.register_at_fork(after_in_child=self._reset)

    def is_terminal(self) -> bool:
        """Return whether standard error is a terminal on which a line can be overwritten."""
        return os.isatty(self._STDERR) and os.environ.get("TERM") != "dumb"

    def show(self, text: str) -> None:
        """Overwrite the progress line on the terminal with `text`, truncated to the terminal's width."""
        with self._lock, suppress(OSError):
            columns = os.get_terminal_size(self._STDERR).columns or 80
            line = one_line(text)[: columns - 1]
            self._write(f"{self._ERASE}{line}\r")
            self._is_shown = True

    def log(self, text: str) -> None:
        """Write a permanent line to standard error, which later progress does not overwrite."""
        with self._lock:
            self._write(f"{printable(text)}\n")

    def erase(self) -> None:
        """Clear the progress line from the terminal, if one is shown."""
        with self._lock:
            if self._is_shown:
                self._write(self._ERASE)
                self._is_shown = False

    @contextmanager
    def hidden(self) -> Iterator[None]:
        """Hide the progress line during a `with` block, so that other output can be printed."""
        with self._lock:
            self.erase()
            yield

    def _reset(self) -> None:
        self._lock = threading.RLock()
        self._is_shown = False

    def _write(self, text: str) -> None:
        with suppress(OSError):  # the command continues if nobody reads its progress
            os.write(self._STDERR, text.encode())


STATUS_LINE: Final = StatusLine()


class Terminal(Console):
    """A Rich console that escapes control characters, even in tables, and hides the progress line while it prints."""

    def __init__(self, *, stderr: bool, markup: bool = True) -> None:
        super().__init__(stderr=stderr, highlight=False, markup=markup, soft_wrap=True)

    def print(self, *objects: Any, **how: Any) -> None:
        with STATUS_LINE.hidden():
            super().print(*objects, **how)

    def render_str(self, text: str, **how: Any) -> Text:
        return super().render_str(printable(text), **how)


def echo(text: str, *, err: bool = False) -> None:
    """Print a line, with control characters escaped, to standard output or, if `err` is true, to standard error."""
    with STATUS_LINE.hidden():
        typer.echo(printable(text), err=err)


def echo_json(value: object) -> None:
    """Write a value as one line of JSON to standard output."""
    encoded = msgspec.json.encode(value).decode()
    if not encoded.isprintable():
        encoded = "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in encoded)
    encoded = _COMMAND.sub(lambda found: f"\\u{ord(found[0]):04x}", encoded)
    with STATUS_LINE.hidden():
        sys.stdout.write(encoded + "\n")
        sys.stdout.flush()
