"""Cutoffs: the times up to which the default origin's copies of a bucket's objects count as stale.

While a bucket has an origin of its own, the default origin does not receive its deletions. A recovered site therefore
ignores the objects that were shipped to the default origin up to the cutoff (`Resolver.is_stale`). No object is
deleted, and the cutoff's register outlasts the bucket.

A cutoff is exact only if the attachment has ended, and if one clock has given it and the objects their times. Wherever
that is not certain, `amberio recover` needs the operator's consent (`require_exact_cutoffs`).

A site that looks keys up in the default origin sets no cutoffs. Such a site does not attach a bucket that has copies
there, and if it continues an attachment that a lost site began, those copies may be the only ones.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from impl.base.errors import NoQuorum, NotAtOrigin, OriginError, Unrecoverable
from impl.origin.access import OriginAccess
from impl.origin.definition.origin import SITE_START
from impl.origin.exclusive.resolver import CUTOFFS_START, Cutoff, cutoff_in
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import records
from impl.origin.remote.bucket.interface import OriginBucket
from impl.protocol.operations import NO_CONDITION
from impl.services.recovery.checkpoint import ClusterCheckpoint
from impl.services.recovery.store import SiteStore

CLOCK_KEY: Final = SITE_START + "clock"
"""The start of the key of a bucket's clock, an empty object whose Last-Modified is the cutoff unless it was copied.

A hyphen and the bucket's name follow. Earlier releases wrote one clock for all buckets, at this very key.
"""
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
        self._tier = None if self._resolver.default_route.lookup else self._resolver.default

    async def before_attachment(self, bucket: str) -> None:
        """Flag a bucket's cutoff as possibly too early, until `after_attachment` or `before_creation` advances it."""
        if self._tier is not None:
            await self._write(bucket, Cutoff((await self._read(bucket)).until_ms, may_be_early=True))

    async def after_attachment(self, bucket: str) -> None:
        """Make all of a bucket's copies in the default origin stale, once its own origin has all its objects."""
        if self._tier is not None:
            cutoff = await self._cutoff_now(self._tier, bucket)
            if cutoff is not None and (await self._resolver.route(f"{bucket}/")).transfer == "attach":
                await self._write(bucket, cutoff)

    async def before_creation(self, bucket: str) -> None:
        """Advance a cutoff that may be too early, if no objects are stored under the bucket's name.

        Call this method before an account creates the bucket, so that a recovery does not give the account the objects
        of a former owner.
        """
        if self._tier is not None and (await self._read(bucket)).may_be_early:
            cutoff = await self._cutoff_now(self._tier, bucket)
            page = await self._lister.page(f"{bucket}/", 1, None, include_deleted=False, with_older=True)
            if cutoff is not None and not page.items:
                await self._write(bucket, cutoff)

    async def _cutoff_now(self, tier: OriginTier, bucket: str) -> Cutoff | None:
        """Return a cutoff that covers all of a bucket's present copies, or None if that would take an unwanted write.

        An origin whose modes are all `none` gets writes only on demand, and nothing waits for it.
        """
        if tier.origin.modes == {"none"}:
            with suppress(OriginError):
                if not await _may_have_copies(tier.origin_bucket, tier.prefix, bucket):
                    return Cutoff()
            return None
        if not await _may_have_copies(tier.origin_bucket, tier.prefix, bucket):
            return Cutoff()
        return Cutoff(await self._read_time_ms(tier, bucket))

    async def _read_time_ms(self, tier: OriginTier, bucket: str) -> int:
        """Read the origin's clock, and return the reading once later writes are certain to get a later time."""
        await tier.origin_bucket.put(key := f"{tier.prefix}{CLOCK_KEY}-{bucket}", b"")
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


async def require_exact_cutoffs(checkpoint: ClusterCheckpoint, store: SiteStore, *, is_directory: bool) -> None:
    """Raise `Unrecoverable` unless a recovered site could tell the default origin's stale copies from live objects.

    Args:
        store: The origin that has the checkpoint.
        is_directory: Whether that origin is a directory, whose objects have the times of the nodes that wrote them.

    Raises:
        OriginError: A request to the origin failed.
    """
    cutoffs = {
        path.removeprefix(CUTOFFS_START): msgspec.json.decode(body, type=Cutoff)
        for path, body in checkpoint.bodies.items()
        if path.startswith(CUTOFFS_START)
    }
    doubts = []
    for bucket, cutoff in cutoffs.items():
        if cutoff == Cutoff() or not checkpoint.configuration.modes:
            continue
        if checkpoint.manifest.home.bucket:
            doubts.append(f"{bucket} (the site did not keep that origin up to date)")
        elif doubt := await _doubt_about(cutoffs, bucket, store, is_directory):
            doubts.append(f"{bucket} ({doubt})")
    if doubts:
        raise Unrecoverable(
            "the default origin may have outdated copies from before a bucket got its own origin, which cannot be told "
            f"from live objects, so deleted objects may come back and others may be missing: {', '.join(doubts)}"
        )


async def _doubt_about(cutoffs: Mapping[str, Cutoff], bucket: str, store: SiteStore, is_directory: bool) -> str:
    """Return why a bucket's cutoff may be wrong for the objects that the default origin has, or "" if it is exact."""
    if not await _may_have_copies(store.origin_bucket, store.prefix, bucket):
        return ""
    if cutoffs[bucket].may_be_early:
        return "its attachment did not end"
    if is_directory:
        return "the times in a directory depend on the clocks of the nodes"
    for key, of_clock in ((f"{CLOCK_KEY}-{bucket}", [cutoffs[bucket]]), (CLOCK_KEY, [*cutoffs.values()])):
        with suppress(NotAtOrigin):
            if Cutoff((await store.origin_bucket.head(store.prefix + key)).modified_at_ms) in of_clock:
                return ""
            break
    return "the objects may have got new times, as in a copy of the origin"


async def _may_have_copies(default: OriginBucket, prefix: str, bucket: str) -> bool:
    """Return whether the default origin has an object of a bucket, or any record, whose key does not show a bucket."""
    for folder in (f"{bucket}/", records.folder("versions", records.DEFAULT_ATTACHMENT)):
        if (await default.sample(prefix + folder)).objects:
            return True
    return False
