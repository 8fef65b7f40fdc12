"""Lets only one log begin for an origin.

Nodes do not compare their endpoints of etcd, so some may have another etcd. Once the origin has entries, they refuse
that log for lacking them. Until then both logs would acknowledge writes, and those of one would never be shipped. So a
node uses an empty log only if the origin has its id, which is written once.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from impl.base.errors import NotAtOrigin, OriginChanged
from impl.components.logtier.errors import LogGap
from impl.origin.bucket.interface import OriginBucket

KEY: Final = "first-log"
CLAIM_BYTES_MAX: Final = 4096


class Claim:
    """`identity` returns the id of the log, and `prefix` is the tier's place in the origin."""

    def __init__(self, identity: Callable[[], Awaitable[str]], origin_bucket: OriginBucket, prefix: str) -> None:
        self._identity = identity
        self._origin_bucket = origin_bucket
        self._key = prefix + KEY
        self._held = ""

    async def require(self) -> None:
        """Raises LogGap if the origin belongs to another log, and what log and origin raise."""
        if (own := await self._identity()) == self._held:
            return
        while (holder := await self._read()) is None:
            with suppress(OriginChanged):
                await self._origin_bucket.put(self._key, own.encode(), if_absent=True)
        if holder != own.encode():
            raise LogGap(
                f"this node's log is empty, and the origin's {self._key} names another; give all nodes the same etcd "
                "in log.etcd.endpoints, or, if that log is lost, stop them and run `amberio log reseed`"
            )
        self._held = own

    async def _read(self) -> bytes | None:
        try:
            return await (await self._origin_bucket.get(self._key)).read(CLAIM_BYTES_MAX)
        except NotAtOrigin:
            return None
