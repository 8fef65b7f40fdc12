"""The jobs of one node as background tasks, and their metrics."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from prometheus_client import Metric

from impl import metrics
from impl.background import CLOSE_S, BackgroundTask, Job
from impl.environment import Clock
from impl.services.jobs.access_logs import AccessLogs
from impl.services.jobs.dispatcher import Dispatcher
from impl.services.jobs.lifecycle import Lifecycle

FIRST_PASS_S: Final = 300.0
"""The longest wait for the first lifecycle pass, so that a node that often restarts still makes one."""


class Jobs(Job):
    """The jobs of one node. Lifecycle passes are `every_s` apart."""

    def __init__(
        self, lifecycle: Lifecycle, dispatcher: Dispatcher, logs: AccessLogs, clock: Clock, every_s: float
    ) -> None:
        self.lifecycle = lifecycle
        self._dispatcher = dispatcher
        self._logs = logs

        async def rest() -> None:
            await clock.sleep(every_s if passes.passes else min(every_s, FIRST_PASS_S))

        passes: BackgroundTask = BackgroundTask("lifecycle", lifecycle.look, rest, waits_first=True)
        flushes = BackgroundTask("access logs", logs.flush, logs.rest, waits_first=True)
        self.tasks = (passes, flushes, *dispatcher.tasks())

    async def close(self) -> None:
        """Stop all tasks, and write the last access logs if that can be done soon."""
        await super().close()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self._logs.flush()

    def collect(self) -> Iterator[Metric]:
        """The metrics of all jobs, for Prometheus."""
        yield metrics.LIFECYCLE_STEPS.by(self.lifecycle.taken)
        yield metrics.LIFECYCLE_ERRORS.of(self.lifecycle.errors)
        yield metrics.ACCESS_LOG_RECORDS.by(self._logs.records)
        yield from self._dispatcher.collect()
