"""The parts of one upload that are on their way to the origin."""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Final

from impl.base.budget import Loan
from impl.origin.bucket.interface import UploadedPart

PARTS_IN_FLIGHT_MAX: Final = 4


class PartWindow:
    """The concurrent part requests of one multipart upload, of which at most `width` run at a time.

    Each success raises the width by one, up to PARTS_IN_FLIGHT_MAX. The attribute `sent` collects the uploaded parts,
    and `failure` holds the first error, or None.
    """

    def __init__(self, width: int = PARTS_IN_FLIGHT_MAX) -> None:
        self.sent: list[UploadedPart] = []
        self.failure: BaseException | None = None
        self._width = width
        self._sending: list[asyncio.Task[UploadedPart]] = []

    async def reserve(self, loan: Loan, size_bytes: int) -> bool:
        """Wait until another part may begin, and add `size_bytes` of the memory budget to `loan`.

        Returns whether the memory was taken. The result is false if this upload has no part in flight and other uploads
        hold the budget.
        """
        while len(self._sending) >= self._width or not loan.take_now(size_bytes):
            if not self._sending:
                return False
            await asyncio.wait(self._sending, return_when=asyncio.FIRST_COMPLETED)
        return True

    def start(self, request: Coroutine[None, None, UploadedPart], loan: Loan) -> None:
        """Send a part in the background. The task takes over the memory of `loan`, and releases it at its end."""
        task = asyncio.get_running_loop().create_task(request)
        task.add_done_callback(partial(self._ended, loan.hand_over()))
        self._sending.append(task)

    async def drain(self) -> None:
        """Wait until each part is sent or has failed."""
        while self._sending:
            await asyncio.wait(self._sending)

    def cancel(self) -> None:
        """Cancel the requests of all parts that are still being sent."""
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
