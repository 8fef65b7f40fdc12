"""The parts of one upload that are on their way to the origin."""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Final

from impl.base.budget import Loan
from impl.origin.bucket.interface import UploadedPart

PARTS_IN_FLIGHT_MAX: Final = 4


class PartWindow:
    """Sends up to `width` parts at a time. Each success widens it by one, up to PARTS_IN_FLIGHT_MAX."""

    def __init__(self, width: int = PARTS_IN_FLIGHT_MAX) -> None:
        self.sent: list[UploadedPart] = []
        self.failure: BaseException | None = None
        self._width = width
        self._sending: list[asyncio.Task[UploadedPart]] = []

    async def reserve(self, loan: Loan, size_bytes: int) -> bool:
        """Wait until another part may begin, and take its memory. False if other uploads hold all of that."""
        while len(self._sending) >= self._width or not loan.take_now(size_bytes):
            if not self._sending:
                return False
            await asyncio.wait(self._sending, return_when=asyncio.FIRST_COMPLETED)
        return True

    def start(self, request: Coroutine[None, None, UploadedPart], loan: Loan) -> None:
        """Send a part in the background. That takes over what `loan` holds."""
        task = asyncio.get_running_loop().create_task(request)
        task.add_done_callback(partial(self._ended, loan.hand_over()))
        self._sending.append(task)

    async def drain(self) -> None:
        """Wait until each part is sent or has failed."""
        while self._sending:
            await asyncio.wait(self._sending)

    def cancel(self) -> None:
        """Give up the parts that are on their way."""
        for task in self._sending:
            task.cancel()

    def _ended(self, loan: Loan, task: asyncio.Task[UploadedPart]) -> None:
        self._sending.remove(task)
        loan.give_back()
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self.failure = self.failure or error
        else:
            self.sent.append(task.result())
            self._width = min(self._width + 1, PARTS_IN_FLIGHT_MAX)
