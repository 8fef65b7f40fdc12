"""Shares the time until a deadline among tasks, stops them even inside one long call, and keeps what they produced.

The tasks are copied once to a new interpreter, which has no threads and can therefore fork safely. They run one after
another in a fork of that interpreter, which can be killed at any point. A task that exceeds its share is killed, and
starts again in the next round with a larger one.
"""

import math
import os
import signal
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice, repeat
from multiprocessing.connection import Connection, Pipe
from typing import Final, NoReturn, TypeVar

from checker.errors import CannotCheck
from checker.history.interpreter import Attributes, in_new_interpreter, received, send

T = TypeVar("T")
DEADLINE_MAX_S: Final = 1_000_000  # poll(2) counts milliseconds in 31 bits
ORPHAN_GRACE_S: Final = 5
FIRST_ROUND: Final = 0.1  # of the time: enough for easy tasks, and little is lost on hard ones
SHARE_MIN_S: Final = 0.02
_TOO_LATE: Final = "the deadline passed; check the history again with a longer --deadline"
_DIED: Final = "the model's process died, perhaps for lack of memory"


def within(deadline_s: float, tasks: Sequence[Callable[[], Iterable[T]]], attributes: Attributes = ()) -> Iterator[T]:
    """Run tasks one after another in another process for up to `deadline_s` seconds, and yield their items.

    A task that exceeds its share of the time is killed and restarted later, and the items that it had delivered are
    skipped. Each task must therefore produce the same items on every call. Tasks and items must be picklable.
    `attributes` is as for `in_new_interpreter`.

    Raises:
        CannotCheck: Time ran out, or a task's process died. All available items are yielded first.
    """
    end = time.monotonic() + min(max(deadline_s, 0), DEADLINE_MAX_S)
    try:
        yield from in_new_interpreter(partial(_share_time, end, tasks), end, attributes)
    except TimeoutError:
        raise CannotCheck(_TOO_LATE) from None
    except EOFError:
        raise CannotCheck(_DIED) from None


def each_within(limit_s: float, tasks: Sequence[Callable[[], T]]) -> Iterator[T | None]:
    """Run tasks one after another in another process, and yield the result of each, in order.

    The result is None for a task that raises, takes longer than `limit_s`, or cannot be run.
    """
    left = len(tasks)
    with suppress(CannotCheck, EOFError):
        for result in in_new_interpreter(partial(_each_within, limit_s, tasks), time.monotonic() + DEADLINE_MAX_S):
            left -= 1
            yield result
    yield from repeat(None, left)


def _share_time(end: float, tasks: Sequence[Callable[[], Iterable[T]]]) -> Iterator[T]:
    """Do the work of `within` in the new interpreter. `end` is a monotonic time, which all processes share."""
    waiting, postponed = deque(range(len(tasks))), deque[int]()
    delivered, has_died = Counter[int](), False
    share_s = max(FIRST_ROUND * (end - time.monotonic()) / max(len(tasks), 1), SHARE_MIN_S)
    while waiting or postponed:
        if (left_s := end - time.monotonic()) <= 0:
            raise CannotCheck(_TOO_LATE)
        if not waiting:
            waiting, postponed = postponed, waiting
            share_s = max(2 * share_s, left_s / len(waiting))
        try:
            with _forked((tasks[number] for number in waiting), left_s) as receiver:
                while waiting:
                    until = end if len(waiting) + len(postponed) == 1 else min(end, time.monotonic() + share_s)
                    for item in islice(received(receiver, until), delivered[waiting[0]], None):
                        delivered[waiting[0]] += 1
                        yield item
                    waiting.popleft()
        except TimeoutError:
            postponed.append(waiting.popleft())
        except (EOFError, OSError):
            waiting.popleft()
            has_died = True
    if has_died:
        raise CannotCheck(_DIED)


def _each_within(limit_s: float, tasks: Sequence[Callable[[], T]]) -> Iterator[T | None]:
    waiting = deque(tasks)
    while waiting:
        try:
            with _forked(
                [lambda: (task() for task in waiting)], min(limit_s * len(waiting), DEADLINE_MAX_S)
            ) as receiver:
                while waiting:
                    result = next(received(receiver, time.monotonic() + limit_s), None)
                    waiting.popleft()
                    yield result
        except (EOFError, OSError):  # a TimeoutError, too
            waiting.popleft()
            yield None


@contextmanager
def _forked(tasks: Iterable[Callable[[], Iterable[object]]], deadline_s: float) -> Iterator[Connection]:
    """Run tasks in a forked process, and provide the pipe on which it sends each task's items.

    The process and its process group are killed when the context ends.
    """
    receiver, sender = Pipe(duplex=False)
    pid = os.fork()
    if pid == 0:
        receiver.close()
        _produce(tasks, sender, deadline_s)
    sender.close()
    try:
        yield receiver
    finally:
        os.kill(pid, signal.SIGKILL)
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)  # any process that the model has started
        os.waitpid(pid, 0)
        receiver.close()


def _produce(tasks: Iterable[Callable[[], Iterable[object]]], sender: Connection, deadline_s: float) -> NoReturn:
    try:
        os.setpgid(0, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(math.ceil(deadline_s) + ORPHAN_GRACE_S)  # in case the parent is killed first
        for task in tasks:
            send(sender, task())
    finally:
        os._exit(0)
