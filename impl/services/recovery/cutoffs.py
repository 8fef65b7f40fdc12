"""Cutoffs: the times up to which the default origin's copies of a bucket's objects count as stale.

While a bucket has an origin of its own, the default origin does not receive its deletions. A recovered site therefore
ignores the objects that were shipped to the default origin up to the cutoff (`Resolver.is_stale`). No object is
deleted, and the cutoff's register outlasts the bucket.

A site that looks keys up in the default origin sets no cutoffs. Such a site does not attach a bucket that has copies
there, and if it continues an attachment that a lost site began, those copies may be the only ones.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from impl.base.errors import NoQuorum
from impl.origin.access import OriginAccess
from impl.origin.definition import SITE_START
from impl.origin.exclusive.resolver import CUTOFFS_START, Cutoff, Route, cutoff_in
from impl.origin.exclusive.tier import OriginTier
from impl.protocol.operations import NO_CONDITION

CLOCK_KEY: Final = SITE_START + "clock"
"""The key of an empty object that is written only to read the origin's clock from its Last-Modified time."""
TICK_S: Final = 1.5
"""The delay after which an origin whose timestamps are whole seconds is certain to use a later timestamp."""


class Cutoffs:
    """The writer of cutoffs, the times up to which a recovery ignores a bucket's objects in the default origin.

    To set a cutoff, a method first reads the origin's time, and then checks that the bucket has no live objects there.
    Any write after that check has a later time. The methods raise `AmberioError` on failure, and may be repeated.
    """

    def __init__(self, access: OriginAccess, after_change: Callable[[str], Awaitable[None]]) -> None:
        """Create the writer. `after_change` must save the register at the given path in the checkpoint."""
        self._after_change = after_change
        self._node = access.node
        self._lister = access.registers.requests.lister
        self._clock = access.context.clock
        self._resolver = access.resolver
        tier = None if self._resolver.default_route.lookup else self._resolver.default
        self._tier = tier if tier is not None and tier.origin.modes != {"none"} else None

    async def after_transfer(self, bucket: str, route: Route) -> None:
        """Update a bucket's cutoff once a transfer has put all its objects where `route` says.

        After "attach", all existing copies in the default origin become stale. After "abandon", the cutoff is flagged
        as possibly too early, for `before_creation` to advance. Other transfers change nothing.
        """
        if self._tier is None:
            return
        if route.transfer == "attach":
            now_ms = await self._read_time_ms(self._tier)
            if (await self._resolver.route(f"{bucket}/")).transfer == "attach":
                await self._write(bucket, Cutoff(now_ms))
        elif route.transfer == "abandon":
            await self._write(bucket, Cutoff((await self._read(bucket)).until_ms, may_be_early=True))

    async def before_creation(self, bucket: str) -> None:
        """Advance a cutoff that may be too early, if no objects are stored under the bucket's name.

        Call this method before an account creates the bucket, so that a recovery does not give the account the objects
        of a former owner.
        """
        if self._tier is not None and (await self._read(bucket)).may_be_early:
            now_ms = await self._read_time_ms(self._tier)
            if not (await self._lister.page(f"{bucket}/", 1, None, include_deleted=False, with_older=True)).items:
                await self._write(bucket, Cutoff(now_ms))

    async def _read_time_ms(self, tier: OriginTier) -> int:
        """Read the origin's clock, and return the reading once later writes are certain to get a later time."""
        await tier.origin_bucket.put(key := tier.prefix + CLOCK_KEY, b"")
        now_ms = (await tier.origin_bucket.head(key)).modified_at_ms
        await self._clock.sleep(TICK_S)
        if not tier.is_directory:
            return now_ms
        if not (earliest_ms := self._node.quorum_time().earliest_ms):
            raise NoQuorum("too few nodes have reported their time; try again")
        return min(now_ms, earliest_ms - 1)  # a directory has the time of the node that writes, which may be ahead

    async def _read(self, bucket: str) -> Cutoff:
        return cutoff_in(await self._node.head(CUTOFFS_START + bucket))

    async def _write(self, bucket: str, cutoff: Cutoff) -> None:
        body = msgspec.json.encode(cutoff)
        await self._node.put(CUTOFFS_START + bucket, body, condition=NO_CONDITION, write_id=None, content_type="")
        await self._after_change(CUTOFFS_START + bucket)
