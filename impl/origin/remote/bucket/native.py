"""An S3 bucket's own versioning and object lock. Its versions are called *native*, to tell them from the cluster's."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from impl.base.errors import NotAtOrigin, OriginRefused
from impl.protocol.retention import ObjectLock

Probe = Callable[[], Awaitable[object]]
"""A function that sends a request which the origin refuses only if it refuses all, as with an expired key."""


class NativeFeatures(msgspec.Struct, frozen=True):
    """The versioning and object lock settings of an origin's bucket, as far as the credentials can read them."""

    has_versioning: bool = False
    has_lock: bool = False


NO_FEATURES: Final = NativeFeatures()


class NativeVersion(msgspec.Struct, frozen=True):
    """A version or delete marker in an origin's own versioning, as ListObjectVersions returns it."""

    key: str
    id: str
    is_marker: bool
    is_latest: bool


class NativeRequests(Protocol):
    """The S3 requests for an origin's own versions, locks and restores. They raise the errors of `OriginBucket`."""

    async def get_versioning(self) -> bool: ...

    async def get_lock_configuration(self) -> bool: ...

    async def list_versions(self, prefix: str) -> list[NativeVersion]:
        """Return the versions and delete markers below a prefix."""
        ...

    async def delete_version(self, key: str, version: str) -> None:
        """Permanently delete a version or a delete marker, without bypassing any retention."""
        ...

    async def put_retention(self, key: str, version: str, lock: ObjectLock, bypass: bool) -> None: ...

    async def put_hold(self, key: str, version: str, is_on: bool) -> None: ...

    async def restore_object(self, key: str, version: str, document: bytes) -> int:
        """Relay a client's RestoreObject, and return the status: 202, or 200 if the object is already restored."""
        ...


async def read_features(native: NativeRequests | None, probe: Probe) -> NativeFeatures:
    """Return whether an origin has versioning and object lock.

    A feature counts as absent if the credentials may not read its setting, or if `native` is None. `probe` tells such a
    denial from an origin that refuses all requests. Raises OriginError in the latter case, and in an outage.
    """
    if native is None or not await _is_enabled(native.get_versioning, probe):
        return NO_FEATURES
    return NativeFeatures(True, await _is_enabled(native.get_lock_configuration, probe))


def binding(lock: ObjectLock, now_ms: int) -> ObjectLock:
    """Return a lock in the form that S3 accepts, with the end of its retention rounded up to a whole second.

    A retention that has ended by `now_ms` is removed. The legal hold is kept.
    """
    if lock.mode is None or lock.until_ms <= now_ms:
        return ObjectLock(hold=lock.hold)
    return ObjectLock(lock.mode, lock.until_ms + -lock.until_ms % 1000, lock.hold)


def extended(theirs: ObjectLock, ours: ObjectLock) -> ObjectLock | None:
    """Return a retention that covers both the origin's lock and the cluster's, or None if the origin's already does.

    Both arguments must be results of `binding`. A retention at an origin is never shortened.
    """
    mode = "COMPLIANCE" if theirs.mode == "COMPLIANCE" else ours.mode
    if ours.mode is None or (theirs.mode == mode and theirs.until_ms >= ours.until_ms):
        return None
    return ObjectLock(mode, max(theirs.until_ms, ours.until_ms))


async def _is_enabled(read: Callable[[], Awaitable[bool]], probe: Probe) -> bool:
    """Read a setting of the bucket. Return False if it is not set, or may not be read.

    A refusal counts only once `probe` has shown that other requests work, because a version that is shipped without its
    lock stays unlocked.
    """
    try:
        return await read()
    except NotAtOrigin:
        return False
    except OriginRefused:
        await probe()
    with suppress(NotAtOrigin, OriginRefused):  # it needs a permission of its own, and some stores do not have it
        return await read()
    return False
