"""Reads the versions of a path, whether its head has them or their own registers do. Spec: Read of Versions.tla.

Versions are ordered by *position*, which is the version id except for the null version. All functions pass on the
errors of reads and lists, such as NoQuorum.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final, Protocol

from msgspec.structs import replace

from impl.base.errors import ChecksumMismatch, Overloaded, ReplacedMeanwhile
from impl.base.model import NULL_VERSION, VERSION_ID_MAX, Head, Version, version_id_of, version_path, versions_prefix
from impl.node.interface import Listing, Node, ObjectWriter
from impl.node.versions.flusher import HeadReader
from impl.protocol.change import removes_current, resolved, target_of
from impl.protocol.operations import Write
from impl.protocol.versions import (
    Load,
    decided_ids,
    is_in_register,
    lacks_predecessor,
    loaded,
    position_in,
    position_of,
    stamp_in,
    version_in,
)

READS_MAX: Final = 16
"""The maximum number of attempts to read a version that other requests keep changing."""


class VersionSource(HeadReader, Protocol):
    """The part of a node with which the registers of versions are read and listed."""

    async def list(self, prefix: str, limit: int, after: str | None, include_deleted: bool) -> Listing: ...


async def head_with(node: ObjectWriter, path: str, version_id: int | None) -> Head | None:
    """Return the head of a path with one version loaded into it, or None if the path has no head.

    `Head.at(version_id)` finds the version in the result if it existed at the head's generation, even if it had moved
    to its own register. If `version_id` is None, nothing is loaded. Raises Overloaded if the version keeps changing.
    """
    head = await node.head(path)
    for _ in range(READS_MAX):
        if head is None or head.index is None or version_id is None or not is_in_register(head, version_id):
            return head
        stamp, register = head.index.stamp, await node.head(version_path(path, version_id))
        if register is not None and not register.deleted and stamp_in(register) <= stamp:
            return loaded(head, Load(stamp, (version_in(register, version_id),)))
        head = await node.head(path)  # the register may be ahead of the earlier one
        may_be_back = version_id == NULL_VERSION and head and head.index and head.index.released > stamp
        if not position_in(register) and not may_be_back:
            return head
    raise Overloaded(f"a version of {path!r} is changing too often; slow down")


async def version_of(node: ObjectWriter, path: str, version_id: int) -> Head | None:
    """Return a version of a path as a head in which it is the only version, or None if it does not exist."""
    head = await head_with(node, path, version_id)
    return None if head is None else head.at(version_id)


async def resuming_position(node: Node, path: str, head: Head, last_id: int) -> int:
    """Return the `below` argument of `versions_of` that continues a list after the version `last_id`.

    That version may have been deleted since. The continued list misses no version, but may repeat the null version. If
    the deleted version was the null version itself, the list starts again from the newest.
    """
    null_position = position_of(head, NULL_VERSION)
    if last_id == NULL_VERSION:
        return null_position or VERSION_ID_MAX
    if last_id <= null_position:  # without an index, that rises when the next version is deleted
        async with aclosing(versions_of(node, path, head, null_position, wanted=1)) as older:
            if (version := await anext(older, None)) is None or version.id < last_id:
                return null_position + 1
    return min(last_id, VERSION_ID_MAX)


async def versions_of(
    node: VersionSource, path: str, head: Head, below: int = VERSION_ID_MAX, wanted: int | None = None
) -> AsyncGenerator[Version, None]:
    """Yield the versions of a path, newest first, from its head and from their own registers.

    A version that is amended or removed meanwhile may appear in either state.

    Args:
        below: The position below which to begin. A position is the version id, except for the null version.
        wanted: The number of versions that the caller expects to consume. It sizes the first page, and is no limit.
    """
    boundary = min(below, head.index.boundary if head.index else 0)
    known = [version for version in head.versions if position_of(head, version.id) < below]
    while known and position_of(head, known[-1].id) >= boundary:
        yield known.pop()
    if not boundary:
        return
    if is_in_register(head, NULL_VERSION) and position_of(head, NULL_VERSION) < below:
        known += await _read(node, path, head, NULL_VERSION)
        known.sort(key=lambda version: position_of(head, version.id))
    decided = decided_ids(head) | {NULL_VERSION}
    async with aclosing(_listed(node, path, boundary, wanted)) as listed:
        async for version in listed:
            while known and position_of(head, known[-1].id) > version.id:
                yield known.pop()
            if version.id not in decided:
                yield version
    while known:
        yield known.pop()


async def load_for(node: VersionSource, path: str, change: Write) -> Load | None:
    """Read from their own registers the versions that a change needs, and that the path's head lacks.

    Return the value for the change's `load` field, or None if nothing has to be loaded.
    """
    if (head := await node.head(path)) is None or head.index is None:
        return None
    change, load = resolved(change, head), Load(head.index.stamp)
    if (target := target_of(change)) is not None and is_in_register(head, target):
        return replace(load, versions=await _read(node, path, head, target), wanted=target)
    if not removes_current(change, head) or not lacks_predecessor(head):
        return None
    async with aclosing(versions_of(node, path, head, head.index.boundary, wanted=1)) as older:
        if (version := await anext(older, None)) is not None:
            load = replace(load, versions=(version,), down_to=position_of(head, version.id))
    return replace(load, up_to=head.index.boundary)


async def register_of(node: ObjectWriter, path: str, version: Head) -> Head:
    """Return the head of a version's own register, which has the body if `version.is_indexed` is true.

    Raises:
        ReplacedMeanwhile: The register no longer has the version, and the path has changed since it was read.
        ChecksumMismatch: The register is lost.
    """
    register = await node.head(version_path(path, version.version))
    if register is not None and position_in(register) == position_of(version, version.version):
        return register
    if (now := await node.head(path)) is not None and now.generation == version.generation:
        raise ChecksumMismatch(f"the register of version {version.version} of {path!r} is lost; delete the version")
    raise ReplacedMeanwhile(f"{path!r} was replaced while its body was read; try again")


async def indexed_body(node: Node, path: str, version: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
    """Yield the bytes [start, end) of a version whose body has moved from the head to its own register.

    Raises ReplacedMeanwhile if the version was replaced during the read, and ChecksumMismatch if its body is lost.
    """
    register = await register_of(node, path, version)
    if register.body is not None:
        yield register.body[start:end]
        return
    pieces = node.body(version_path(path, version.version), register, start, end)
    assert isinstance(pieces, AsyncGenerator)
    async with aclosing(pieces):
        async for piece in pieces:
            yield piece


async def _read(node: HeadReader, path: str, head: Head, version_id: int) -> tuple[Version, ...]:
    """Read a version from its register, as a 1-tuple. Return () if it is gone, or a later null version is there."""
    register = await node.head(version_path(path, version_id))
    if register is None or position_in(register) != position_of(head, version_id):
        return ()
    return (version_in(register, version_id),)


async def _listed(node: VersionSource, path: str, below: int, wanted: int | None) -> AsyncGenerator[Version, None]:
    first, most = version_path(path, below), node.advanced.list_page_paths
    after: str | None = first
    limit = min(wanted or most, most)
    while after is not None:
        page = await node.list(versions_prefix(path), limit, after, False)
        for name, register in page.items:
            if len(name) == len(first):  # a longer one belongs to a key that imitates this prefix
                yield version_in(register, version_id_of(name))
        after, limit = page.next_after, min(4 * limit, most)
