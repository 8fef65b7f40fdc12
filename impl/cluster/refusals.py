"""Counts refused links by reason, and logs them for the operators of both nodes, though not at every attempt."""

from typing import Final

import structlog

from impl.cluster.handshake import LinkRefused
from impl.cluster.metrics import LinkCounters
from impl.environment import Clock

AGAIN_S: Final = 60.0
"""How long the same reason for the same address is not logged again; nodes dial about once a second."""
KNOWN_MAX: Final = 1000

log = structlog.get_logger(__name__)


class Refusals:
    """The links that one node refuses, and those that others refuse to it."""

    def __init__(self, clock: Clock, counters: LinkCounters) -> None:
        self._clock = clock
        self._counters = counters
        self._logged_s: dict[tuple[str, str], float] = {}

    def add(self, event: str, address: str, refused: LinkRefused) -> None:
        """Count a refusal, and log it; `address` is the other node's.

        That a starting node is not ready yet is logged at debug level only.
        """
        self._counters.refused[refused.reason] += 1
        now_s, key = self._clock.monotonic_s(), (address, refused.reason)
        if refused.reason == "starting" or now_s < self._logged_s.get(key, now_s - AGAIN_S) + AGAIN_S:
            log.debug(event, peer=address, reason=refused.reason, text=str(refused))
            return
        if len(self._logged_s) >= KNOWN_MAX:  # many unknown addresses: better to log too much than to store them all
            self._logged_s.clear()
        self._logged_s[key] = now_s
        text = f"{refused}: {refused.detail}" if refused.detail else str(refused)
        log.warning(event, peer=address, reason=refused.reason, text=text)
