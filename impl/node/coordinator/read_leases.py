"""Reads buckets, uploads and control registers from memory while a quorum of replicas allows it. Spec: Leases.tla.

Such a read is linearizable like any other, and costs no message. A lease that is in use is renewed in the background.
Without one, a read asks the replicas as usual. Their side is `impl/node/replica/grants.py`.
"""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from impl.base.background import Job
from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.base.model import Head
from impl.base.signals import Signal
from impl.config.limits import AdvancedSettings
from impl.node.coordinator.reader import ChosenHead
from impl.protocol.messages import LEASE_S

RENEW_AFTER_S: Final = LEASE_S / 2


LeaseReader = Callable[[str], Awaitable[ChosenHead]]
"""A quorum read that asks for a lease."""


class _Lease(msgspec.Struct):
    """The result of a read, and the wall clock from before it."""

    known: ChosenHead
    began_ms: int
    is_renewed: bool = False


class ReadLeases(Job):
    """The leases that this node holds. `released` is emitted before it confirms that it has given one up."""

    def __init__(self, clock: Clock, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._clock = clock
        self.released: Signal[[]] = Signal()
        self._held: OrderedDict[str, _Lease] = OrderedDict()
        # reads in progress that may still become leases, each with its path
        self._asking: dict[object, str] = {}
        self._renewals: dict[asyncio.Task[None], None] = {}

    async def head(self, path: str, reader: LeaseReader) -> Head | None:
        """The head of a path; usually the same object while it does not change. Raises NoQuorum."""
        lease = self._held.get(path)
        if lease is None or (age_s := self._age_s(lease)) >= LEASE_S:
            return await self._ask(path, reader)
        if age_s >= RENEW_AFTER_S and not lease.is_renewed:
            lease.is_renewed = True
            task = asyncio.get_running_loop().create_task(self._renew(path, reader))
            self._renewals[task] = None
            task.add_done_callback(self._renewals.pop)
        return lease.known.head

    def holds(self, path: str) -> bool:
        """Whether `head` would answer from memory now."""
        return path in self._held and self._age_s(self._held[path]) < LEASE_S

    def held(self, path: str) -> tuple[Head | None, float] | None:
        """The head under a lease, and for how many more seconds that lasts unless it is released; None without one."""
        lease = self._held.get(path)
        left_s = 0.0 if lease is None else LEASE_S - self._age_s(lease)
        return (lease.known.head, left_s) if lease is not None and left_s > 0 else None

    def release(self, path: str) -> None:
        """Give up the lease of a path, and any grant that is still on its way (spec: Release)."""
        self.released.emit()
        self._held.pop(path, None)
        self._asking = {read: asked for read, asked in self._asking.items() if asked != path}

    async def close(self) -> None:
        """Cancel the renewals in progress."""
        for task in tuple(self._renewals):
            task.cancel()
        await asyncio.gather(*self._renewals, return_exceptions=True)

    def _age_s(self, lease: _Lease) -> float:
        """By the clock that has advanced more: the monotonic one stands still while a machine is suspended."""
        return max(self._clock.monotonic_s() - lease.known.began_s, (self._clock.now_ms() - lease.began_ms) / 1000)

    async def _ask(self, path: str, reader: LeaseReader) -> Head | None:
        read, began_ms = object(), self._clock.now_ms()
        self._asking[read] = path
        try:
            known = await reader(path)
        finally:
            is_recalled = self._asking.pop(read, None) is None
        if known.is_granted and not is_recalled:
            self._hold(path, _Lease(known, began_ms))
        return known.head

    def _hold(self, path: str, lease: _Lease) -> None:
        before = self._held.pop(path, None)
        if before is not None and before.known.head == lease.known.head:
            lease.known = msgspec.structs.replace(lease.known, head=before.known.head)
        self._held[path] = lease
        if len(self._held) > self._advanced.read_leases_max:
            self._held.popitem(last=False)

    async def _renew(self, path: str, reader: LeaseReader) -> None:
        with contextlib.suppress(AmberioError):  # the lease runs out, and the next request gets the error
            await self._ask(path, reader)
