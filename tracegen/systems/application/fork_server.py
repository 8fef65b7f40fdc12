"""The program that forks an application's client processes, and the code that runs in them. clients.py controls it.

The program runs in the application's Python, so it must import only the standard library, and work from Python 3.9.

The server executes only the import statements of a Python description, which take most of a client's start-up time.
Each client executes the whole description anew, so a connection that is made at the top level has that client's
endpoint. The server's standard input is a Unix socket with two kinds of message:

- A file descriptor: fork a client that writes its pid to this socket, and then serves it. With the text `ISOLATED`, the
  client starts a new interpreter, and so shares nothing with the others.
- A pid: kill and reap that client. Clients are not reaped earlier, so the harness never signals a reused pid.

The socket closes however the harness ends. The server then kills all clients, even those that are paused.
"""

from __future__ import annotations

import ast
import atexit
import difflib
import inspect
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from types import ModuleType
from typing import Any

ISOLATED = b"isolated"
MESSAGE_BYTES_MAX = 32
MISSPELLING_SIMILARITY = 0.85
TASK_LISTS = ("maintenance", "views")


class DescriptionBug(Exception):
    """The description is wrong, so the error says nothing about the application."""


class Session:
    """The state of a client process. Each public method is a request that the harness can send as a line of JSON."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._names: dict[str, Any] = {}
        self._loop: Any = None

    def enter(self, environment: dict[str, str], directory: str, log: str) -> None:
        """Take on a client's environment variables and working directory, and send all output to the file `log`."""
        os.environ.update(environment)
        os.chdir(directory)
        tempfile.tempdir = None
        with Path(log).open("ab") as output:
            os.dup2(output.fileno(), 1)
            os.dup2(output.fileno(), 2)

    def describe(self, keys: list[str], functions: list[str], options: dict[str, str]) -> dict[str, Any]:
        """Return those of these keys and functions that the module has, in the shape of a TOML description."""
        names = self._load(options)
        table = {key: names[key] for key in keys if key in names and not inspect.ismodule(names[key])}
        for key in TASK_LISTS:
            tasks = self._list(key)
            if not all(callable(task) and hasattr(task, "__name__") for task in tasks):
                raise DescriptionBug(f"`{key}` is {tasks!r}; use a list of functions")
            table[key] = {task.__name__: task.__name__ for task in tasks}
            if len(table[key]) < len(tasks):
                raise DescriptionBug(f"two functions in `{key}` have the same name; define each with `def`")
        errors = self._list("definite_errors")
        if not all(isinstance(each, str) or _is_error_class(each) for each in errors):
            raise DescriptionBug(f"`definite_errors` is {errors!r}; use classes of exceptions, or regular expressions")
        table["definite_errors"] = [each for each in errors if isinstance(each, str)]
        self._check_spelling([*keys, *functions])
        return table | {name: name for name in functions if name in names}

    def versions(self, packages: list[str]) -> str:
        """Return the names and versions of those of these packages that are installed."""
        found = []
        for package in packages:
            with suppress(metadata.PackageNotFoundError):
                found.append(f"{package} {metadata.version(package)}")
        return ", ".join(found)

    def call(self, name: str, arguments: list[Any], options: dict[str, str], is_read: bool) -> dict[str, Any]:
        """Call a function of the module, and return the fields of a `Reply`. Only a read's result is kept."""
        names = self._load(options)
        function = (names | {task.__name__: task for key in TASK_LISTS for task in self._list(key)})[name]
        try:
            inspect.signature(function).bind(*arguments)
        except TypeError:
            parameters = ", ".join(["bucket", "value"][: len(arguments)])
            raise DescriptionBug(f"`{name}` must be a function that takes ({parameters})") from None
        try:
            result = function(*arguments)
            if inspect.iscoroutine(result):
                result = self._event_loop().run_until_complete(result)
            if inspect.isgenerator(result):
                result = list(result)
        except BaseException as error:  # a panic in a Rust library is no Exception
            is_own = traceback.extract_tb(error.__traceback__)[-1].filename == str(self._file)
            if is_own and (type(error) is NameError or isinstance(error, ImportError)):
                raise
            traceback.print_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
            text = f"{type(error).__name__}: {error}"
            is_definite = any(
                re.search(each, text) if isinstance(each, str) else isinstance(error, each)
                for each in self._list("definite_errors")
            )
            return {"outcome": "failed" if is_definite else "unknown", "error": text}
        return {"outcome": "ok", "result": result if is_read else None}

    def run(self, command: list[str]) -> tuple[int, str, str]:
        """Run a command, and return its exit code, its standard output and its standard error."""
        # A pipe would stay open while any background process of the command lives.
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            try:
                status = subprocess.call(command, stdout=out, stderr=err)
            except OSError as error:
                raise DescriptionBug(f"cannot run {command[0]!r}: {error.strerror}") from None
            out.seek(0)
            err.seek(0)
            stdout, stderr = out.read().decode(errors="backslashreplace"), err.read().decode(errors="backslashreplace")
        sys.stderr.write(stdout + stderr)
        return status, stdout, stderr

    def finish(self) -> None:
        """Wait for the client's threads and run its exit handlers, as Python does when a program ends."""
        threading._shutdown()  # type: ignore[attr-defined]
        atexit._run_exitfuncs()

    def _load(self, options: dict[str, str]) -> dict[str, Any]:
        """Execute the description once, and return its names. The `options` apply from the line after the defaults."""
        if not self._names:
            module = sys.modules["description"] = ModuleType("description")
            module.__file__ = str(self._file)
            tree = ast.parse(self._file.read_bytes(), self._file)
            for each in _assignments(tree, "options"):
                update = ast.parse(f"options.update(item for item in {options!r}.items() if item[0] in options)")
                tree.body.insert(tree.body.index(each) + 1, ast.increment_lineno(update.body[0], each.lineno - 1))
            exec(compile(tree, self._file, "exec", dont_inherit=True), vars(module))
            if any(vars(module).get("options", {}).get(key, value) != value for key, value in options.items()):
                raise DescriptionBug("--set has no effect; assign `options = {...}` at the top level of this file")
            self._names = vars(module)
        return self._names

    def _event_loop(self) -> Any:
        """Return the client's only event loop. A handle that one call has opened may be bound to it."""
        import asyncio  # slow to import, and few descriptions need it

        self._loop = self._loop or asyncio.new_event_loop()
        return self._loop

    def _list(self, key: str) -> list[Any]:
        value = self._names.get(key, [])
        if not isinstance(value, (list, tuple)):
            raise DescriptionBug(f"`{key}` is {value!r}; use a list")
        return list(value)

    def _check_spelling(self, keys: list[str]) -> None:
        """Refuse a name such as `setup`, which resembles a missing key and which the module itself never uses."""
        nodes = ast.walk(ast.parse(self._file.read_bytes()))
        used = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
        missing = [key for key in keys if key not in self._names]
        for name in sorted(self._names.keys() - used):
            if meant := difflib.get_close_matches(name.lower(), missing, 1, MISSPELLING_SIMILARITY):
                raise DescriptionBug(f"`{name}` is never used; did you mean `{meant[0]}`?")


