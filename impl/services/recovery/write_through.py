"""The waits that give volumes and table catalogs the promise of write-through: what is acknowledged is at the origin.

Their registers are not shipped like objects, and reach an origin only in the checkpoint. So a change is acknowledged
once its section of the checkpoint has been saved. Concurrent changes at one node share a save.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final

from impl.base.errors import AmberioError, Fenced, ForeignCheckpoint, OutcomeUnknown
from impl.origin.access import OriginAccess
from impl.origin.definition.interface import RoutedNode
from impl.origin.exclusive.tier import OriginTier
from impl.services.recovery.contents import section_of
from impl.services.recovery.cuts import catalog_modes
from impl.services.recovery.layout import TABLES_START, VOLUMES
from impl.services.recovery.service import RETRY_S, THROUGH_S, Checkpoints

HOME_KEPT_S: Final = 1.0
"""The time for which a node remembers the origin of the checkpoint, so that most flushes need not look it up."""


class WriteThrough:
    """The waits of components before they acknowledge a change. Nothing waits if the cluster keeps no checkpoint.

    Both methods are called after the change has taken effect in the cluster, and raise OutcomeUnknown if it may not be
    acknowledged.
    """

    def __init__(self, checkpoints: Checkpoints, access: OriginAccess, node: RoutedNode) -> None:
        self._checkpoints = checkpoints
        self._node = node
        self._resolver = access.resolver
        self._clock = access.context.clock
        self._home: OriginTier | None = None
        self._home_until_s = 0.0

    async def of_volumes(self, timeout_s: float, *, follows_mode: bool) -> None:
        """Wait until the origin has all earlier changes of volumes, if the checkpoint's origin is write-through.

        If `follows_mode` is false, that origin counts as write-back. In every mode, the call fails if another site has
        taken the origin over, because no change will reach it. Under write-back, a read of the fence may outlast
        `timeout_s`. Otherwise a write would fail before the fence's own timeout has shown the origin to be unreachable.
        """

        async def attempt(deadline: asyncio.Timeout) -> None:
            if (home := await self._locate()) is None:
                return
            if follows_mode and home.origin.mode == "write_through":
                await home.refuse_if_fenced()
                await self._checkpoints.save_for_recovery(VOLUMES)
                return
            end_s = deadline.when()
            deadline.reschedule(None)
            try:
                await home.refuse_if_fenced()
            finally:
                deadline.reschedule(end_s)

        await self._insist(VOLUMES, attempt, timeout_s)

    async def of_tables(self, paths: Iterable[str]) -> None:
        """Wait until the origin has the table catalogs with these registers, for buckets whose writes wait for it."""

        async def attempt(section: str, _: asyncio.Timeout) -> None:
            modes = await catalog_modes(self._node, self._resolver, section.removeprefix(TABLES_START))
            if modes <= {"write_through", "shared"}:
                await self._checkpoints.save_for_recovery(section)

        for section in sorted(set(filter(None, map(section_of, paths)))):
            await self._insist(section, partial(attempt, section), THROUGH_S)

    async def _locate(self) -> OriginTier | None:
        if (now_s := self._clock.monotonic_s()) >= self._home_until_s:
            _, self._home = await self._checkpoints.publisher.locate()
            self._home_until_s = now_s + HOME_KEPT_S
        return self._home

    async def _insist(
        self, section: str, attempt: Callable[[asyncio.Timeout], Awaitable[None]], timeout_s: float
    ) -> None:
        if not self._checkpoints.is_enabled:
            return
        reason = "it does not answer"
        try:
            async with asyncio.timeout(timeout_s) as deadline:
                while True:
                    try:
                        return await attempt(deadline)
                    except AmberioError as error:
                        reason = str(error)
                        if isinstance(error, Fenced | ForeignCheckpoint):
                            break
                    await self._clock.sleep(RETRY_S)
        except TimeoutError:
            pass
        raise OutcomeUnknown(f"the change is stored in the cluster, but the {section} are not at the origin: {reason}")
