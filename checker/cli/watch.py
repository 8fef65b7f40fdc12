"""`checker verify --watch`: repeats a check whenever one of its inputs changes.

The inputs are the files and folders that the last check has read or has tried to read, as Python's audit events report
them. This module therefore needs to know nothing of manifests or specs, and follows a broken one as far as the check
did. Each input is recorded before it is read, so a change during a check is noticed too.
"""

import os
import sys
import sysconfig
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib import invalidate_caches
from importlib.util import source_from_cache
from pathlib import Path
from typing import Any, Final, NoReturn, TypeVar

from checker.errors import CannotCheck, unexpected
from checker.support.progress import Progress
from checker.support.resources import package_directory
from checker.support.terminal import echo
from checker.tla import tlc
from checker.tla.user_cache import user_cache
from checker.trace_module.search import HEAP_MB

POLL_S: Final = 0.1
SOURCE_SUFFIXES: Final = (".tla", ".cfg", ".toml", ".py", ".json", ".jar")
"""The kinds of new file that count outside the folders of the logs. A spec's folder may be as busy as /tmp."""

_Result = TypeVar("_Result")
_recording: Final[list["Inputs"]] = []


class Inputs:
    """The files and folders that a check has read, each with its state at that time.

    Args:
        logs: The logs or their folders. Any new file in such a folder is a change.
        outputs: The files and folders that the command writes, which never count.
    """

    def __init__(self, logs: Sequence[Path], outputs: Collection[Path]) -> None:
        self._logs = [each.resolve() for each in logs]
        self._outputs = {each.resolve() for each in outputs}
        self._output_folders = self._outputs - set(self._logs)
        self._outputs |= {folder for each in self._outputs for folder in each.parents if not folder.exists()}
        self._outputs -= set(self._logs)
        libraries = (sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib"))
        self._ignored = {*map(Path, libraries), package_directory("checker"), user_cache(), Path("/proc"), Path("/sys")}
        self._states: dict[Path, object] = {}
        self._changed: set[Path] = set()

    @contextmanager
    def recorded(self) -> Iterator[None]:
        """Add all that any thread reads in this context. The user's Python modules are unloaded afterwards."""
        _install_hook()
        invalidate_caches()
        loaded = set(sys.modules)
        _recording.append(self)
        try:
            yield
        finally:
            _recording.remove(self)
            for name in sys.modules.keys() - loaded:
                if (file := getattr(sys.modules[name], "__file__", None)) and Path(file) in self._states:
                    del sys.modules[name]

    def add(self, name: str | Path) -> None:
        """Watch a file or folder, which need not exist, and the folder that contains it."""
        path = Path(name).absolute()
        if path not in self._states and self._ignored.isdisjoint((path, *path.parents)):
            for each in (path,) if path.is_dir() else (path, path.parent):
                if each not in self._states:
                    self._states[each] = None  # listing a folder is an audit event too
                    self._states[each] = self._state(each)

    def changes(self) -> dict[Path, object]:
        """Return the present state of each input that has changed since it was read, even if it has changed back."""
        present = {path: self._state(path) for path in list(self._states)}
        self._changed.update(path for path, state in present.items() if state != self._states[path])
        return {path: present[path] for path in self._changed}

    def wait_for_change(self) -> Path:
        """Wait until an input has changed and is at rest, because editors save in several steps. Return its path."""
        earlier: dict[Path, object] = {}
        while (changes := self.changes()) != earlier or not changes:
            earlier = changes
            time.sleep(POLL_S)
        return min(changes, key=Path.is_dir)

    def observe(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Take note of one of Python's audit events."""
        if not isinstance(arguments[0], str | bytes | os.PathLike):  # a file descriptor
            return
        name = os.fsdecode(arguments[0])
        if event == "tempfile.mkdtemp":
            self._ignored.add(Path(name).absolute())
        elif event != "open" or not arguments[2] & (os.O_WRONLY | os.O_RDWR):
            with suppress(ValueError):  # the name is not that of a module's bytecode
                name = source_from_cache(name) if name.endswith(".pyc") else name
            self.add(name)

    def _state(self, path: Path) -> object:
        try:
            if (real := Path(os.path.realpath(path))) in self._outputs or real.parent in self._output_folders:
                return None
            if not path.is_dir():
                status = path.stat()
                return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
            has_logs = any(real.is_relative_to(each) for each in self._logs)
            names = (each.name for each in real.iterdir() if each not in self._outputs)
            return {name for name in names if _counts(name, has_logs)}
        except (OSError, ValueError):
            return None


def watch(
    check: Callable[[], _Result],
    show: Callable[[_Result], object],
    logs: Sequence[Path],
    others: Sequence[Path],
    outputs: Collection[Path],
) -> NoReturn:
    """Call `check` now and after each change, and `show` each result that is still current, until an interrupt.

    Args:
        logs, outputs: The arguments of `Inputs`.
        others: Further inputs, which count even if the check does not get as far as reading them.
    """
    sys.dont_write_bytecode = True  # bytecode records the time of its source in seconds, and could hide a quick edit
    with tlc.resident_jvm(HEAP_MB):
        while True:
            inputs = Inputs(logs, outputs)
            for path in (*logs, *others):
                inputs.add(path)
            try:
                with inputs.recorded():
                    result = check()
                if not inputs.changes():
                    show(result)
            except Exception as error:  # the next edit may remove the cause
                reason = error if isinstance(error, CannotCheck | OSError) else unexpected(error)
                echo(f"could not check: {reason}", err=True)
            with Progress("verify", "waiting for a change; Ctrl-C ends"):
                changed = inputs.wait_for_change()
            echo(f"\n{time.strftime('%H:%M:%S')} {changed} has changed; checking again", err=True)


def _counts(name: str, has_logs: bool) -> bool:
    """Return whether a new or missing entry of a folder is a change. Editors' swap and backup files are not."""
    if name.startswith((".", "#", "__pycache__")) or name.endswith("~"):
        return False
    return has_logs or name.endswith(SOURCE_SUFFIXES)


@cache
def _install_hook() -> None:
    """Pass audit events on to the `Inputs` that are recording. Python cannot remove such a hook again."""

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("open", "os.listdir", "os.scandir", "tempfile.mkdtemp"):
            for inputs in _recording:
                inputs.observe(event, arguments)

    sys.addaudithook(hook)
