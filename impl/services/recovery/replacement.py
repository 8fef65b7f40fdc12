"""Keeps a site from serving old objects under old access rules after a recovery has replaced it.

A recovery takes the fence at the checkpoint's origin before any other, and then waits for longer than a lease. So a
node serves a request only if a read of that one fence, which began less than a lease earlier, has allowed the site.

Cached data must stay readable in an outage, and after the origin's key has expired. An origin that does not show the
fence within SILENT_AFTER_S therefore holds up no request until the next attempt.
"""

import asyncio
from contextlib import suppress
from contextvars import copy_context
from typing import Final

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, Fenced, NoQuorum, NotReady
from impl.base.model import BUCKETS_START
from impl.origin.access import OriginAccess
from impl.origin.remote.bucket.fence import Instant, OriginFence
from impl.origin.remote.client.link import SILENT_AFTER_S
from impl.services.recovery.record import read_record
from impl.services.registers import walk

REOPEN_S: Final = 2.0
REPLACED: Final = "`amberio recover` has replaced this site, so only root keys may read here; use the new site"


class ReplacementWatch(Job):
    """The job that tells a node whether it may still serve clients, and that reopens a replaced site.

    A site reopens once no fence refuses it, as when the operator has abandoned all origins that the successor took.
    """

    def __init__(self, access: OriginAccess) -> None:
        self._node = access.node
        self._resolver = access.resolver
        self._site = access.resolver.site
        self._clock = clock = access.context.clock
        self._settings = access.context.settings
        self._is_recoverable = self._settings.is_recoverable
        self._context = copy_context()  # that of no request
        self._fence: OriginFence | None = None
        """The fence at the checkpoint's origin, or None if there is no checkpoint."""
        self._is_located = False
        self._valid_until = self._renew_at = Instant()
        self._checking: asyncio.Task[None] | None = None
        self.tasks = (BackgroundTask("reopening the site", self._reopen, every(clock, REOPEN_S), waits_first=True),)

    async def is_replaced(self) -> bool:
        """Return whether a recovery has replaced the site, so that only root keys may read here.

        After a start or an idle period, the call waits for a read of the fence. A busy node reads in the background.
        """
        has_no_origin = self._is_located and not self._resolver.written()
        if self._is_recoverable and not (self._site.is_replaced or has_no_origin):
            await self._await_check()
        return self._site.is_replaced

    async def require_current(self) -> None:
        """Raise Fenced if a recovery has replaced the site."""
        if await self.is_replaced():
            raise Fenced(REPLACED)

    async def close(self) -> None:
        await super().close()
        if self._checking is not None:
            self._checking.cancel()

    async def _await_check(self) -> None:
        if (arrived := Instant.now(self._clock)).is_before(self._renew_at):
            return
        if self._checking and not self._checking.done():
            if not arrived.is_before(self._valid_until):
                await asyncio.wait([self._checking])
            if arrived.is_before(self._valid_until):
                return
        if self._checking is None or self._checking.done():
            self._checking = self._context.copy().run(asyncio.create_task, self._check())
        if not arrived.is_before(self._valid_until):
            await asyncio.wait([self._checking])

    async def _check(self) -> None:
        began, until = Instant.now(self._clock), None
        with suppress(AmberioError, TimeoutError):
            async with asyncio.timeout(SILENT_AFTER_S):
                with suppress(NoQuorum):  # The checkpoint is probably where it was.
                    self._fence, self._is_located = await self._locate(), True
                until = await self._fence.allowed_until() if self._fence else None
        if until is None:
            # A failed attempt counts for a lease too. No origin that is attached later can be taken over sooner.
            until = began.plus(self._settings.recovery.lease_s)
            for tier in self._resolver.written():  # Another origin may show a successor.
                tier.fence.inspect(is_routine=True)
        if self._is_located:
            self._valid_until, self._renew_at = until, began.plus((until.monotonic_s - began.monotonic_s) / 2)

    async def _locate(self) -> OriginFence | None:
        if (home := (await read_record(self._node)).home) is None:
            return None
        if not home.bucket:
            return self._resolver.default.fence if self._resolver.default else None
        tiers = (await self._resolver.route(f"{home.bucket}/")).tiers
        return next((tier.fence for tier in tiers if tier.id == home.origin_id), None)

    async def _reopen(self) -> None:
        if not (self._site.is_replaced and self._is_allowed()):
            return
        with suppress(NoQuorum, NotReady):  # the usual state of a cluster that is starting
            async for path, _ in walk(self._node, BUCKETS_START):  # A node that has just started knows no origin yet.
                await self._resolver.route(f"{path.removeprefix(BUCKETS_START)}/")
            if self._is_allowed():
                await self._site.set_replaced(False)

    def _is_allowed(self) -> bool:
        return not any(tier.fence.refusal or tier.fence.is_unchecked for tier in self._resolver.written())
