"""Ensures that only one log is ever started for an origin.

Nodes do not compare their etcd endpoints, so a misconfigured node may use a different etcd. Once the origin has
entries, that node refuses its log for lacking them. Before that, both logs would acknowledge writes, and the writes of
one would never be shipped. Therefore a node uses an empty log only if the origin records that log's id, which is
written once.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from impl.base.errors import NotAtOrigin, OriginChanged
from impl.components.logtier.errors import LogGap
from impl.origin.remote.bucket.interface import OriginBucket

KEY: Final = "first-log"
CLAIM_BYTES_MAX: Final = 4096


class OriginClaim:
    """The write-once object at the origin that records which log the origin belongs to.

    `identity` returns the id of this node's log. `prefix` is the key prefix of the log tier's objects at the origin.
    """

    def __init__(self, identity: Callable[[], Awaitable[str]], origin_bucket: OriginBucket, prefix: str) -> None:
        self._identity = identity
        self._origin_bucket = origin_bucket
        self._key = prefix + KEY
        self._held = ""

    async def require(self) -> None:
        """Check that the origin belongs to this node's log, and claim the origin if no log has done so yet.

        Raises LogGap if the origin belongs to another log. Errors of the log and of the origin are passed on.
        """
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
