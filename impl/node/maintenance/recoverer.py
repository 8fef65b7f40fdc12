"""Recovers registers whose rows are corrupt on this node's disk, as soon as they are found.

Such a register is lost to this node: it neither promises, accepts nor reports there (impl/storage/registers.py), until
it has recovered it from the others, as after a lost disk. Spec: Rejoin of spec/register/Healing.tla.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, ChecksumMismatch
from impl.node.context import NodeContext

AGAIN_S: Final = 1.0
"""The pause before a retry, if too few other replicas could be reached."""

log = structlog.get_logger(__name__)


class Recoverer(Job):
    """The background job that recovers this node's corrupt registers from other replicas.

    `rejoin` is called with each such path, and does the recovery.
    """

    def __init__(self, context: NodeContext, rejoin: Callable[[str], Awaitable[bool]]) -> None:
        self._advanced = context.settings.advanced
        self._registers = context.store.registers
        self._rejoin_path = rejoin
        self._clock = context.clock
        self._lost: dict[str, None] = {}
        self._more = asyncio.Event()
        self._limit = asyncio.Semaphore(self._advanced.heal_concurrency)
        self.recovered = 0
        context.store.registers.report_lost(self._add)
        self.tasks = (BackgroundTask("recovering", self.run_pass, self.until_more, waits_first=True),)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus counts of registers that await recovery, and that have been recovered."""
        yield metrics.REGISTERS_LOST.of(len(self._lost))
        yield metrics.REGISTERS_RECOVERED.of(self.recovered)

    def _add(self, path: str) -> None:
        self._lost[path] = None
        self._more.set()

    async def until_more(self) -> None:
        """Wait until a corrupt register is found, or for AGAIN_S if some register already awaits recovery."""
        if self._lost:
            await self._clock.sleep(AGAIN_S)
        else:
            await self._more.wait()

    async def run_pass(self) -> None:
        """Try once to recover each corrupt register. A failure is logged, and retried if another replica exists."""
        self._more.clear()
        lost = tuple(self._lost)
        for first in range(0, len(lost), self._advanced.repair_batch):
            await asyncio.gather(*map(self._recover, lost[first : first + self._advanced.repair_batch]))

    async def _recover(self, path: str) -> None:
        async with self._limit:
            try:
                await self._rejoin_path(path)
            except ChecksumMismatch as error:
                log.error("a register cannot be recovered", path=path, reason=str(error))
                self._lost.pop(path, None)
                return
            except AmberioError as error:
                log.warning("a register cannot be recovered yet", path=path, reason=str(error))
                return
        self._lost.pop(path, None)
        self.recovered += 1
        log.info("recovered a register", path=path)
