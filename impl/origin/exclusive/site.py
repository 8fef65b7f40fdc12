"""This site's identity, which its fences name, and how far its recovery is. Both are in one register."""

import asyncio
from typing import Final

import msgspec

from impl.base.errors import AmberioError, Fenced, NotReady, OriginThrottled
from impl.base.model import CONTROL_START
from impl.node.context import NodeContext
from impl.node.interface import ObjectNode
from impl.origin.bucket.fence import OriginFence, SiteIdentity
from impl.origin.bucket.interface import OriginBucket
from impl.protocol.operations import Condition

SITE_PATH: Final = CONTROL_START + "site"


class SiteRecord(msgspec.Struct, frozen=True):
    """`is_open` unless it is being recovered."""

    identity: SiteIdentity
    is_open: bool = True


class SiteRegister:
    """The register as one node uses it."""

    def __init__(self, context: NodeContext, node: ObjectNode) -> None:
        self._context = context
        self._node = node
        self._epoch = context.settings.site.epoch
        self._identity: SiteIdentity | None = None
        self.may_take = asyncio.Event()
        """Until it is set, a recovered site leaves its origins alone."""

    def fence(
        self, origin_bucket: OriginBucket, prefix: str, *, may_claim: bool = False, writes: bool = True
    ) -> OriginFence:
        """The fence of an origin. One to which the cluster never `writes` has none."""
        settings = self._context.settings
        return OriginFence(
            origin_bucket,
            prefix,
            self.identity if writes and settings.is_recoverable else None,
            self._context.clock,
            lease_s=settings.recovery.lease_s,
            is_recovered=self._epoch > 0,
            may_claim=may_claim,
        )

    async def identity(self) -> SiteIdentity:
        """A site of epoch 0 chooses it now if it has none; others have it from their recovery. Raises OriginError."""
        if self._epoch:
            await self.may_take.wait()
        if self._identity is None:
            try:
                record = await self.read() or (None if self._epoch else await self.begin())
            except AmberioError as error:  # nothing was sent, and the origin is not at fault
                raise OriginThrottled(f"this site's identity cannot be read: {error}") from error
            if record is None:
                raise Fenced("this site has lost its identity with its disks; empty all, and run `amberio recover`")
            self._identity = record.identity
        if self._identity.epoch != self._epoch:
            raise Fenced(f"site.epoch is {self._epoch}, but the disks are of epoch {self._identity.epoch}; put it back")
        return self._identity

    async def read(self) -> SiteRecord | None:
        """Raises NoQuorum."""
        head = await self._node.head(SITE_PATH)
        return msgspec.json.decode(head.body, type=SiteRecord) if head and head.body else None

    async def begin(self, lineage: str = "") -> SiteRecord:
        """Choose an identity, unless another node has. A site that continues a `lineage` begins closed."""
        token = self._context.random.token()
        record = SiteRecord(SiteIdentity(token, lineage or token, self._epoch), is_open=not lineage)
        await self._write(record, Condition("absent"))
        if (chosen := await self.read()) is None:
            raise NotReady("this site's identity is not recorded yet")
        return chosen

    async def open(self) -> None:
        """Record that the recovery is complete (spec: Open)."""
        await self._write(SiteRecord(await self.identity()), Condition())

    async def _write(self, record: SiteRecord, condition: Condition) -> None:
        body = msgspec.json.encode(record)
        await self._node.put(SITE_PATH, body, condition=condition, write_id=None, content_type="")
