"""This site's identity, which its fences name, how far its recovery is, and how and since when it signs its labels."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, Fenced, NoQuorum, NotReady, OriginThrottled
from impl.base.model import CONTROL_START, Attributes, Head, is_version
from impl.base.signals import Signal
from impl.node.context import NodeContext
from impl.node.interface import ObjectNode
from impl.origin.definition.origin import Origin
from impl.origin.remote.bucket.fence import Inspection, OriginFence, SiteIdentity
from impl.origin.remote.bucket.fence_trace import RECOVERY
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.bucket.records import record_of
from impl.origin.remote.bucket.signatures import (
    Signable,
    is_signed,
    needs_signature,
    signature_of,
    with_doubt,
    without_rights,
)
from impl.origin.remote.client.link import OriginLink
from impl.protocol.operations import Condition
from impl.protocol.site_events import OpenSite

SITE_PATH: Final = CONTROL_START + "site"
LABEL_KEY_PATH: Final = CONTROL_START + "label-key"
"""The path of the register with the random key that signs labels and records, and never changes.

The register is in the sealed checkpoint, so a successor inherits it, and a rotation of master keys need not ship any
label again.
"""
SIGNED_SINCE_PATH: Final = CONTROL_START + "signed-since"
"""The path of the register with the site's `SignedSince`. It is in the sealed checkpoint too."""
AGAIN_S: Final = 0.2
REPLACED: Final = "replaced"
"""The name of the counter on a node's disks that is 1 while `SiteRegister.is_replaced` is true."""


class SignedSince(msgspec.Struct, frozen=True):
    """The times from which a site and its predecessors have signed all rights, and all unbound envelopes.

    What an origin has had since before then is imported without a signature. A writer at the origin cannot choose an
    object's Last-Modified, so a copy or an altered label is newer. Both times are 0 for a site that has always signed.
    """

    rights_ms: int = 0
    envelopes_ms: int = 0


class SiteRecord(msgspec.Struct, frozen=True):
    """The stored identity of this site (the cluster's disks). `is_open` is false until its recovery is complete."""

    identity: SiteIdentity
    is_open: bool = True


