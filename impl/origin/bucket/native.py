"""An S3 bucket's own versioning and object lock. Its versions are called *native*, to tell them from the cluster's."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, Protocol, TypeVar

import msgspec

from impl.base.errors import NotAtOrigin, OriginRefused
from impl.protocol.retention import ObjectLock

T = TypeVar("T")
Probe = Callable[[], Awaitable[object]]
"""A request that is refused only if all are, as with an expired key."""


class NativeFeatures(msgspec.Struct, frozen=True):
    """What is switched on below a prefix, as far as the credentials show.

    It `keeps_old` native versions if it has versioning, and is known to have no lifecycle rule for noncurrent ones.
    """

    has_versioning: bool = False
    has_lock: bool = False
    keeps_old: bool = False


NO_FEATURES: Final = NativeFeatures()


class NativeVersion(msgspec.Struct, frozen=True):
    """An entry of ListObjectVersions."""

    key: str
    id: str
    is_marker: bool
    is_latest: bool


class NativeRequests(Protocol):
    """Each method is one request of S3, and raises what those of `OriginBucket` do."""

    async def get_versioning(self) -> bool: ...

    async def get_lock_configuration(self) -> bool: ...

    async def get_noncurrent_rules(self) -> list[str]:
        """The prefixes of the enabled lifecycle rules that expire or transition noncurrent versions."""
        ...

    async def list_versions(self, prefix: str) -> list[NativeVersion]:
        """The first page."""
        ...

    async def delete_version(self, key: str, version: str) -> None:
        """It never bypasses a retention."""
        ...

    async def put_retention(self, key: str, version: str, lock: ObjectLock, bypass: bool) -> None: ...

    async def put_hold(self, key: str, version: str, is_on: bool) -> None: ...


async def read_features(native: NativeRequests | None, prefix: str, probe: Probe) -> NativeFeatures:
    """Raises OriginError."""
    if native is None or not await _setting(native.get_versioning, probe, absent=False, unknown=False):
        return NO_FEATURES
    has_lock = await _setting(native.get_lock_configuration, probe, absent=False, unknown=False)
    ruled = await _setting(native.get_noncurrent_rules, probe, absent=[], unknown=[""])
    return NativeFeatures(True, has_lock, not any(each.startswith(prefix) or prefix.startswith(each) for each in ruled))


def binding(lock: ObjectLock, now_ms: int) -> ObjectLock:
    """A lock as S3 takes it: until a whole second, which must not have passed."""
    if lock.mode is None or lock.until_ms <= now_ms:
        return ObjectLock(hold=lock.hold)
    return ObjectLock(lock.mode, lock.until_ms + -lock.until_ms % 1000, lock.hold)


def extended(theirs: ObjectLock, ours: ObjectLock) -> ObjectLock | None:
    """The retention that covers two `binding` ones; None if theirs does. One at an origin is never shortened."""
    mode = "COMPLIANCE" if theirs.mode == "COMPLIANCE" else ours.mode
    if ours.mode is None or (theirs.mode == mode and theirs.until_ms >= ours.until_ms):
        return None
    return ObjectLock(mode, max(theirs.until_ms, ours.until_ms))


async def _setting(read: Callable[[], Awaitable[T]], probe: Probe, *, absent: T, unknown: T) -> T:
    """A refusal counts only after other requests are known to work: what is shipped without its lock stays so."""
    with suppress(OriginRefused):
        return await _or_absent(read, absent)
    await probe()
    with suppress(OriginRefused):  # it needs a permission of its own, and some stores do not have it
        return await _or_absent(read, absent)
    return unknown


async def _or_absent(read: Callable[[], Awaitable[T]], absent: T) -> T:
    try:
        return await read()
    except NotAtOrigin:
        return absent
