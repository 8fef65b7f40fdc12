"""This site's identity, which its fences name, how far its recovery is, and the key that signs its labels."""

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from impl.base.errors import AmberioError, Fenced, NotReady, OriginThrottled
from impl.base.model import CONTROL_START, Attributes, Head, is_version
from impl.node.context import NodeContext
from impl.node.interface import ObjectNode
from impl.origin.bucket.fence import Inspection, OriginFence, SiteIdentity
from impl.origin.bucket.fence_trace import RECOVERY
from impl.origin.bucket.interface import OriginBucket
from impl.origin.bucket.records import record_of
from impl.origin.bucket.signatures import Signable, has_rights, is_signed, signature_of, without_rights
from impl.origin.definition import Origin
from impl.protocol.operations import Condition
from impl.protocol.site_events import OpenSite

SITE_PATH: Final = CONTROL_START + "site"
LABEL_KEY_PATH: Final = CONTROL_START + "label-key"
"""The register with a random key that never changes. It is in the sealed checkpoint, so a successor inherits it, and
a rotation of master keys need not ship any label again."""


class SiteRecord(msgspec.Struct, frozen=True):
    """`is_open` unless it is being recovered."""

    identity: SiteIdentity
    is_open: bool = True


class SiteRegister:
    """The site's registers as one node uses them."""

    def __init__(self, context: NodeContext, node: ObjectNode) -> None:
        self._context = context
        self._node = node
        self._epoch = context.settings.site.epoch
        self._identity: SiteIdentity | None = None
        self._label_key = b""
        self.may_take = asyncio.Event()
        """Until it is set, a recovered site leaves its origins alone."""

    def fence(
        self,
        origin_bucket: OriginBucket,
        prefix: str,
        *,
        may_claim: bool = False,
        writes: bool = True,
        inspection: Inspection | None = None,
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
            inspection=inspection,
            tracer=self._context.tracer,
        )

    def inspection(self, current: Callable[[], Origin]) -> Inspection:
        """Return how this node inspects the fence of an origin, whose record `current` returns."""
        return Inspection(
            self._context.store.records,
            f"fenced {current().id}",
            lambda: current().connect_timeout_s + current().read_timeout_s,
            lambda: not self._epoch or self.may_take.is_set(),
            f"{self._context.topology.node_id} {self._context.store.records.disk_generation}",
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
        """Record that the recovery is complete (spec: OpenSite)."""
        self._context.tracer.emit(OpenSite(RECOVERY, self._epoch))
        await self._write(SiteRecord(await self.identity()), Condition())

    async def create_label_key(self) -> bytes:
        """Return the label key, and choose it first if the site has none. Raises what reads and writes do."""
        if not await self._read_label_key():
            key = (self._context.random.token() + self._context.random.token()).encode()
            await self._node.put(LABEL_KEY_PATH, key, condition=Condition("absent"), write_id=None, content_type="")
        if not (chosen := await self._read_label_key()):
            raise NotReady("the key for this site's labels is not recorded yet")
        return chosen

    async def sign(self, path: str, head: Head) -> str:
        """Return the signature for a head's label or record, or "" without rights. Raises as `create_label_key`."""
        if not has_rights(head):
            return ""
        return signature_of(await self.create_label_key(), path, record_of(path, head) if is_version(path) else head)

    async def authenticated(self, path: str, version: Signable, signature: str) -> Attributes:
        """Return a version's attributes, with rights only if this site or a predecessor signed it. Raises NoQuorum."""
        if signature and is_signed(await self._read_label_key(), path, version, signature):
            return version.attributes
        return without_rights(version.attributes)

    async def _read_label_key(self) -> bytes:
        if self._epoch:  # the predecessor's key is restored first
            await self.may_take.wait()
        if not self._label_key and (head := await self._node.head(LABEL_KEY_PATH)):
            self._label_key = head.body or b""
        return self._label_key

    async def _write(self, record: SiteRecord, condition: Condition) -> None:
        body = msgspec.json.encode(record)
        await self._node.put(SITE_PATH, body, condition=condition, write_id=None, content_type="")
