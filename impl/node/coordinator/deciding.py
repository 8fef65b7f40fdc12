"""Waits for a quorum's decision, but only as long as the replicas that can still decide it have time left.

Once a quorum has answered but disagrees, only the remaining replicas can decide. One of them may hang, so they have
`last_s`, less the time for which they have been silent already. A node that hangs therefore delays the requests of a
path once, and not at each attempt.
"""

import asyncio
from collections.abc import Iterable

from impl.cluster.peers import Peers


class Deciding:
    """The answers of `nodes` to one request; `decided` waits for the verdict: did a quorum agree?"""

    def __init__(self, peers: Peers, nodes: Iterable[str], quorum: int, last_s: float, answered: int = 0) -> None:
        """`answered` is the number of replicas that have answered beforehand."""
        self._peers = peers
        self._waiting = set(nodes)
        self._quorum = quorum
        self._last_s = last_s
        self._answered = answered
        self._loop = asyncio.get_running_loop()
        self._timers: list[asyncio.TimerHandle] = []
        self._verdict: asyncio.Future[bool] = self._loop.create_future()

    def count(self, node: str, *, has_responded: bool, agreed: bool | None) -> None:
        """Count a node's answer or failure; `agreed` is the verdict if this decides it, else None."""
        self._waiting.discard(node)
        self._answered += has_responded  # a node that is down has not disagreed
        if self._verdict.done():
            return
        if agreed is not None:
            self._verdict.set_result(agreed)
        elif has_responded and self._answered >= self._quorum:
            self._give_up_after(self._left_s())

    async def decided(self, seconds: float) -> bool:
        """Wait for the verdict, for up to `seconds`: requests to others time out, but not those to our own disk."""
        if not self._verdict.done():
            self._give_up_after(seconds)
        try:
            return await self._verdict
        finally:
            for timer in self._timers:
                timer.cancel()

    def _left_s(self) -> float:
        """How long the replicas that could still decide it have left."""
        return max((self._last_s - self._peers.silent_s(node) for node in self._waiting), default=0.0)

    def _give_up_after(self, seconds: float) -> None:
        self._timers.append(self._loop.call_later(max(0.0, seconds), self._give_up))

    def _give_up(self) -> None:
        if not self._verdict.done():
            self._verdict.set_result(False)
