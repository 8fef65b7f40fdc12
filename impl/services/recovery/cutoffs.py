"""Records up to which time the default origin's copies below a bucket's name are stale.

That origin misses the deletes of a bucket which has one of its own. A recovered site ignores what was shipped there up
to the cutoff (`Resolver.is_stale`). Nothing is deleted, and the register outlasts the bucket.

A site that looks keys up there sets no cutoff. It attaches no bucket that has copies; and if it continues the
attachment of a lost site, these may be the only ones.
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
"""An empty object, which is written for its Last-Modified."""
TICK_S: Final = 1.5
"""After this long, an origin that counts whole seconds gives objects a later time."""


class Cutoffs:
    """Each method can be repeated, and raises AmberioError.

    Each reads the time first, and then checks that nothing live is there: a write after that check has a later time.
    """

    def __init__(self, access: OriginAccess, after_change: Callable[[str], Awaitable[None]]) -> None:
        """`after_change` gets the path of each register that was written, and saves it in the checkpoint."""
        self._after_change = after_change
        self._node = access.node
        self._lister = access.registers.requests.lister
        self._clock = access.context.clock
        self._resolver = access.resolver
        tier = None if self._resolver.default_route.lookup else self._resolver.default
        self._tier = tier if tier is not None and tier.origin.modes != {"none"} else None

    async def after_transfer(self, bucket: str, route: Route) -> None:
        """Call this once all objects of a bucket are where its route says."""
        if self._tier is None:
            return
        if route.transfer == "attach":
            now_ms = await self._read_time_ms(self._tier)
            if (await self._resolver.route(f"{bucket}/")).transfer == "attach":
                await self._write(bucket, Cutoff(now_ms))
        elif route.transfer == "abandon":
            await self._write(bucket, Cutoff((await self._read(bucket)).until_ms, may_be_early=True))

    async def before_creation(self, bucket: str) -> None:
        """Call this before an account gets an empty name."""
        if self._tier is not None and (await self._read(bucket)).may_be_early:
            now_ms = await self._read_time_ms(self._tier)
            if not (await self._lister.page(f"{bucket}/", 1, None, include_deleted=False, with_older=True)).items:
                await self._write(bucket, Cutoff(now_ms))

    async def _read_time_ms(self, tier: OriginTier) -> int:
        """A time by the origin's clock that has passed on return."""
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
