"""The operator's actions that attach a bucket to an origin, change the attachment, and detach the bucket.

If the origin is exclusive, each action can begin a transfer of the bucket's objects (transfers.py).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.errors import (
    AmberioError,
    AttachmentConflict,
    Fenced,
    InvalidArgument,
    OriginCorrupted,
    OriginDenied,
    OriginError,
    OriginRefused,
    OriginReply,
    OriginUnavailable,
    OutcomeUnknown,
)
from impl.base.model import Head, Stored
from impl.base.s3_errors import BucketNotEmpty
from impl.keys.cluster_keys import ClusterKeys
from impl.node.interface import Written
from impl.origin.cache.calls.common import Key
from impl.origin.definition.origin import (
    ALL_BUCKETS,
    RESERVED,
    SEALED_KEY,
    SITE_START,
    AccessKey,
    Detachment,
    Location,
    Origin,
    Pin,
    StoredKey,
    is_reserved,
    origin_of,
)
from impl.origin.exclusive.transfer.transferrer import Transferrer
from impl.origin.remote.bucket.fence import SiteIdentity, find_owner, read_owner
from impl.origin.remote.client.nested import nested_prefixes
from impl.origin.remote.client.probe import probe, region_of
from impl.origin.remote.connections import without_links
from impl.origin.service import CacheService
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.buckets.service import Buckets, check_origin, write_bucket
from impl.services.registers import walk
from impl.services.rules.bucket import NEW_DOCUMENTS, START, Bucket, check_bucket_name, of_head, path_of

NewCredentials = AccessKey | Literal["environment", "anonymous"]

FIRST_PAGE_KEYS: Final = 100
PINS_MAX: Final = 64
PINS_BYTES_MAX: Final = 4096

log = structlog.get_logger(__name__)


class Attachments:
    """The service that attaches buckets to origins (external buckets or directories) and detaches them.

    The methods raise `AttachmentConflict` if the state of the bucket or the origin does not permit the operation.
    `mark_outdated` is called with each origin that is about to be abandoned or made read-only. `before_attachment` is
    called with the name of each bucket whose objects are about to be transferred to its own origin.
    """

    def __init__(
        self,
        buckets: Buckets,
        caches: CacheService,
        keys: ClusterKeys,
        transferrer: Transferrer,
        mark_outdated: Callable[[Origin], Awaitable[None]],
        before_attachment: Callable[[str], Awaitable[None]],
    ) -> None:
        self._before_attachment = before_attachment
        self._mark_outdated = mark_outdated
        self._transferrer = transferrer
        self._buckets = buckets
        self._node = buckets.node
        self._caches = caches
        self._keys = keys

    async def get(self, name: str) -> tuple[Bucket, Origin]:
        """Return the named bucket and the origin to which it is attached.

        Raises:
            NeverWritten: The bucket does not exist.
            AttachmentConflict: The bucket has no origin of its own, or `name` denotes the default origin.
        """
        if name == ALL_BUCKETS:
            raise AttachmentConflict(
                "the section `archive` defines the default origin; name a bucket with its own origin"
            )
        bucket = await self._buckets.get(name)
        if bucket.origin is None:
            has_default = self._caches.cache.origins.default is not None
            remedy = " of its own; the default origin is named '*'" if has_default else "; attach it to one first"
            raise AttachmentConflict(f"the bucket {name} has no origin{remedy}")
        return bucket, bucket.origin

    async def attach(self, name: str, wanted: Origin, credentials: NewCredentials, owner: str) -> Origin:
        """Test an origin, and attach the bucket `name` to it, creating the bucket if necessary.

        The objects of an existing bucket are shipped to an exclusive origin in the background. A shared or read-only
        origin requires an empty bucket.

        Args:
            owner: The account that owns the bucket if it has to be created.

        Returns:
            The origin as stored, with its new id and the capabilities that the test found.

        Raises:
            InvalidArgument: The origin refused the test, or is unsafe in the requested mode.
            OriginUnavailable: The origin does not respond.
            AttachmentConflict: The bucket cannot take this origin, or another bucket or site uses the location.
        """
        wanted = replace(wanted, location=without_links(wanted.location))
        found = await self._buckets.find(check_bucket_name(name))
        bucket = found or Bucket(
            name, self._buckets.clock.now_ms(), owner, self._buckets.region, documents=NEW_DOCUMENTS
        )
        if self._node.is_logged(path_of(name)):
            raise AttachmentConflict(f"the bucket {name} is in log.buckets; use another name")
        self._attached(bucket, wanted)
        if await self._transferrer.is_in_default_origin(name):
            raise AttachmentConflict(
                f"the default origin has objects of {name}, which this would hide; use another name"
            )
        await self.require_unused(wanted, name)
        may_fill = found is not None and not wanted.is_read_only  # clients write while the origin is tested
        if not wanted.is_shared and (may_fill or await self._transferrer.has_registers(name)):
            wanted = replace(wanted, transfer="attach")
        origin = await self._tested(self._renamed(wanted), credentials)
        try:
            await self._require_no_other_site(origin)
            await self._require_no_site_below(origin)
            await self.claim(name, origin)
            if found is None:
                await self._create(self._attached(bucket, origin))
            elif origin.is_shared or origin.is_read_only:
                await self._convert(bucket, origin)
            else:
                await self._replace(bucket, None, origin)
        except AmberioError as error:
            if not isinstance(error, OutcomeUnknown):
                await self._delete_key(origin)
            raise
        await self._announce(name, origin)
        if not origin.is_shared and not origin.is_read_only:
            with suppress(AmberioError):  # The index keeps this page, so that a small origin is known completely.
                await self._node.list_objects(f"{name}/", FIRST_PAGE_KEYS, None)
        return origin

    async def change(
        self, name: str, edit: Callable[[Origin], Origin], credentials: NewCredentials | None = None
    ) -> Origin:
        """Change the settings of a bucket's origin, and return the origin as stored.

        The origin is tested again if its location or credentials change, or if it becomes writable. A new location of
        an exclusive origin begins a move of the objects. The errors are those of `get` and `attach`.

        Args:
            edit: Returns the new settings, given the current ones.
            credentials: The new credentials, or None to keep the current ones. A new endpoint requires them.
        """
        bucket, before = await self.get(name)
        origin = edit(before)
        if origin.location != before.location:
            origin = replace(origin, location=without_links(origin.location))
        if origin.is_shared != before.is_shared:
            raise AttachmentConflict(
                f"{name} cannot change from {before.mode} to {origin.mode} while it serves; detach it, leaving its "
                "objects at the origin, and attach it again"
            )
        if _place(origin.location) != _place(before.location):
            origin = self._renamed(origin if origin.is_shared else _moving(name, before, origin))
            await self.require_unused(origin, name)
        if _on_demand(origin) != _on_demand(before):
            if before.transfer:
                raise _busy(name, before)
            if origin.is_read_only:
                raise AttachmentConflict(
                    f"the origin of {name} is read-only, so nothing can be shipped; keep its modes"
                )
            origin = replace(origin, transfer=origin.transfer or "attach")  # ship what has so far stayed here
        is_elsewhere = origin.location.endpoint_url != before.location.endpoint_url or before.location.directory
        has_new_queue = origin.event_queue_url not in ("", before.event_queue_url)
        if has_new_queue and credentials is None and isinstance(origin.credentials, StoredKey):
            raise InvalidArgument(
                "a stored key is not used for a new event queue unless you give the credentials again"
            )
        if is_elsewhere and credentials is None and not origin.location.directory:
            raise InvalidArgument("credentials are not sent to another endpoint unless you give them again")
        if credentials or origin.location != before.location or (before.is_read_only and not origin.is_read_only):
            origin = await self._tested(origin, credentials)
            if (origin.id, origin.is_read_only) != (before.id, before.is_read_only):
                await self._require_no_other_site(origin)
                await self._require_no_site_below(origin)
            await self.claim(name, origin)
        _check_mode(origin)
        await self._replace(bucket, before, origin)
        await self._announce(name, origin)
        return origin

    async def pin(self, name: str, prefix: str, copies: int | None, interval_s: float | None) -> None:
        """Measure a prefix, reserve its space, and pin it in place of any pins inside it. The cluster then fetches it.

        A setting that is None keeps its value if the prefix is already pinned, and otherwise gets its default.

        Raises:
            InvalidArgument: The cluster has fewer nodes than `copies`, or the bucket has too many pins.
            AttachmentConflict: The prefix is inside another pin.
            PinTooLarge: The prefix does not fit.
            OriginError: The prefix cannot be listed.
        """
        _, origin = await self.get(name)
        if copies is not None and copies > (nodes := len(self._node.members())):
            raise InvalidArgument(f"copies is {copies}, but each copy needs a node of its own; use at most {nodes}")
        if origin.may_mistake(prefix[: prefix.rfind("/") + 1]):
            raise InvalidArgument(f"the origin could take {prefix!r} for another prefix; avoid empty and dot segments")
        pin = next((each for each in origin.all_pins if each.prefix == prefix), Pin(prefix))
        pin = replace(pin, copies=copies or pin.copies, interval_s=interval_s or pin.interval_s)
        _with_pin(name, pin, origin)  # A refusal need not wait for the listing.
        reserved_bytes = await self._caches.pins.measure(Key(name, origin.id, prefix), pin.copies)
        await self.change(name, partial(_with_pin, name, replace(pin, reserved_bytes=reserved_bytes)))

    async def unpin(self, name: str, prefix: str) -> None:
        """Remove the pin of a prefix, if there is one. Its objects stay cached until they are evicted."""
        await self.change(name, lambda origin: origin.with_pins(pin for pin in origin.all_pins if pin.prefix != prefix))

    async def detach(self, name: str, how: Detachment = "fetch") -> None:
        """Detach a bucket from its origin.

        A shared origin is detached at once, which leaves the bucket empty. For an exclusive origin, this method only
        begins a background transfer, and the attachment ends when that transfer is done.

        Args:
            how: The treatment of an exclusive origin's objects. "fetch" copies them into the cluster, "leave" keeps
                them only at the origin, and "abandon" gives up the origin and the objects that only it has.

        Raises:
            AttachmentConflict: The bucket has no origin, or an incompatible transfer is in progress.
        """
        bucket, before = await self.get(name)
        if before.is_shared:
            await self._replace(bucket, before, None)
            return
        if before.is_detaching and before.is_transferred and how in (before.transfer, "abandon"):
            return
        may_follow = {"fetch": ("", "fetch"), "leave": ("", "attach", "fetch", "leave")}
        if how != "abandon" and (before.is_transferred or before.transfer not in may_follow[how]):
            raise _busy(name, before)
        if how == "leave":  # that ends lookups, so a recovered site must first have imported all versions
            await self._buckets.node.await_versions(f"{name}/")
        await self._replace(bucket, before, origin := replace(before, transfer=how, is_transferred=False))
        await self._announce(name, origin)

    async def end_transfer(self, name: str, is_done: Callable[[Origin], bool]) -> None:
        """End a bucket's transfer, and release the origin that the bucket has left, if there is one.

        The bucket first stops using that origin, and the transfer ends only after the release. So whoever has waited
        for the transfer can attach the origin again, and a release that a crash has interrupted is repeated.

        Nothing changes unless `is_done` returns true for the bucket's current origin, because another transfer may have
        replaced the completed one.
        """
        bucket = await self._buckets.get(name)
        if (origin := bucket.origin) is None or not is_done(origin):
            return
        if (origin.is_detaching or origin.previous) and not origin.is_transferred:
            await self._store(bucket, origin, origin := replace(origin, is_transferred=True))
            bucket = await self._buckets.get(name)
        await self._release_unused(name, origin, origin.after_transfer)
        await self._store(bucket, origin, origin.after_transfer)

    async def require_unused(self, origin: Origin, name: str) -> None:
        """Check that the bucket `name` can use an origin without giving an exclusive origin a second writer.

        Raises:
            AttachmentConflict: The location is reserved, or conflicts with another location that this cluster uses.
        """
        if is_reserved(origin.location.prefix):
            raise AttachmentConflict(f"{origin.location.url} is in a reserved folder {RESERVED}; use another prefix")
        for owner, location in self._caches.cache.origins.taken_locations():
            if location.overlaps(origin.location) and not (origin.is_shared and origin.is_read_only):
                raise AttachmentConflict(
                    f"{origin.location.url} overlaps {owner}, {location.url}; use another location"
                )
        async for path, head in walk(self._node, START):
            for other in _with_previous(origin_of(head)) if path != path_of(name) else ():
                pairs = ((origin, other), (other, origin))
                is_disturbed = any(not one.is_shared and not writer.is_read_only for one, writer in pairs)
                if is_disturbed and other.location.overlaps(origin.location):
                    raise AttachmentConflict(
                        f"{path.removeprefix(START)} is attached to {other.location.url}, and an exclusive origin "
                        "has only one writer; use another prefix"
                    )

    def _renamed(self, origin: Origin) -> Origin:
        return replace(origin, id=self._buckets.random.token()[:16], exclusive_since_ms=0)

    async def _announce(self, name: str, origin: Origin) -> None:
        """Make the nodes notice an exclusive origin and its transfer, or an event queue, by asking them for reports.

        Errors are ignored, because a node that is not reached notices the origin within a minute.
        """
        if not origin.is_shared or origin.event_queue_url:
            with suppress(AmberioError):
                await self._caches.reports(name, origin.id)

    async def _tested(self, origin: Origin, credentials: NewCredentials | None) -> Origin:
        """Probe an origin, store any new access key, and return the origin with its capabilities and credentials."""
        origins, token = self._caches.cache.origins, self._buckets.random.token
        if origin.location.directory:
            return await self._tested_directory(origin)
        if isinstance(credentials, AccessKey):
            origin = replace(origin, credentials=StoredKey(credentials.access_key_id, token()))
        elif credentials is not None:
            origin = replace(origin, credentials=credentials)
        key = credentials if isinstance(credentials, AccessKey) else await origins.key_of(origin)
        try:
            region = await region_of(await origins.connector.client(origin, key))
            origin = replace(origin, location=replace(origin.location, region=region))
            origin = await probe(await origins.connector.client(origin, key), token())
        except OriginError as error:
            raise _failed_test(origin, error) from error
        _check_mode(origin)
        if isinstance(credentials, AccessKey) and isinstance(origin.credentials, StoredKey):
            await self._store_key(origin.credentials, credentials)
        return origin

    async def _tested_directory(self, origin: Origin) -> Origin:
        """Test a directory by listing it, and return the origin with the capabilities of a directory.

        A directory needs no key, and enforces all conditions. The listing initializes an empty directory as an origin.
        """
        clock, is_new = self._buckets.clock, not origin.exclusive_since_ms and not origin.is_read_only
        origin_bucket = self._caches.cache.origins.connector.open(origin, None, was_there=not is_new)
        try:
            await origin_bucket.sample("")
        except OriginError as error:
            raise InvalidArgument(f"{origin.location.url} cannot be used: {error}") from error
        finally:
            await origin_bucket.close()
        return replace(
            origin,
            credentials="environment",
            ignored_conditions=(),
            rejected_conditions=(),
            merges_slashes=False,
            tested_nesting=None,
            has_md5_etags=False,
            exclusive_since_ms=clock.now_ms() if is_new else origin.exclusive_since_ms,
        )

    def _attached(self, bucket: Bucket, origin: Origin) -> Bucket:
        """Return a copy of an unattached bucket with the origin and a new creation id. Nothing is stored.

        The new id prevents writes that began before the attachment from being acknowledged.
        """
        if bucket.origin is not None:
            raise AttachmentConflict(
                f"{bucket.name} is attached to {bucket.origin.location.url}; change or detach that"
            )
        check_origin(attached := replace(bucket, origin=origin, creation_id=self._buckets.random.token()))
        return attached

    async def _create(self, bucket: Bucket) -> None:
        async def write(condition: Condition) -> Written:
            return await write_bucket(self._node, bucket, bucket.creation_id, condition=condition)

        if (await self._buckets.guard.create_empty(bucket.name, write)).outcome == "refused":
            raise AttachmentConflict(f"a bucket {bucket.name} has just been created; try again")

    async def _convert(self, bucket: Bucket, origin: Origin) -> None:
        async def write(head: Head, unchanged: Condition) -> Written:
            attached = self._attached(of_head(bucket.name, head), origin)
            return await write_bucket(self._node, attached, attached.creation_id, condition=unchanged)

        try:
            await self._buckets.guard.end(bucket.name, origin.id, bucket.creation_id, write)
        except BucketNotEmpty:
            raise AttachmentConflict(
                f"{bucket.name} has objects, which a shared or read-only origin cannot take; use another name"
            ) from None
        with suppress(AmberioError):  # garbage collection ends them otherwise
            await self._buckets.uploads.end_all(bucket)

    async def _replace(self, bucket: Bucket, before: Origin | None, origin: Origin | None) -> None:
        if origin and (origin.transfer == "abandon" or origin.is_read_only) and before and before.transfer != "abandon":
            for former in before.in_use:
                await self._mark_outdated(former)
        await self._store(bucket, before, origin)
        await self._release_unused(bucket.name, before, origin)

    async def _store(self, bucket: Bucket, before: Origin | None, origin: Origin | None) -> None:
        def edit(found: Bucket) -> Bucket:
            if found.origin != before:
                raise AttachmentConflict(f"the origin of {bucket.name} has just been changed; try again")
            return replace(found, origin=origin)

        await self._buckets.change(bucket, edit, self._buckets.random.token())

    async def _release_unused(self, name: str, before: Origin | None, origin: Origin | None) -> None:
        """Release the fences, access keys and cached data that the record `before` needed, and `origin` does not."""
        kept = _with_previous(origin)
        for former in _with_previous(before):
            if before and before.transfer != "abandon" and all(former.id != each.id for each in kept):
                await self._release(name, former)
            if all(former.credentials != each.credentials for each in kept):
                await self._delete_key(former)
            if all(former.id != each.id for each in kept):
                with suppress(AmberioError):  # nothing reads them any more, and eviction removes them
                    await self._caches.drop(Key(name, former.id, ""), with_pages=True)

    async def claim(self, name: str, origin: Origin) -> None:
        """Set an origin's fence, the object that names this site as its only writer, for the bucket `name`.

        Nothing is done for a shared or read-only origin.

        Raises:
            AttachmentConflict: The fence names another writer.
            OriginError: A request to the origin failed.
        """
        if origin.is_shared or origin.is_read_only:
            return
        async with self._transferrer.resolver.fence_of(name, origin) as fence:
            try:
                await fence.hold()
            except Fenced as error:
                raise AttachmentConflict(f"{origin.location.url} cannot be attached: {error}") from error
        if origin.transfer == "attach":
            await self._before_attachment(name)

    async def _require_no_other_site(self, origin: Origin) -> None:
        """Refuse an origin that lies within another site's origin, whose objects may be encrypted or out of date.

        A fence at the very prefix of a writable exclusive origin is left for `claim` to check.

        Raises:
            AttachmentConflict: Another site owns the location.
            OriginError: A request to the origin failed.
        """
        is_claimed = not (origin.is_shared or origin.is_read_only)
        if (is_claimed and not origin.location.prefix) or (origin.is_read_only and origin.accepts_other_site):
            return
        origins = self._caches.cache.origins
        origin_bucket = origins.connector.open(origin, await origins.key_of(origin))
        try:
            found = await find_owner(origin_bucket, origin.location.prefix)
        finally:
            await origin_bucket.close()
        if found is None or (is_claimed and found[0] == origin.location.prefix):
            return
        prefix, owner = found
        if await self._is_other_site(owner):
            url = replace(origin.location, prefix=prefix).url
            raise AttachmentConflict(
                f"{url} belongs to another Amberio site, which may have encrypted its objects. If that site is lost, "
                f"run `amberio recover {url} --key MASTER_KEY_FILE --data NEW_DIRECTORY`, with the same endpoint. "
                "To read the objects as they are stored, give --read-only --allow-owned"
            )

    async def _require_no_site_below(self, origin: Origin) -> None:
        """Refuse a writable origin if a bounded search of its folders finds the origin of another site.

        The errors are those of `_require_no_other_site`. A directory origin is not searched.
        """
        if origin.is_read_only or origin.location.directory:
            return
        origins = self._caches.cache.origins
        key = await origins.key_of(origin)
        origin_bucket = origins.connector.open(origin, key)
        try:
            async for prefix in nested_prefixes(await origins.connector.client(origin, key)):
                with suppress(OriginCorrupted):  # Earlier releases let clients write any object there.
                    if (owner := await read_owner(origin_bucket, prefix)) and await self._is_other_site(owner):
                        raise AttachmentConflict(
                            f"{replace(origin.location, prefix=prefix).url} belongs to another Amberio site, whose "
                            f"objects this bucket could change; use another prefix, or give --read-only. If that site "
                            f"is lost, run `amberio recover`, or give it up by deleting {prefix}{SITE_START}"
                        )
        finally:
            await origin_bucket.close()

    async def _is_other_site(self, owner: SiteIdentity) -> bool:
        own = await self._transferrer.resolver.site.read()
        return own is None or not (own.identity == owner or own.identity.replaces(owner))

    async def _release(self, name: str, origin: Origin) -> None:
        """Release the fence of an exclusive origin. The bucket must already have stopped using the origin.

        A failure is only logged. Other clusters are then refused the origin, with a message that gives the remedy.
        """
        if origin.is_shared:
            return
        try:
            async with self._transferrer.resolver.fence_of(name, origin) as fence:
                await fence.release()
        except AmberioError as error:
            log.warning("the origin's fence is not released", url=origin.location.url, reason=str(error))

    async def _store_key(self, stored: StoredKey, key: AccessKey) -> None:
        sealed = await self._keys.seal(msgspec.json.encode(key), stored.path)
        await self._node.write(
            stored.path,
            Stored(b"", (), 0, stored.name),
            condition=NO_CONDITION,
            write_id=None,
            content_type="",
            attributes=((SEALED_KEY, sealed),),
        )

    async def _delete_key(self, origin: Origin) -> None:
        if isinstance(origin.credentials, StoredKey):
            with suppress(AmberioError):  # it stays sealed, and unused
                await self._node.delete(origin.credentials.path, condition=NO_CONDITION, write_id=None)


def _with_pin(name: str, pin: Pin, origin: Origin) -> Origin:
    others = [each for each in origin.all_pins if not each.prefix.startswith(pin.prefix)]
    if outer := next((each for each in others if pin.prefix.startswith(each.prefix)), None):
        raise AttachmentConflict(f"{name}/{pin.prefix} is inside the pin {name}/{outer.prefix}; change or remove that")
    origin = origin.with_pins([*others, pin])
    if len(origin.pins) > PINS_MAX or len(msgspec.json.encode(origin.pins)) > PINS_BYTES_MAX:
        raise InvalidArgument(f"a bucket may have {PINS_MAX} pins with {PINS_BYTES_MAX} bytes; pin a common prefix")
    return origin


def _with_previous(origin: Origin | None) -> list[Origin]:
    return [] if origin is None else [origin, *_with_previous(origin.previous)]


def _place(location: Location) -> tuple[str | None, str]:
    return location.endpoint_url, location.url


def _on_demand(origin: Origin) -> object:
    """Return a value that changes whenever the set of keys that are shipped only on demand changes."""
    return "none" in origin.modes and (origin.mode, origin.rules)


def _moving(name: str, before: Origin, origin: Origin) -> Origin:
    if before.transfer:
        raise _busy(name, before)
    if origin.is_read_only:
        raise AttachmentConflict(f"the objects of {name} cannot move to a read-only origin; detach it, and attach that")
    if "none" in origin.modes | before.modes:
        raise AttachmentConflict(f"a move ships all objects, but {name} has the mode none; change its modes first")
    if origin.location.overlaps(before.location):
        raise InvalidArgument(f"{origin.location.url} overlaps {before.location.url}; move to a prefix beside it")
    return replace(origin, transfer="move", previous=before.with_pins(()))


def _busy(name: str, origin: Origin) -> AttachmentConflict:
    return AttachmentConflict(
        f"the objects of {name} are being transferred ({origin.transfer}); wait for that, or abandon the origin"
    )


def _check_mode(origin: Origin) -> None:
    if (ignored := origin.unsafe_conditions) and not origin.accepts_ignored_conditions:
        raise InvalidArgument(
            f"mode is {origin.mode}, but {origin.location.url} ignores {', '.join(ignored)}, so a late request could "
            "destroy a newer object; use shared, or take that risk with --allow-unsafe"
        )


def _failed_test(origin: Origin, error: OriginError) -> AmberioError:
    where = f"{origin.location.url} at {origin.location.endpoint_url or 'AWS'}"
    if error.status == 503 and not isinstance(error, OriginRefused):
        remedy = "; check the endpoint" if error.reply != OriginReply() else ""
        return OriginUnavailable(f"{where} cannot be reached: {error.detail}{remedy}")
    if not error.reply.status:
        return InvalidArgument(f"{where} cannot be used: {error}")
    remedy = "check its name and the credentials"
    if isinstance(error, OriginDenied) and not origin.is_read_only:
        remedy += "; if they may only read, attach it read-only"
    message = f" ({error.reply.message.rstrip('.')})" if error.reply.message else ""
    return InvalidArgument(f"{where} answers {error.reply.code}{message}; {remedy}")
