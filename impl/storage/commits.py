"""Group commit: steps that were decided while the writer was busy share one fsync, and are published in order.

The trace has the causes of a step before the step is on disk. If a commit fails, every step that was decided on top of
it fails too.
"""

import asyncio
from collections.abc import Callable
from itertools import groupby
from typing import Final

import structlog

from impl.errors import AmberioError, DiskFull
from impl.storage.engine import as_error
from impl.storage.steps import Job
from impl.storage.workers import Writer

QUEUE_JOBS_MAX: Final = 8192
GROUP_JOBS_MAX: Final = 1024
QUEUE_BYTES_MAX: Final = 64 * 1024 * 1024

log = structlog.get_logger(__name__)


class GroupCommits:
    """The commit queue of one disk. Call `start` before `add`.

    `publish` gets each group that is on disk, and how long its sync took in seconds. `refuse` gets the jobs that
    failed, the error, and whether to retry those that may use the disk's reserve. Both must call `left` for each job.
    `warn` gets errors that occur between commits.
    """

    def __init__(
        self,
        publish: Callable[[list[Job], float], None],
        refuse: Callable[[list[Job], AmberioError, bool], None],
        warn: Callable[[AmberioError], None],
    ) -> None:
        self._publish = publish
        self._refuse = refuse
        self._warn = warn
        self.prune = 0
        """The trace has all events up to this number; the next commit deletes them."""
        self.mark = 0
        """The next commit sets the disk's high-water mark to this (marks.py); 0 leaves it as it is."""
        self.jobs = 0
        self.size_bytes = 0
        self._outgoing: list[Job] = []
        self._is_scheduled = False
        self._is_committing = False
        self._is_disk_full = False
        self._is_stopped = False
        self._planned: asyncio.TimerHandle | None = None
        self._idle = asyncio.Event()
        self._idle.set()
        self._loop: asyncio.AbstractEventLoop
        self._writer: Writer
        self._before: Callable[[], None]

    def start(self, loop: asyncio.AbstractEventLoop, writer: Writer, before: Callable[[], None]) -> None:
        """Start committing; `before` is called before each commit."""
        self._loop = loop
        self._writer = writer
        self._before = before

    @property
    def is_full(self) -> bool:
        """Has the queue reached its limit of jobs or bytes?"""
        return self.jobs >= QUEUE_JOBS_MAX or self.size_bytes >= QUEUE_BYTES_MAX

    def add(self, job: Job) -> None:
        """Append a step to the queue."""
        self.jobs += 1
        self.size_bytes += job.size_bytes
        self._outgoing.append(job)
        self._idle.clear()
        if not self._is_scheduled and not self._is_committing:
            self._is_scheduled = True
            self._loop.call_soon(self._commit_next)

    def left(self, job: Job) -> None:
        """Remove a job that was published or refused from the totals."""
        self.jobs -= 1
        self.size_bytes -= job.size_bytes

    async def idle(self) -> None:
        """Wait until the queue is empty."""
        await self._idle.wait()

    def plan_checkpoint(self) -> None:
        """After a commit: make a checkpoint when the engine asks for one."""
        in_s = None if self._is_stopped else self._writer.checkpoint_in_s
        if in_s == 0:
            self._checkpoint()
        elif in_s is not None and self._planned is None:
            self._planned = self._loop.call_later(in_s, self._checkpoint)

    def stop(self) -> None:
        """Begin no more checkpoints."""
        self._is_stopped = True
        self._cancel_checkpoint()

    def _cancel_checkpoint(self) -> None:
        if self._planned is not None:
            self._planned.cancel()
            self._planned = None

    def _checkpoint(self) -> None:
        self._cancel_checkpoint()
        self._writer.checkpoint(self._loop).add_done_callback(self._after_checkpoint)

    def _commit_next(self) -> None:
        """Commit all steps decided since the last commit began, as one group."""
        self._is_scheduled = False
        self._is_committing = True
        self._before()
        count = GROUP_JOBS_MAX
        if self._is_disk_full:  # steps that a full disk still takes must not fail with the others
            count = len(tuple(next(groupby(self._outgoing[:count], key=lambda job: job.may_use_reserve))[1]))
        group, self._outgoing = self._outgoing[:count], self._outgoing[count:]
        committed = self._writer.commit(self._loop, group, self.prune, self.mark)
        committed.add_done_callback(lambda done: self._after_commit(group, done))

    def _after_commit(self, group: list[Job], committed: asyncio.Future[float]) -> None:
        self._is_committing = False
        cause = committed.exception()
        if cause is None:
            self._is_disk_full = self._is_disk_full and all(job.may_use_reserve for job in group)
            self._publish(group, committed.result())
            self.plan_checkpoint()
        else:
            lost, self._outgoing = [*group, *self._outgoing], []
            error = as_error(cause)
            self._is_disk_full = isinstance(error, DiskFull)
            # retry the steps that the disk would have taken without the others
            is_mixed = self._is_disk_full and not all(job.may_use_reserve for job in group)
            self._refuse(lost, error, is_mixed and self._writer.has_reserve)
        if self._outgoing and not self._is_committing and not self._is_scheduled:
            self._commit_next()
        elif not self.jobs:
            self._idle.set()

    def _after_checkpoint(self, made: asyncio.Future[None]) -> None:
        """If a checkpoint has failed, the log is still durable; the next commit tries again."""
        cause = made.exception()
        if cause is None:
            return
        error = as_error(cause)
        log.warning("the log could not be copied back", error=str(error))
        self._warn(error)
