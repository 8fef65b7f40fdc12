"""Runs a generator function in a new Python interpreter, and passes its items back.

deadline.py forks, which is safe only in a process without threads: a lock that another thread holds stays locked for
ever in the child. The checker's callers do have threads, such as the progress display or a test's clients.
`multiprocessing` is no alternative, because it would run the caller's main script again.
"""

import gc
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from multiprocessing.connection import Connection, Pipe
from types import ModuleType
from typing import Any, Final, NoReturn, TypeVar

import cloudpickle

from checker.errors import CannotCheck

T = TypeVar("T")
Attributes = Sequence[tuple[object, Mapping[str, bytes]]]
"""Classes and modules, each with its pickled attributes by name."""
END_S: Final = 5.0
"""The time that the interpreter has for ending its own child processes, before it is killed."""
_MAIN: Final = f"""
import pickle, sys
sys.path[:] = pickle.load(sys.stdin.buffer)
from {__name__} import serve
serve(int(sys.argv[1]))
"""


def in_new_interpreter(produce: Callable[[], Iterable[T]], until_s: float, attributes: Attributes = ()) -> Iterator[T]:
    """Call `produce` in a new interpreter, and yield its items. The interpreter ends when this generator does.

    `produce` and its items are copied with cloudpickle, so lambdas and local classes are allowed. The modules that they
    refer to are imported again, and then get the `attributes` that `attributes_of` has returned.

    Raises:
        CannotCheck: `produce` raised this error, or cannot be copied.
        TimeoutError: `produce` has not ended by the time `until_s` of `time.monotonic`.
        EOFError: The interpreter died.
    """
    receiver, sender = Pipe(duplex=False)
    with receiver:
        with sender:
            process = _start((produce, attributes), sender)
        try:
            for item in received(receiver, until_s):
                if isinstance(item, CannotCheck):
                    raise item
                yield item
        finally:
            process.terminate()
            try:
                process.wait(END_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def attributes_of(kind: type) -> Attributes:
    """Return the attributes of a class, of its bases and of their modules, as far as they can be pickled.

    A new import would undo what the caller has assigned since its own import, as in `MyModel.initial = 9`. The check
    would then silently use another model.
    """
    skipped = sys.stdlib_module_names | {"__main__"}  # cloudpickle copies the main script's classes whole.
    classes = [each for each in kind.__mro__ if each.__module__.partition(".")[0] not in skipped]
    owners = [*classes, *filter(None, {sys.modules.get(each.__module__) for each in classes})]
    return [(owner, _pickled_attributes(owner)) for owner in owners]


def send(sender: Connection, items: Iterable[object]) -> None:
    """Write each item to a pipe as soon as it is produced, and then mark their end. `received` reads them."""
    for item in items:
        sender.send_bytes(cloudpickle.dumps(item))
    sender.send_bytes(b"")


def received(receiver: Connection, until_s: float) -> Iterator[Any]:
    """Yield the items of one call of `send`.

    Raises:
        TimeoutError: The items have not ended by the time `until_s` of `time.monotonic`.
        EOFError: The sender died.
    """
    while (left_s := until_s - time.monotonic()) > 0 and receiver.poll(left_s):
        if not (message := receiver.recv_bytes()):
            return
        yield pickle.loads(message)
    raise TimeoutError


def serve(descriptor: int) -> NoReturn:
    """Act as the new interpreter: read the function from standard input, and send its items to the given pipe."""
    gc.disable()  # collections would slow the loading of a large history, and copy its pages in each fork
    sys.meta_path.append(_CallersModules(pickle.load(sys.stdin.buffer)))
    try:
        send(Connection(descriptor, readable=False), _items())
    finally:
        os._exit(0)


def _start(work: object, sender: Connection) -> subprocess.Popen[bytes]:
    modules = {
        name: vars(each).get("__file__") for name, each in sys.modules.copy().items() if type(each) is ModuleType
    }
    with tempfile.TemporaryFile() as file:
        try:
            for value in (sys.path, modules, work):
                cloudpickle.dump(value, file)
        except Exception as error:  # the objects may be a user's
            raise _not_copied(error) from error
        file.seek(0)
        command = [sys.executable, "-P", "-c", _MAIN, str(sender.fileno())]
        # In a process group of its own, the interpreter does not get the Ctrl-C that is meant for the caller.
        return subprocess.Popen(command, stdin=file, pass_fds=[sender.fileno()], process_group=0)


def _items() -> Iterator[object]:
    try:
        produce, attributes = pickle.load(sys.stdin.buffer)
        for owner, wanted in attributes:
            for name, pickled in wanted.items() - _pickled_attributes(owner).items():
                setattr(owner, name, pickle.loads(pickled))
    except Exception as error:  # this imports a user's modules
        yield _not_copied(error)
        return
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that `produce` can clean up
    try:
        yield from produce()
    except CannotCheck as error:
        yield error


def _pickled_attributes(owner: object) -> dict[str, bytes]:
    found = {}
    for name, value in list(vars(owner).items()):
        if name.isidentifier() and not name.startswith("__"):
            with suppress(Exception):  # A lock or a connection keeps the value that the new import gives it.
                found[name] = cloudpickle.dumps(value)
    return found


def _not_copied(error: Exception) -> CannotCheck:
    return CannotCheck(
        f"the model or the history cannot be copied to the process that checks it ({type(error).__name__}: {error}); "
        "keep only values in them that can be pickled"
    )


class _CallersModules:
    """An import hook for modules that the caller loaded from outside `sys.path`, such as a test or a model's file.

    `files` has the source file of each module by its name, or None for a package without a file.
    """

    def __init__(self, files: Mapping[str, str | None]) -> None:
        self._files = files

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._files:
            return None
        file = self._files[name]
        return spec_from_file_location(name, file) if file else ModuleSpec(name, None, is_package=True)
