"""An asyncio event loop in virtual time: it never waits or does I/O, but jumps to the next event.

Every callback belongs to the owner in whose context it was scheduled: an incarnation of a node, or None for the
harness. When an owner is killed, none of its callbacks runs any more; while it is paused, they are held back. Work for
a thread runs at one instant of virtual time, after a simulated delay.
"""

import asyncio
import contextvars
import functools
import gc
import heapq
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from math import inf, nextafter
from pathlib import Path
from typing import Any, Final

from tracegen.backends.sim.glitch import Glitch, glitch_of_call

OWNER: Final[contextvars.ContextVar["Owner | None"]] = contextvars.ContextVar("owner", default=None)
CLOSE_TRIES: Final = 8
TASKS_KEPT: Final = 200
STEPS_MAX: Final = 20_000_000
"""The maximum number of callbacks in one run. A run that needs more is assumed to be in an endless loop."""

Latency = Callable[["Owner | None"], float]
"""A function that returns a simulated delay, in seconds, for a node's work on a thread. None means the harness."""


class Owner:
    """The tasks and callbacks of one simulated node process, which the event loop kills or pauses together."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.is_dead = False
        self.is_paused = False
        self.held: list[SimHandle] = []
        self.tasks: list[asyncio.Task[Any]] = []
        self.working: list[Callable[[], Any]] = []
        self.last_result_s = 0.0
        """The virtual time by which the results of all work that the node's threads have finished will have arrived."""
        self._prune_at = TASKS_KEPT
        self._tasks_made = 0

    def remember(self, task: "asyncio.Task[Any]") -> None:
        """Name a task by its sequence number in this node, and keep a reference to it at least until it is done."""
        self._tasks_made += 1
        task.set_name(self._tasks_made)
        self.tasks.append(task)
        if len(self.tasks) >= self._prune_at:
            self._prune_at = 2 * len(self.unfinished()) + TASKS_KEPT

    def unfinished(self) -> "list[asyncio.Task[Any]]":
        """Return the node's unfinished tasks.

        Drop the finished ones, which frees whatever their exceptions refer to.
        """
        self.tasks = [task for task in self.tasks if not task.done()]
        return self.tasks

    def forget(self) -> None:
        """Close the node's unfinished tasks at the end of a run, instead of leaving them to the garbage collector."""
        outer = OWNER.set(self)  # a task may start another while it is closed
        while self.tasks:
            task = self.tasks.pop(0)
            task._log_destroy_pending = False  # type: ignore[attr-defined]
            if not task.done():
                _close(task.get_coro())
        OWNER.reset(outer)
        self.working.clear()


def _close(coroutine: Any) -> None:
    """End a coroutine by throwing `CancelledError` into it, up to `CLOSE_TRIES` times.

    Calling `close` instead would leave the asynchronous generators in which it waits to the garbage collector.
    """
    for _ in range(CLOSE_TRIES):
        try:
            coroutine.throw(asyncio.CancelledError())  # returns if it awaits again in a `finally`
        except (Exception, asyncio.CancelledError):
            return


class Stuck(Exception):
    """A simulation cannot finish: a task waits with nothing scheduled, or the time or step limit is exceeded."""


class SimHandle:
    """A scheduled callback: a minimal `asyncio.Handle` and `TimerHandle`."""

    __slots__ = ("_args", "_callback", "_context", "_is_cancelled")

    def __init__(self, callback: Callable[..., Any], args: tuple[Any, ...], context: contextvars.Context) -> None:
        self._callback = callback
        self._args = args
        self._context = context
        self._is_cancelled = False

    def cancel(self) -> None:
        self._is_cancelled = True

    def cancelled(self) -> bool:
        return self._is_cancelled


class _Work:
    """A function call that is queued for a simulated thread.

    This is a class because a closure that refers to itself could be freed only by the garbage collector.
    """

    __slots__ = ("_args", "_deliver", "_func", "_future", "_owner")

    def __init__(
        self,
        owner: Owner | None,
        future: "asyncio.Future[Any]",
        func: Callable[..., Any],
        args: tuple[Any, ...],
        deliver: Callable[["asyncio.Future[Any]", Any, Exception | None], None],
    ) -> None:
        """Prepare a call of `func`. `deliver` must pass its result or error to the future, at once or later."""
        self._owner = owner
        self._future = future
        self._func = func
        self._args = args
        self._deliver = deliver

    def __call__(self) -> None:
        if self._owner is not None:
            self._owner.working.remove(self)
        if self._future.cancelled():
            return
        try:
            result = self._func(*self._args)
        except Exception as error:
            self._deliver(self._future, None, error)
        else:
            self._deliver(self._future, result, None)


def _on_full_disks(glitch: Glitch, func: Callable[..., Any], *args: Any) -> Any:
    with glitch.full_disks():
        return func(*args)


