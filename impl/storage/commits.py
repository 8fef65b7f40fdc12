"""Group commit: register steps that were queued while the disk's writer was busy share one fsync.

The steps of a group are published in the order in which they were decided. The trace is flushed before each commit, so
it contains the causes of a step before the step is on disk. If a commit fails, every step queued behind it fails too,
because those steps may depend on it.
"""

import asyncio
from collections.abc import Callable
from itertools import groupby
from typing import Final

from impl.base.errors import AmberioError, DiskFull
from impl.base.model import Rows
from impl.config.limits import AdvancedSettings
from impl.protocol.acceptor import raised_floors
from impl.protocol.order import highest_stamp
from impl.storage.disks import DataDisk
from impl.storage.engine import PROMISED, STAMPED, WATERMARK, Batch, Put, as_error
from impl.storage.listing import unpacked
from impl.storage.steps import PendingStep
from impl.storage.watermarks import StoredWatermarks
from impl.tracing.tracer import Tracer

STAMPS_BATCH: Final = 10_000
"""The amount by which a disk's bound on stamps is raised ahead, so that few commits have to write it."""
QUEUE_BYTES_MAX: Final = 64 * 1024 * 1024


class GroupCommits:
    """The commit queue of one disk, which writes pending steps in groups, with one transaction for each group.

    Both callbacks run on the event loop, and must call `left` for each job that they receive.

    Args:
        publish: Called when a group is durable, with the disk, the jobs, and the duration of the sync in seconds.
        refuse: Called when a commit has failed, with the disk, all failed jobs, the error, and whether to retry the
            jobs that may use the disk's reserved space.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        disk: DataDisk,
        watermarks: StoredWatermarks,
        tracer: Tracer,
        *,
        publish: Callable[[DataDisk, list[PendingStep], float], None],
        refuse: Callable[[DataDisk, list[PendingStep], AmberioError, bool], None],
        advanced: AdvancedSettings,
    ) -> None:
        self._advanced = advanced
        self._loop = loop
        self._disk = disk
        self._watermarks = watermarks
        self._tracer = tracer
        self._publish = publish
        self._refuse = refuse
        self.jobs = 0
        self.size_bytes = 0
        self._outgoing: list[PendingStep] = []
        self._is_scheduled = False
        self._is_committing = False
        self._is_disk_full = False
        self._group: list[PendingStep] = []
        self._group_ended = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()

    @property
    def is_full(self) -> bool:
        """Whether the queue has reached its limit of jobs or bytes."""
        return self.jobs >= self._advanced.commit_queue_max or self.size_bytes >= QUEUE_BYTES_MAX

    def add(self, job: PendingStep) -> None:
        """Queue a step for a later commit. The caller must check `is_full` first."""
        self.jobs += 1
        self.size_bytes += job.size_bytes
        self._outgoing.append(job)
        self._idle.clear()
        if not self._is_scheduled and not self._is_committing:
            self._is_scheduled = True
            self._loop.call_soon(self._commit_next)

    def left(self, job: PendingStep) -> None:
        """Subtract a job that has been published or refused from the queue's counts of jobs and bytes."""
        self.jobs -= 1
        self.size_bytes -= job.size_bytes

    async def idle(self) -> None:
        """Wait until the queue is empty."""
        while self.jobs:
            await self._idle.wait()

    async def await_published(self, prefix: str, rows: Rows) -> None:
        """Wait for the commit in progress to be published, if the result of a scan already reflects that commit.

        Args:
            prefix: The prefix of the paths that were scanned.
            rows: The result of the scan.
        """
        accepting = {
            (job.path, job.step.register.accepted)
            for job in self._group
            if job.path.startswith(prefix) and job.step.register.accepted != job.found.accepted
        }
        if accepting:
            rows = unpacked(rows)
            shown = [*((path, register.accepted) for path, register in rows.registers), *rows.deletions]
            if not accepting.isdisjoint(shown):
                self._group_ended.clear()
                await self._group_ended.wait()

    def _commit_next(self) -> None:
        """Start committing the oldest queued steps as one group of at most `commit_batch` steps."""
        self._is_scheduled = False
        self._is_committing = True
        self._tracer.flush()
        watermark, prune = self._watermarks.next_of(self._disk), self._disk.last_traced
        count = self._advanced.commit_batch
        if self._is_disk_full:  # steps that a full disk still takes must not fail with the others
            count = len(tuple(next(groupby(self._outgoing[:count], key=lambda job: job.may_use_reserve))[1]))
        group, self._outgoing = self._outgoing[:count], self._outgoing[count:]
        self._group = group
        committed = self._disk.in_writer(lambda: self._write(group, prune, watermark))
        committed.add_done_callback(lambda done: self._after_commit(group, watermark, done))

    def _after_commit(self, group: list[PendingStep], watermark: int, committed: asyncio.Future[float]) -> None:
        self._is_committing = False
        self._group = []
        self._group_ended.set()
        cause = committed.exception()
        if cause is None:
            self._is_disk_full = self._is_disk_full and all(job.may_use_reserve for job in group)
            if any(job.step.taken for job in group):
                self._watermarks.committed(self._disk, watermark)
            self._publish(self._disk, group, committed.result())
            self._disk.plan_checkpoint()
        else:
            lost, self._outgoing = [*group, *self._outgoing], []
            error = as_error(cause)
            self._is_disk_full = isinstance(error, DiskFull)
            # retry the steps that the disk would have taken without the others
            is_mixed = self._is_disk_full and not all(job.may_use_reserve for job in group)
            self._disk.fail_if_fatal(error)
            self._refuse(self._disk, lost, error, is_mixed and self._disk.reserve is not None)
        if self._outgoing and not self._is_committing and not self._is_scheduled:
            self._commit_next()
        elif not self.jobs:
            self._idle.set()

    def _write(self, group: list[PendingStep], prune: int, watermark: int) -> float:
        """Make a group durable, and return the duration of the sync in seconds. Runs in the writer thread."""
        state = self._disk.state
        # only the last state of each path is worth writing
        newest = {job.path: job for job in group if job.step.taken}
        if not newest:
            return 0.0
        kept = [job for job in newest.values() if not job.step.forgets]
        traced = [job for job in group if job.encoded]
        for number, job in enumerate(traced, self._disk.last_event + 1):
            job.number = number
        events = [(job.number, job.encoded) for job in traced]
        left = [(job.slot, job.step.register) for job in group if job.step.forgets and job.step.register.promised]
        gone = [job.path for job in newest.values() if job.step.forgets]
        numbers = {WATERMARK: watermark} if watermark else {}
        promised_round = max(job.step.register.promised.round for job in newest.values())
        if promised_round > state.number(PROMISED):
            numbers[PROMISED] = promised_round + self._advanced.rounds_batch
        if (stamp := max(highest_stamp(job.step.register.head) for job in newest.values())) > state.number(STAMPED):
            numbers[STAMPED] = stamp + STAMPS_BATCH
        batch = Batch(
            puts=[Put(job.path, job.slot, job.step.register) for job in kept],
            gone=gone,
            floors=raised_floors(state.floors, left),  # with `gone`, so that a promise is never missing
            events=events,
            prune=prune if events else 0,  # the last event stays until there is a newer one, for `View.scan`
            numbers=numbers,
        )
        return self._disk.write(batch, lambda: all(job.may_use_reserve for job in group))
