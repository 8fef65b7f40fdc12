"""Group commit: appends that arrive during one request to the log are sent together in the next request."""

import asyncio
from collections import deque
from typing import Final

from impl.base.errors import AmberioError, OutcomeUnknown, Overloaded
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.log.interface import AppendRequest, OrderedLog

BATCH_BYTES: Final = 4 * 1024 * 1024
BATCH_MAX: Final = 1000
WAITING_BYTES_MAX: Final = 256 * 1024 * 1024

_Waiting = tuple[AppendRequest, "asyncio.Future[int]"]


class Appender:
    """Combines concurrent appends to an ordered log into batches. `bytes_max` is the size at which the log is full."""

    def __init__(self, ordered: OrderedLog, bytes_max: int) -> None:
        self._log = ordered
        self._bytes_max = bytes_max
        self._waiting: deque[_Waiting] = deque()
        self._waiting_bytes = 0
        self._sending: asyncio.Task[None] | None = None

    async def append(self, proposal: AppendRequest) -> int:
        """Append one entry as part of the next batch, and return its sequence number, CONFLICT or FULL.

        Raises Overloaded if too many bytes are waiting to be sent, and the errors of `OrderedLog.append`.
        """
        if self._waiting_bytes >= WAITING_BYTES_MAX:
            raise Overloaded("too much is waiting for the log; slow down")
        response = asyncio.get_running_loop().create_future()
        self._waiting.append((proposal, response))
        self._waiting_bytes += len(proposal.payload)
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._send_all())
        seq: int = await response
        return seq

    def close(self) -> None:
        """Interrupt the request in progress, and fail the appends that have not been sent."""
        if self._sending is not None:
            self._sending.cancel()
        self._fail_waiting("this node is stopping")

    async def _send_all(self) -> None:
        while self._waiting:
            batch = self._take()
            try:
                seqs = await self._log.append([proposal for proposal, _ in batch], self._bytes_max)
                for (_, response), seq in zip(batch, seqs, strict=True):
                    if not response.done():
                        response.set_result(seq)
            except AmberioError as error:
                _fail(batch, error)
                self._fail_waiting(str(error))  # or each batch would wait for a timeout of its own
            finally:
                _fail(batch, OutcomeUnknown("the append was interrupted"))

    def _fail_waiting(self, reason: str) -> None:
        while self._waiting:
            _fail(self._take(), LogUnavailable(reason))

    def _take(self) -> list[_Waiting]:
        batch: list[_Waiting] = []
        before_bytes = self._waiting_bytes
        while self._waiting and len(batch) < BATCH_MAX and before_bytes - self._waiting_bytes < BATCH_BYTES:
            batch.append(self._waiting.popleft())
            self._waiting_bytes -= len(batch[-1][0].payload)
        return batch


def _fail(batch: list[_Waiting], error: AmberioError) -> None:
    for _, response in batch:
        if not response.done():
            response.set_exception(error)
