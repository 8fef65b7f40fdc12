"""`BackgroundTask` runs a background task of a node: a step (a *look*) repeated for ever, with a rest in between.

Classes with background work only define one look; starting, surviving errors and stopping are handled here. A look may
be cancelled at any of its awaits. Nothing else repeats for ever, as its first unexpected error would end it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.environment import Clock
from impl.errors import AmberioError

CLOSE_S: Final = 5.0
"""How long a closing node waits for a look that does not react to being cancelled."""

FAILED_REST_S: Final = 1.0
"""The pause after a rest that failed."""

log = structlog.get_logger(__name__)
Rest = Callable[[], Awaitable[None]]


def every(clock: Clock, seconds: float) -> Rest:
    """A rest of this many seconds."""
    return partial(clock.sleep, seconds)


class BackgroundTask:
    """A background task: looks, rests, and looks again until it is closed. `name` identifies it in logs and metrics.

    A look that fails is abandoned, and the next one follows after the usual rest. An AmberioError may be transient. Any
    other exception is a bug, but must not end the task; it is also reported to the event loop's exception handler.
    """

    def __init__(self, name: str, look: Callable[[], Awaitable[object]], rest: Rest, *, waits_first: bool) -> None:
        self.name = name
        self._look = look
        self._rest = rest
        self._waits_first = waits_first
        self._task: asyncio.Task[None] | None = None
        self._is_closing = False
        self.looks = 0
        self.errors = 0
        self.is_due = False
        """Is a look in progress, or did the last one fail?"""

    def start(self) -> None:
        """Start the task, with a rest or a look."""
        self._task = asyncio.get_running_loop().create_task(self._repeat())

    async def close(self) -> None:
        """Cancel the current look; if it does not end within CLOSE_S, stop waiting for it."""
        if self._task is None:
            return
        self._is_closing = True
        self._task.cancel()
        _, left = await asyncio.wait((self._task,), timeout=CLOSE_S)
        if left:
            log.warning("does not end", task=self.name, waited_s=CLOSE_S)

    async def _repeat(self) -> None:
        if self._waits_first:
            await self._survive(self._rest)
        while True:
            self.is_due = True
            if await self._survive(self._look):
                self.is_due = False
                self.looks += 1
            if not await self._survive(self._rest):
                await asyncio.sleep(FAILED_REST_S)

    async def _survive(self, step: Callable[[], Awaitable[object]]) -> bool:
        """Run a step; False if it failed. Only `close` ends this task, never an exception."""
        try:
            await step()
        except AmberioError as error:
            self.errors += 1
            log.warning("a look failed", task=self.name, reason=str(error))
        except (Exception, asyncio.CancelledError) as error:
            if isinstance(error, asyncio.CancelledError) and self._is_closing:
                raise
            self.errors += 1
            log.error("a look went wrong", task=self.name, error=repr(error))
            # Without "task": since Python 3.12, the loop would enter that task's context, which fails from inside it.
            context = {"message": f"the task {self.name} went wrong", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)
        else:
            return True
        return False


class BackgroundMetrics(Collector):
    """The counters of all background tasks since the start, for Prometheus."""

    def __init__(self, tasks: Sequence[BackgroundTask]) -> None:
        self._tasks = list(tasks)

    def watch(self, *tasks: BackgroundTask) -> None:
        """Count these, too."""
        self._tasks.extend(tasks)

    def collect(self) -> Iterator[Metric]:
        """The metrics of the background tasks."""
        yield metrics.BACKGROUND_PASSES.by({(task.name,): task.looks for task in self._tasks})
        yield metrics.BACKGROUND_ERRORS.by({(task.name,): task.errors for task in self._tasks})
