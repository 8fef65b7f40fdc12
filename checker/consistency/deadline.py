"""Stops a computation at a deadline, even inside one long call, and keeps what it has produced so far.

The computation runs in a forked process, which shares the history without copying it and can be killed at any point.
"""

import gc
import math
import os
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import Final, NoReturn, TypeVar

from checker.errors import CannotCheck

T = TypeVar("T")
DEADLINE_MAX_S: Final = 1_000_000  # poll(2) counts milliseconds in 31 bits
ORPHAN_GRACE_S: Final = 5


def within(deadline_s: float, items: Iterable[T]) -> Iterator[T]:
    """The items of a lazy iterable, none of which is None. Raises CannotCheck if time runs out or the process dies."""
    deadline_s = min(max(deadline_s, 0), DEADLINE_MAX_S)
    end = time.monotonic() + deadline_s
    receiver, sender = Pipe(duplex=False)
    pid = os.fork()
    if pid == 0:
        receiver.close()
        _produce(items, sender, deadline_s)
    sender.close()
    try:
        while (left_s := end - time.monotonic()) > 0 and receiver.poll(left_s):
            if (item := receiver.recv()) is None:
                return
            yield item
        raise CannotCheck("the deadline passed; judge the history again with a longer --deadline")
    except (EOFError, OSError):
        raise CannotCheck("the model's process died, perhaps for lack of memory") from None
    finally:
        os.kill(pid, signal.SIGKILL)
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)  # any process that the model has started
        os.waitpid(pid, 0)
        receiver.close()


def _produce(items: Iterable[object], sender: Connection, deadline_s: float) -> NoReturn:
    try:
        os.setpgid(0, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(math.ceil(deadline_s) + ORPHAN_GRACE_S)  # in case the parent is killed first
        gc.disable()  # collections would copy the parent's pages, and run its finalizers
        for item in items:
            sender.send(item)
        sender.send(None)
    finally:
        os._exit(0)