def _resolve(future: "asyncio.Future[Any]", result: Any, error: Exception | None) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)


def _wake(sleeper: "asyncio.Future[None]") -> None:
    if not sleeper.done():
        sleeper.set_result(None)


class SimLoop(asyncio.BaseEventLoop):
    """A deterministic asyncio event loop in virtual time, which jumps to the next timer instead of waiting.

    `time()` returns the virtual seconds since the run began. Running the loop raises `Stuck` after the virtual time
    `end_s`, after `steps_max` callbacks, or if a task waits although nothing is scheduled. Exceptions of callbacks are
    collected in `errors`.
    """

    def __init__(self, end_s: float = float("inf"), steps_max: int = STEPS_MAX) -> None:
        super().__init__()
        self._end_s = end_s
        self._steps_max = steps_max
        self.latency: Latency = lambda _: 0.0
        self.lateness: Latency = lambda _: 0.0
        """A function that returns the seconds between the end of a thread's work and the arrival of its result.

        The thread may begin its next work in the meantime.
        """
        self.on_wait: list[Callable[[str], None]] = []
        """The callbacks that get a node's name whenever one of its tasks creates a future to wait for a call."""
        self._now_s = 0.0
        self._ready: deque[SimHandle] = deque()
        # the number comes before the handle, so that callbacks due at the same time run in the order of their
        # scheduling
        self._timers: list[tuple[float, int, SimHandle]] = []
        self._timers_made = 0
        self._free_at_s: dict[int, float] = {}
        self._delivered_at_s: dict[int, float] = {}
        self._executors: list[Executor] = []
        self._owners: list[Owner] = []
        self._may_be_out = False
        self.steps = 0
        self.errors: list[str] = []
        self.set_exception_handler(_remember)

    def time(self) -> float:
        return self._now_s

    def let_go(self) -> None:
        """End the nodes' tasks, drop all timers and close the loop after a run, without warning of unfinished work."""
        for owner in self._owners:
            owner.forget()
        self._timers.clear()
        self.close()

    # -- owners

    def new_owner(self, name: str) -> Owner:
        owner = Owner(name)
        self._owners.append(owner)
        return owner

    def kill(self, owner: Owner) -> None:
        """Simulate the death of a node's process, so that none of its callbacks runs any more."""
        owner.is_dead = self._may_be_out = True
        owner.held.clear()

    def pause(self, owner: Owner) -> None:
        owner.is_paused = self._may_be_out = True

    def resume(self, owner: Owner) -> None:
        owner.is_paused = False
        self._ready.extend(owner.held)
        owner.held.clear()

    # -- the interface that asyncio expects

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> SimHandle:
        handle = SimHandle(callback, args, contextvars.copy_context() if context is None else context)
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]  # there are no threads

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> SimHandle:
        handle = SimHandle(callback, args, contextvars.copy_context() if context is None else context)
        self._timers_made += 1
        heapq.heappush(self._timers, (when, self._timers_made, handle))
        return handle

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> SimHandle:
        return self.call_at(self._now_s + delay, callback, *args, context=context)

    def create_future(self) -> "asyncio.Future[Any]":
        if self.on_wait and (owner := OWNER.get()) is not None:
            for notify in self.on_wait:
                notify(owner.name)
        return asyncio.Future(loop=self)

    def create_task(
        self, coro: Any, *, name: object = None, context: contextvars.Context | None = None
    ) -> "asyncio.Task[Any]":
        """Create a task, and let the node that owns it keep a reference to it. `name` is ignored.

        Without the reference, garbage collection of a killed node's task would run that task's clean-up code.
        """
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, context=context)
        owner = OWNER.get() if context is None else context.get(OWNER)
        if owner is not None:
            owner.remember(task)
        return task

    def run_in_executor(  # type: ignore[override]  # typeshed has type variables that only a newer Python can write
        self, executor: Executor | None, func: Callable[..., Any], *args: Any
    ) -> Any:
        """Simulate a call on a thread, and return a future for its result.

        `func` runs at a single instant, after its simulated duration. An executor with one thread runs one call at a
        time, and its results arrive in order, perhaps late. The calls of any other executor can overtake each other.
        """
        owner = OWNER.get()
        future = self.create_future()
        executor = executor if getattr(executor, "_max_workers", 1) == 1 else None
        end_s, held_until_s = self._now_s + self.latency(owner), 0.0
        if (glitch := glitch_of_call(self._now_s)) and not (executor and glitch.spares_threads):
            if glitch.kind == "late_call":
                end_s = max(end_s, glitch.until_s)
            elif glitch.kind == "failed_call":
                func = functools.partial(_on_full_disks, glitch, func)
            else:
                held_until_s = glitch.until_s
        if executor is not None:
            if id(executor) not in self._free_at_s:
                self._executors.append(executor)  # kept alive, so that its id is not reused
            end_s = max(end_s, self._free_at_s.get(id(executor), 0.0))
            self._free_at_s[id(executor)] = end_s

        deliver = functools.partial(self._deliver, None if executor is None else id(executor), owner, held_until_s)
        work = _Work(owner, future, func, args, deliver)
        if owner is not None:
            owner.working.append(work)
        self.call_at(end_s, work)
        return future

    def _deliver(
        self,
        executor: int | None,
        owner: Owner | None,
        held_until_s: float,
        future: "asyncio.Future[Any]",
        result: Any,
        error: Exception | None,
    ) -> None:
        at_s = max(self._now_s + self.lateness(owner), held_until_s)
        if executor is not None:
            before_s = self._delivered_at_s.get(executor, -1.0)
            if at_s <= before_s:  # two at the same time could change places
                at_s = nextafter(before_s, inf)
            self._delivered_at_s[executor] = at_s
        if owner is not None:
            owner.last_result_s = max(owner.last_result_s, at_s)
        if at_s > self._now_s:
            self.call_at(at_s, _resolve, future, result, error)
        else:
            _resolve(future, result, error)

    async def sleep(self, seconds: float) -> None:
        """Sleep in virtual time, like `asyncio.sleep` but without its system call for the process id."""
        if seconds <= 0:
            await asyncio.sleep(0)
            return
        woken: asyncio.Future[None] = asyncio.Future(loop=self)
        self.call_later(seconds, _wake, woken)
        await woken

    def _process_events(self, event_list: Any) -> None:
        return None

    def _write_to_self(self) -> None:
        return None

    def _run_once(self) -> None:
        """Run all ready callbacks in order, then advance the clock to the next timer, and repeat."""
        ready, timers = self._ready, self._timers
        while not self._stopping:  # type: ignore[attr-defined]
            self.steps += len(ready)
            if self.steps > self._steps_max:
                raise Stuck(
                    f"{self.steps:,} steps have run at {self._now_s:.3f} s, without finishing; {self._waiting()}"
                )
            for _ in range(len(ready)):
                handle = ready.popleft()
                if handle._is_cancelled or (self._may_be_out and self._is_out(handle)):
                    continue
                try:
                    handle._context.run(handle._callback, *handle._args)
                except Exception as error:
                    self.errors.append(f"{_name(handle._callback)}: {error!r}")
            if not ready and not self._stopping:  # type: ignore[attr-defined]
                self._go_on(timers)
            while timers and timers[0][0] <= self._now_s:
                ready.append(heapq.heappop(timers)[2])

    def _is_out(self, handle: SimHandle) -> bool:
        """Return whether a callback's node is dead or paused. If the node is paused, keep the callback for later."""
        owner = handle._context.get(OWNER)
        if owner is not None and owner.is_paused and not owner.is_dead:
            owner.held.append(handle)
            return True
        return owner is not None and owner.is_dead

    def _go_on(self, timers: list[tuple[float, int, SimHandle]]) -> None:
        """Advance the clock to the next timer. Raise `Stuck` if there is none, or if it lies beyond the time limit."""
        while timers and timers[0][2]._is_cancelled:
            heapq.heappop(timers)
        if not timers:
            raise Stuck(f"nothing is left to happen at {self._now_s:.3f} s, but a task is still waiting")
        self._now_s = max(self._now_s, timers[0][0])
        if self._now_s > self._end_s:
            raise Stuck(f"a task is still waiting after {self._now_s:g} s; {self._waiting()}")

    def _waiting(self) -> str:
        """Return a description of where each of the harness's own tasks is waiting, for an error message."""
        places = []
        of_nodes = {task for owner in self._owners for task in owner.tasks}
        for task in asyncio.all_tasks(self) - of_nodes:
            coroutine: Any = task.get_coro()
            while (inner := getattr(coroutine, "cr_await", None)) is not None and hasattr(inner, "cr_frame"):
                coroutine = inner
            frame = coroutine.cr_frame
            if frame is not None:
                places.append(f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno} in {frame.f_code.co_name}")
        return "the harness waits in " + ", ".join(sorted(places))


@contextmanager
def no_collection() -> Iterator[None]:
    """Disable Python's garbage collector within the `with` block, to keep a simulation deterministic.

    A collection runs code, such as ending generators and closing files, at times that depend on earlier runs.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def _name(callback: Callable[..., Any]) -> str:
    return str(getattr(callback, "__qualname__", type(callback).__name__))


def _remember(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    assert isinstance(loop, SimLoop)
    error = context.get("exception")
    loop.errors.append(f"{context.get('message')}: {error!r}")
