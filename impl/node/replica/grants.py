"""The read leases that this replica has granted, and their recall before a register changes. Spec: Grants.tla.

Nothing is durable: a node that starts assumes that it has just granted every lease to every node. A holder that does
not answer delays a change by GRANT_MS at most. The holder's side is `impl/node/coordinator/read_leases.py`.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from typing import Final

from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.config.limits import AdvancedSettings
from impl.protocol import events
from impl.protocol.messages import GRANT_MS
from impl.tracing.tracer import Tracer

ASK_AGAIN_S: Final = 0.05

Release = Callable[[str, str, float], Awaitable[None]]
"""A function of (node, path, timeout in seconds) that makes a node give up a lease, or raises AmberioError."""


class Grants:
    """Tracks the read leases that this replica has granted, and recalls them before a register changes.

    `nodes` are the nodes that may hold leases, including this one.
    """

    def __init__(
        self, nodes: Collection[str], release: Release, tracer: Tracer, clock: Clock, advanced: AdvancedSettings
    ) -> None:
        self._advanced = advanced
        self._release = release
        self._tracer = tracer
        self._clock = clock
        self._assumed_s = dict.fromkeys(nodes, clock.monotonic_s())
        # path -> holder -> when; in the order of each path's last grant
        self._granted_s: OrderedDict[str, dict[str, float]] = OrderedDict()
        self._changes: Counter[str] = Counter()

    def admit(self, nodes: Collection[str]) -> None:
        """Allow these nodes to get read leases.

        Like all nodes, they are assumed to have held every lease at startup.
        """
        self._assumed_s |= dict.fromkeys(nodes, min(self._assumed_s.values(), default=0.0))

    def grant(self, path: str, holder: str) -> bool:
        """Grant the node `holder` a read lease of a path, and return whether it was granted (spec: Grant).

        The lease is refused if the register is about to change, the node is unknown, or too many paths have leases.
        """
        self._forget_expired()
        if path in self._changes or holder not in self._assumed_s:
            return False
        if path not in self._granted_s and len(self._granted_s) >= self._advanced.leases_max:
            return False
        self._granted_s.setdefault(path, {})[holder] = self._clock.monotonic_s()
        self._granted_s.move_to_end(path)
        self._tracer.emit(events.Grant(path=path, holder=holder))
        return True

    @asynccontextmanager
    async def recalled(self, path: str) -> AsyncIterator[None]:
        """Return a context in which no node holds this replica's read lease of a path (spec: MayChange).

        Entering waits until each lease is released or has expired. No new lease is granted inside the context, so the
        register may change there.
        """
        self._changes[path] += 1
        try:
            await self._recall(path)
            yield
        finally:
            self._changes[path] -= 1
            if not self._changes[path]:
                del self._changes[path]

    async def _recall(self, path: str) -> None:
        granted_s = self._assumed_s | self._granted_s.get(path, {})
        holders = [holder for holder, at_s in granted_s.items() if self._age_ms(at_s) < GRANT_MS]
        responses = await asyncio.gather(*(self._is_released(holder, path, granted_s[holder]) for holder in holders))
        released = tuple(holder for holder, is_released in zip(holders, responses, strict=True) if is_released)
        ages_ms = [self._age_ms(at_s) for holder, at_s in granted_s.items() if holder not in released]
        self._granted_s.pop(path, None)
        self._tracer.emit(events.Recall(path=path, released=released, waited_ms=min([GRANT_MS, *ages_ms])))

    async def _is_released(self, holder: str, path: str, granted_s: float) -> bool:
        """Ask a holder until it has released its lease (True), or the grant has run out (False)."""
        while (left_ms := GRANT_MS - self._age_ms(granted_s)) > 0:
            try:
                await self._release(holder, path, left_ms / 1000)
            except AmberioError:
                await self._clock.sleep(ASK_AGAIN_S)
            else:
                return True
        return False

    def _forget_expired(self) -> None:
        while self._granted_s and self._age_ms(max(next(iter(self._granted_s.values())).values())) >= GRANT_MS:
            self._granted_s.popitem(last=False)

    def _age_ms(self, at_s: float) -> int:
        return int((self._clock.monotonic_s() - at_s) * 1000)
