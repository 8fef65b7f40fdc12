"""Tests the default origin as an attached one is tested, but after the node's start and in the background.

Until the test has ended, the node assumes the worst of the origin: that it ignores conditions, and hides keys. Each
node tests after each start, because the configuration may then name another store. Nothing is stored, so the results
must not decide anything on which nodes have to agree, such as the keys that clients may use.
"""

import asyncio
from contextlib import suppress
from typing import Final

import structlog
from msgspec.structs import replace

from impl.base.background import BackgroundTask
from impl.base.errors import Fenced, OriginChanged, OriginError, OriginRefused, OriginUnusable
from impl.node.context import NodeContext
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.tier import NO_ETAG, PROBE_EVERY_S, OriginTier
from impl.origin.remote.bucket.interface import PAGE_MAX
from impl.origin.remote.client.probe import KEY_START, probe

RETRY_S_MAX: Final = 600.0

log = structlog.get_logger(__name__)


class Examination:
    """The test of an S3 default origin by one node. It does nothing if there is no such origin."""

    def __init__(self, context: NodeContext, resolver: Resolver) -> None:
        self._context = context
        self._origins = resolver.origins
        self._tier = resolver.default if resolver.default and not resolver.default.is_directory else None
        self._is_written = self._tier is not None and resolver.is_written(self._tier)
        self._name = f"node-{context.topology.node_id}/"
        """The folder of this node's temporary objects, below KEY_START."""
        self._attempts = 0
        self._is_checked = False
        self._checking, self._testing = asyncio.Lock(), asyncio.Lock()

    def tasks(self) -> list[BackgroundTask]:
        """Return the task that tests the origin, unless the cluster writes there only on demand."""
        task = BackgroundTask("testing the default origin", self._try, self._wait, waits_first=False)
        return [task] if self._is_written else []

    async def require_conditions(self, tier: OriginTier) -> None:
        """Raise OriginUnusable if a late request could overwrite any object at the default origin, without consent.

        Call this before each shipment. The first call takes one request at most stores, so that shipments need not wait
        for the whole test. Raises another OriginError if that request fails.
        """
        if tier is not self._tier:
            return
        async with self._checking:
            is_due = not (self._is_checked or tier.origin.accepts_ignored_conditions or tier.monitor.checks_puts)
            if is_due and await tier.monitor.needs_consent() and await self._overwrites_blindly(tier):
                tier.monitor.refuse(_refusal(tier))
            self._is_checked = True
        if tier.monitor.refusal:
            raise OriginUnusable(tier.monitor.refusal)

    async def run(self) -> None:
        """Test the default origin unless that is done, and give its tier the results.

        An origin that refuses a request of the test stays untested. Raises OriginError in an outage.
        """
        async with self._testing:
            if (tier := self._tier) is None or tier.origin.is_tested:
                return
            self._attempts += 1
            await tier.hold_fence()
            try:
                await self._test(tier)
            except OriginRefused as error:
                log.warning("the default origin cannot be tested; run `amberio doctor`", reason=str(error))

    async def _test(self, tier: OriginTier) -> None:
        origins, origin = self._origins, tier.origin
        # The client has a link of its own, so that expected failures are not counted. A time spares the test a wait.
        client = await origins.connector.client(replace(origin, exclusive_since_ms=1), await origins.key_of(origin))
        found = await probe(client, f"{self._name}{self._context.store.records.incarnation}-{self._attempts}")
        # Shipments keep all conditions, because no operator has agreed to do without those that seem to be rejected.
        tier.origin = origins.default = replace(found, is_tested=True, exclusive_since_ms=0, rejected_conditions=())
        if unsafe := tier.origin.unsafe_conditions:
            log.warning("the default origin ignores conditions; a late request could undo a write", ignored=unsafe)
        with suppress(OriginError):  # An earlier test may have been cut short.
            for left in (await tier.origin_bucket.sample(tier.prefix + KEY_START + self._name, None, PAGE_MAX)).objects:
                await tier.origin_bucket.delete(left.key)

    async def _overwrites_blindly(self, tier: OriginTier) -> bool:
        """Return whether a PUT with a wrong If-Match replaces an object. MinIO ignores it only for a missing key."""
        key = f"{tier.prefix}{KEY_START}{self._name}overwrite"

        async def is_executed() -> bool:
            try:
                await tier.origin_bucket.put(key, b"", if_match=NO_ETAG)
            except (Fenced, OriginUnusable):
                raise
            except (OriginChanged, OriginRefused):
                return False
            return True

        if not await is_executed():
            return False
        is_overwritten = await is_executed()
        with suppress(OriginError):
            await tier.origin_bucket.delete(key)
        return is_overwritten

    async def _try(self) -> None:
        assert self._tier is not None
        with suppress(OriginError):  # The monitor reports the origin's health.
            await self.require_conditions(self._tier)
            await self.run()

    async def _wait(self) -> None:
        if self._tier is None or self._tier.origin.is_tested or self._tier.monitor.refusal:
            await asyncio.get_running_loop().create_future()  # forever
        await self._context.clock.sleep(min(PROBE_EVERY_S * 2 ** min(self._attempts, 8), RETRY_S_MAX))


def _refusal(tier: OriginTier) -> str:
    return (
        f"the default origin {tier.origin.location.url} ignores the condition If-Match of PutObject, so a late request "
        "could destroy a newer object; use another store, or take that risk with archive.allow_unsafe"
    )
