"""Keeps copying and verifying below the rate that operators have set."""

from typing import Final

from impl.cluster.epochs import Epochs
from impl.doors import Clock

BURST_S: Final = 0.05
LOOK_S: Final = 0.5


class Throttle:
    """One budget for all that a node moves. A new rate applies at once."""

    def __init__(self, epochs: Epochs, clock: Clock) -> None:
        self._epochs = epochs
        self._clock = clock
        self._owed_bytes = 0.0
        self._paid_s = clock.monotonic_s()

    async def spend(self, size_bytes: int) -> None:
        """Account for bytes that were moved, and wait until the rate allows more."""
        self._owed_bytes += size_bytes
        while (wait_s := self._owed_s()) > BURST_S:
            await self._clock.sleep(min(wait_s, LOOK_S))

    def _owed_s(self) -> float:
        now_s, bytes_per_s = self._clock.monotonic_s(), self._epochs.current.pace.bytes_per_s
        self._owed_bytes = max(0.0, self._owed_bytes - (now_s - self._paid_s) * bytes_per_s)
        self._paid_s = now_s
        return self._owed_bytes / bytes_per_s
