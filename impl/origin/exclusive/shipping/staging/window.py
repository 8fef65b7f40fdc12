"""The parts of one upload that are on their way to the origin."""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Final

from impl.base.budget import Loan
from impl.origin.remote.bucket.interface import UploadedPart
from impl.origin.remote.client.admission import TransferLimit

WIDTH_MIN: Final = 4


class PartWindow:
    """The parts of one multipart upload that are read into memory, and are being sent or wait for the link.

    The window is one part wider than the link's limit, so that the next part is ready. The attribute `sent` collects
    the uploaded parts, and `failure` holds the first error, or None.
    """

    def __init__(self, uploads: TransferLimit) -> None:
        self.sent: list[UploadedPart] = []
        self.failure: BaseException | None = None
        self._uploads = uploads
        self._sending: list[asyncio.Task[UploadedPart]] = []

    async def reserve(self, loan: Loan, size_bytes: int) -> bool:
        """Wait until another part may begin, and add `size_bytes` of the memory budget to `loan`.

        Returns whether the memory was taken. The result is false if this upload has no part in flight and other uploads
        hold the budget.
        """
        while len(self._sending) >= max(self._uploads.limit + 1, WIDTH_MIN) or not loan.take_now(size_bytes):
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
