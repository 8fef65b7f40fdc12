"""A node that counts its work, for tests of what a request costs.

    python -m integration.apis.counted FILE PORT ARGUMENTS...

runs the server with these arguments, and keeps its counts in FILE, which the test maps too. Work in C shows in no count
of calls, so the node also notes how much text reaches the functions there that may take quadratic time. Worker
processes are not counted, because they have limits of their own.

A test may put any address into a request: the node resolves no name, and connects to no port but its own.
"""

import mmap
import re
import socket
import sys
import threading
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

_CALLS, _SEARCHED, _NORMALISED = range(3)
_SIZE_BYTES = 3 * 8


class Work(NamedTuple):
    """The work of a node since the counts were last cleared.

    Attributes:
        calls: The number of calls of functions, in Python or in C.
        searched_chars: The length of the longest text to which the server has applied a regular expression.
        normalised_chars: The largest number of characters outside ASCII in a text that was normalised.
    """

    calls: int
    searched_chars: int
    normalised_chars: int


class Counts:
    """The counts in a file that a test shares with its node."""

    def __init__(self, file: Path) -> None:
        if not file.exists():
            file.write_bytes(bytes(_SIZE_BYTES))
        with file.open("r+b") as opened:
            self.values = memoryview(mmap.mmap(opened.fileno(), _SIZE_BYTES)).cast("q")

    def clear(self) -> None:
        for index in range(len(self.values)):
            self.values[index] = 0

    def read(self) -> Work:
        return Work(*self.values)


@dataclass
class _Pattern:
    """A compiled regular expression that notes the length of the texts to which it is applied."""

    compiled: re.Pattern[Any]
    values: memoryview

    def __getattr__(self, name: str) -> Any:
        member = getattr(self.compiled, name)
        return partial(self._apply, member) if callable(member) else member

    def _apply(self, method: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        subject = arguments[1 if method.__name__.startswith("sub") else 0]
        self.values[_SEARCHED] = max(self.values[_SEARCHED], len(subject))
        return method(*arguments, **named)


def _count(values: memoryview) -> None:
    compile_pattern: Callable[..., re.Pattern[Any]] = vars(re)["_compile"]
    normalize = unicodedata.normalize

    def compile_noting(pattern: Any, flags: int) -> object:
        compiled = compile_pattern(getattr(pattern, "compiled", pattern), flags)
        return _Pattern(compiled, values) if sys._getframe(2).f_globals["__name__"].startswith("impl.") else compiled

    def normalize_noting(form: Any, text: str) -> str:
        values[_NORMALISED] = max(values[_NORMALISED], len(text) - len(text.encode("ascii", "ignore")))
        return normalize(form, text)

    def profile(_frame: object, event: str, _argument: object) -> None:
        if event == "call" or event == "c_call":
            values[_CALLS] += 1

    vars(re)["_compile"] = compile_noting
    vars(unicodedata)["normalize"] = normalize_noting
    from impl.server import command_line  # noqa: F401 (imports are slow while calls are counted)

    threading.setprofile(profile)
    sys.setprofile(profile)


def _isolate(port: int) -> None:
    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.getaddrinfo" and arguments[0] != "127.0.0.1":
            raise socket.gaierror(socket.EAI_NONAME, "this node resolves no names")
        if event == "socket.connect" and arguments[1] != ("127.0.0.1", port):
            raise ConnectionRefusedError("this node connects only to itself")

    sys.modules["uvloop"] = None  # type: ignore[assignment]  # Its sockets raise no audit events.
    sys.addaudithook(audit)


if __name__ == "__main__":
    file, own_port = sys.argv.pop(1), sys.argv.pop(1)
    _isolate(int(own_port))
    _count(Counts(Path(file)).values)
    from impl.server.__main__ import run

    run()