class SiteRegister:
    """A node's access to the site's identity, which fences name, and to the key that signs rights at origins."""

    def __init__(self, context: NodeContext, node: ObjectNode) -> None:
        self._context = context
        self._node = node
        self.name = context.site_name
        self._epoch = context.settings.site.epoch
        self._identity: SiteIdentity | None = None
        self._label_key = b""
        self.may_take = asyncio.Event()
        """The event that allows a recovered site to take over its origins. Until then, it leaves them alone."""
        self.is_replaced = self._is_recorded = context.settings.is_recoverable and any(
            disk.state.number(REPLACED) for disk in context.store.disks.serving
        )
        """Whether a fence has shown this node that a recovery has replaced the site. This survives restarts."""
        self.replaced_changed = Signal[[]]()

    def fence(
        self,
        origin_bucket: OriginBucket,
        prefix: str,
        *,
        may_claim: bool = False,
        writes: bool = True,
        inspection: Inspection | None = None,
        is_in_use: Callable[[], Awaitable[bool]] | None = None,
    ) -> OriginFence:
        """Return a new `OriginFence` with which this site gets the right to write below a prefix of an origin.

        If `writes` is false, or the cluster is not recoverable, the origin gets no fence and the result allows all
        requests. The other arguments are those of `OriginFence`.
        """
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
            is_in_use=is_in_use,
            tracer=self._context.tracer,
        )

    def inspection(self, current: Callable[[], Origin], link: OriginLink) -> Inspection:
        """Return how this node inspects the fence of an origin, whose record `current` returns."""
        return Inspection(
            self._context.store.records,
            f"fenced {current().id}",
            lambda: current().connect_timeout_s + current().read_timeout_s,
            link,
            lambda: not self._epoch or self.may_take.is_set(),
            f"{self._context.topology.node_id} {self._context.store.records.disk_generation} {current().id}",
            partial(self.set_replaced, True),
        )

    async def set_replaced(self, is_replaced: bool) -> None:
        """Change `is_replaced` at once, and then record it on the disks. Raises AmberioError if that fails."""
        if self.is_replaced != is_replaced:
            self.is_replaced, self._is_recorded = is_replaced, False
            self.replaced_changed.emit()
        if not self._is_recorded:
            await self._context.store.records.set_counter(REPLACED, int(is_replaced))
            self._is_recorded = self.is_replaced == is_replaced

    async def identity(self) -> SiteIdentity:
        """Return this site's identity. A site that was never recovered chooses one now if it has none.

        A recovered site has its identity from the recovery, and first waits for `may_take`.

        Raises:
            OriginThrottled: The identity's register cannot be read or written now.
            Fenced: A recovered site has lost its identity, or the setting `site.epoch` does not match the disks.
        """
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
        """Return the site's record, or None if no identity has been chosen. Raises NoQuorum if it cannot be read."""
        head = await self._node.head(SITE_PATH)
        return msgspec.json.decode(head.body, type=SiteRecord) if head and head.body else None

    async def begin(self, lineage: str = "") -> SiteRecord:
        """Choose and store the site's identity unless another node has done so, and return the stored record.

        `lineage` is that of the site which is being recovered, or "" for a new cluster. A recovered site is closed
        until `open` is called.
        """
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
        """Return the key that signs ACLs and locks at origins, and create it first if the site has none.

        Raises NotReady, or the errors of reading and writing a register, such as NoQuorum.
        """
        if not await self._read_label_key():
            key = (self._context.random.token() + self._context.random.token()).encode()
            await self._node.put(LABEL_KEY_PATH, key, condition=Condition("absent"), write_id=None, content_type="")
        if not (chosen := await self._read_label_key()):
            raise NotReady("the key for this site's labels is not recorded yet")
        return chosen

    async def sign(self, path: str, head: Head) -> str:
        """Return the signature that is shipped with a head, or "" if the head needs none.

        Raises the errors of `create_label_key`.
        """
        if not needs_signature(head):
            return ""
        return signature_of(await self.create_label_key(), path, record_of(path, head) if is_version(path) else head)

    async def authenticated(
        self, path: str, version: Signable, signature: str, written_ms: int, *, is_own: bool
    ) -> Attributes:
        """Return a version's attributes, without the ACL, lock or unbound envelope that anybody could have forged.

        These count if this site or a predecessor has signed them, or if they are older than `SignedSince`. Raises the
        errors of reading and writing a register, such as NoQuorum.

        Args:
            written_ms: The origin's latest Last-Modified of the objects from which the attributes come.
            is_own: Whether the label claims that this site or a predecessor has shipped it during this attachment.
        """
        if not needs_signature(version):
            return version.attributes
        key = await self._read_label_key() if signature else b""
        if is_signed(key, path, version, signature):
            return version.attributes
        since = await self.signed_since()
        is_earlier = 0 < written_ms < since.envelopes_ms
        attributes = version.attributes if is_earlier else with_doubt(version.attributes, written_ms)
        if (is_own and 0 < written_ms < since.rights_ms) or is_signed(
            key, path, version, signature, covers_envelope=False
        ):
            return attributes
        return without_rights(attributes)

    async def signed_since(self) -> SignedSince:
        """Return the times since which this site signs, and first record them if its disks or settings call for that.

        Raises the errors of reading and writing a register, such as NoQuorum.
        """
        if self._epoch:  # the predecessor's record is restored first
            await self.may_take.wait()
        if self._context.store.records.has_unsigned_past:
            await self.begin_signing()
        while True:
            head = await self._node.head(SIGNED_SINCE_PATH)
            found = signed_since_in(head.body if head else None)
            set_ms = min(self._context.settings.site.signed_since_ms, self._context.clock.now_ms())
            if set_ms <= found.rights_ms:
                return found
            wanted = SignedSince(set_ms, max(set_ms, found.envelopes_ms))
            unchanged = Condition("generation_is", generation=head.generation if head else 0)
            if await self._write_signed_since(wanted, unchanged):
                return wanted

    def job(self) -> Job | None:
        """Return the job that records `SignedSince` as soon as there is a quorum, or None if there is no need.

        Until it is recorded, a forged label at an origin would count as one from before the upgrade.
        """
        context, is_done = self._context, False

        async def record() -> None:
            nonlocal is_done
            with suppress(NoQuorum, NotReady):  # the usual state of a cluster that is starting
                await self.signed_since()
                is_done = True

        async def wait() -> None:
            await (asyncio.get_running_loop().create_future() if is_done else context.clock.sleep(AGAIN_S))

        is_needed = context.store.records.has_unsigned_past or context.settings.site.signed_since_ms
        return BackgroundTask("beginning to sign", record, wait, waits_first=False) if is_needed else None

    async def begin_signing(self) -> None:
        """Record that whatever the origins have now may be unsigned, unless a `SignedSince` is already recorded.

        Call this as soon as the cluster runs on data or a checkpoint from before release 1.1. Some of those releases
        have signed rights, namely since they created the key. Raises NoQuorum, and the other errors of a write.
        """
        if await self._node.head(SIGNED_SINCE_PATH) is None:
            key = await self._node.head(LABEL_KEY_PATH)
            now_ms = self._context.clock.now_ms()
            times_ms = min(now_ms, key.updated_at_ms) if key else now_ms, now_ms
            # S3 rounds Last-Modified down to a second, which must not make a later write look earlier.
            since = SignedSince(*(each - each % 1000 for each in times_ms))
            await self._write_signed_since(since, Condition("absent"))

    async def _write_signed_since(self, since: SignedSince, condition: Condition) -> bool:
        body = msgspec.json.encode(since)
        written = await self._node.put(SIGNED_SINCE_PATH, body, condition=condition, write_id=None, content_type="")
        return written.outcome != "refused"

    async def _read_label_key(self) -> bytes:
        if self._epoch:  # the predecessor's key is restored first
            await self.may_take.wait()
        if not self._label_key and (head := await self._node.head(LABEL_KEY_PATH)):
            self._label_key = head.body or b""
        return self._label_key

    async def _write(self, record: SiteRecord, condition: Condition) -> None:
        body = msgspec.json.encode(record)
        await self._node.put(SITE_PATH, body, condition=condition, write_id=None, content_type="")


def signed_since_in(body: bytes | None) -> SignedSince:
    """Return the times in the body of the register SIGNED_SINCE_PATH. None stands for a site that has always signed."""
    return msgspec.json.decode(body, type=SignedSince) if body else SignedSince()
