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
"""A function that reads the head of a path from a quorum, and asks the replicas for a read lease."""


class _Lease(msgspec.Struct):
    """A head under a read lease, and the wall-clock time at which its read began."""

    known: ChosenHead
    began_ms: int
    is_renewed: bool = False


class ReadLeases(Job):
    """The read leases that this node holds. Each lets the node read one path from memory for LEASE_S seconds.

    The signal `released` is emitted before the node confirms to a replica that it has given up a lease.
    """

    def __init__(self, clock: Clock, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._clock = clock
        self.released: Signal[[]] = Signal()
        self._held: OrderedDict[str, _Lease] = OrderedDict()
        # reads in progress that may still become leases, each with its path
        self._asking: dict[object, str] = {}
        self._renewals: dict[asyncio.Task[None], None] = {}

    async def head(self, path: str, reader: LeaseReader) -> Head | None:
        """Return the head of a path from memory if it is under a read lease, and otherwise by calling `reader`.

        The result is None if the path has no head. While the head does not change, the result is usually the identical
        Python object. A lease that is half over is renewed in the background.

        Raises NoQuorum if there is no valid lease, and too few replicas respond.
        """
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
        """Return whether this node has a valid read lease of the path, so that `head` would need no message."""
        return path in self._held and self._age_s(self._held[path]) < LEASE_S

    def held(self, path: str) -> tuple[Head | None, float] | None:
        """Return the leased head of a path and the seconds until the lease expires, or None without a lease.

        A replica may recall the lease before it expires.
        """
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
        """Return the age of a lease by the monotonic clock or the wall clock, whichever has advanced more.

        The wall clock is needed because the monotonic clock stands still while a machine is suspended.
        """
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