def main(file: Path) -> None:
    """Fork and reap clients of the description in `file`, until the harness closes the standard input."""
    control = socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    if file.suffix == ".py":
        with suppress(Exception):  # the first client gets the same error, and reports it
            _import_libraries(file)
    clients: set[int] = set()
    try:
        while True:
            message, descriptors, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, 1)
            if not message:
                return
            if descriptors:
                clients.add(_fork(file, control, descriptors[0], is_isolated=message == ISOLATED))
            else:
                clients.remove(int(message))
                _reap(int(message))
    finally:
        for pid in clients:
            _reap(pid)


def signal_client(pid: int, number: int) -> None:
    """Send a signal to every process in a client's session. Programs such as `timeout` leave its process group."""
    for send in (os.kill, os.killpg):  # a new client may not have its session yet
        with suppress(OSError):
            send(pid, number)
    for other in map(int, filter(str.isdecimal, os.listdir("/proc") if sys.platform == "linux" else ())):  # noqa: PTH208
        with suppress(OSError):
            if os.getsid(other) == pid:
                os.killpg(os.getpgid(other), number)


def _import_libraries(file: Path) -> None:
    tree = ast.parse(file.read_bytes())
    if all(ast.unparse(each).endswith("= True") for each in _assignments(tree, "fork")):
        imports: list[ast.stmt] = [each for each in tree.body if isinstance(each, (ast.Import, ast.ImportFrom))]
        exec(compile(ast.Module(imports, []), file, "exec"), {})


def _assignments(tree: ast.Module, name: str) -> list[ast.stmt]:
    assignments = [each for each in tree.body if isinstance(each, (ast.Assign, ast.AnnAssign))]
    return [each for each in assignments if re.match(f"{name}[ :]", ast.unparse(each))]


def _fork(file: Path, control: socket.socket, descriptor: int, *, is_isolated: bool) -> int:
    with socket.socket(fileno=descriptor) as connection:
        if pid := os.fork():
            return pid
        try:
            control.close()
            os.setsid()
            connection.sendall(b"%d\n" % os.getpid())
            if is_isolated:
                connection.set_inheritable(True)
                os.execl(sys.executable, sys.executable, "-u", __file__, file, str(descriptor))
            atexit._clear()  # those handlers clean up what all clients share
            if numpy_random := sys.modules.get("numpy.random"):
                numpy_random.seed()  # otherwise all clients would draw the same ids; `random` reseeds itself
            _serve(file, connection)
        finally:
            os._exit(0)


def _reap(pid: int) -> None:
    signal_client(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def _serve(file: Path, connection: socket.socket) -> None:
    connection.set_inheritable(False)
    session = Session(file)
    for line in connection.makefile("rb"):
        method, arguments = json.loads(line)
        try:
            response = json.dumps({"result": getattr(session, method)(*arguments)}, default=_plain)
        except DescriptionBug as error:
            response = json.dumps({"bug": f"{file}: {error}"})
        except BaseException as error:
            lines = [
                f":{each.lineno}" for each in traceback.extract_tb(error.__traceback__) if each.filename == str(file)
            ]
            response = json.dumps({"bug": f"{file}{''.join(lines[-1:])}: {type(error).__name__}: {error}"})
        connection.sendall(response.encode() + b"\n")


def _plain(value: Any) -> Any:
    """Convert a set, a path, or a value of NumPy or Arrow for JSON. Anything else becomes a value that fits no key."""
    if isinstance(value, (set, frozenset)):
        return list(value)
    if isinstance(value, Path):
        return str(value)
    return value.tolist() if hasattr(value, "tolist") else {type(value).__name__: [repr(value)]}


def _is_error_class(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, BaseException)


if __name__ == "__main__":
    description = Path(sys.argv[1])
    sys.path = [*(each for each in sys.path if Path(each) != Path(__file__).resolve().parent), str(description.parent)]
    if sys.argv[2:]:
        _serve(description, socket.socket(fileno=int(sys.argv[2])))
    else:
        main(description)
    os._exit(0)  # a library's threads must not keep the server alive
