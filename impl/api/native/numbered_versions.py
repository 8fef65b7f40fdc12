"""Versions whose number the client chooses, with `PUT ...?version=N` (docs/reference/apis.md).

The id of an ordinary version is the generation that made it, which a client cannot predict: deletes count too, and a
new path continues the generations of collected ones. A numbered version therefore has a global id, as a replica does
(impl/services/objects/versions.py). That id is `N.0000000000000000`, which the native API shortens to `N`.

The short form is never ambiguous, because of the bounds on N. It exceeds the numbers of all versions that exist, and it
is at most the id that an ordinary write would have got, so the id of every later version exceeds it.

Versions in buckets cannot be numbered, because policies compare ids as text and replication assigns its own.
"""

from collections.abc import Mapping
from contextlib import aclosing
from typing import Final, NamedTuple

from impl.api.http import arguments
from impl.api.http.exchange import Request
from impl.base.errors import Conflict, InvalidArgument
from impl.base.model import NULL_VERSION, Attributes, Head, present
from impl.node.interface import ObjectNode
from impl.node.versions.reading import versions_of
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.objects.versions import Found, attributes_of_newest, find_version, id_of, number_in

_TOKEN: Final = "." + "0" * 16
_NEVER: Final = Condition(kind="etag_is", etag="no-object-has-this-etag")


class Claim(NamedTuple):
    """The condition and the attributes of a numbered write, and the error to report if the write is refused."""

    condition: Condition
    attributes: Attributes
    conflict: Conflict


def requested(request: Request, query: Mapping[str, str], condition: Condition) -> int | None:
    """Return the number that a PUT asks for, or None if its query has no `version`.

    Raises:
        InvalidArgument: The value is not a number, the path is in a bucket, or another input contradicts the number.
    """
    if (text := query.get("version")) is None:
        return None
    if not arguments.is_number(text, 1) or text.startswith("0"):
        raise InvalidArgument(f"version is {text[:40]!r}; number the versions of a path 1, 2, 3 and so on")
    if request.bucket is not None:
        raise InvalidArgument(f"the bucket {request.bucket.name} gives its versions their ids; leave out version")
    if condition != NO_CONDITION or "versioned" in query:
        raise InvalidArgument("a write with version cannot also have a condition or versioned; leave one out")
    return int(text)


async def claim(node: ObjectNode, path: str, number: int) -> Claim:
    """Return the terms on which a write may create the version with this number. Errors of reads propagate.

    A number outside its bounds gets a condition that never holds. The write must still be sent, because it may be the
    retry of the write that took the number.
    """
    head = present(await node.head(path))
    generation, highest = (0, 0) if head is None else (head.generation, await _highest(node, path, head))
    attributes = attributes_of_newest(f"{number}{_TOKEN}")
    if highest < number <= max(highest, generation) + 1:
        conflict = Conflict(f"{path!r} was changed while its version {number} was written; read it and try again")
        return Claim(Condition(kind="generation_is", generation=generation), attributes, conflict)
    return Claim(_NEVER, attributes, Conflict(f"the next version of {path!r} is {highest + 1}, not {number}"))


async def find(node: ObjectNode, request: Request, path: str, version_id: str | None) -> Found:
    """Look up a version like `find_version`, but also by the short form of its id."""
    found = await find_version(node, path, version_id)
    if version_id is None or found.version is not None or found.head is None or not _may_be_short(request, version_id):
        return found
    return await find_version(node, path, version_id + _TOKEN)


async def full_id(node: ObjectNode, request: Request, path: str, version_id: str) -> str:
    """Return the id of the version that a request names: that of an ordinary version, or else of a numbered one."""
    if _may_be_short(request, version_id) and (await find_version(node, path, version_id)).version is None:
        return version_id + _TOKEN
    return version_id


def shown_id(request: Request, version: Head) -> str:
    """Return the id by which the sender of a request can name a version."""
    short = id_of(version).removesuffix(_TOKEN)
    return short if _may_be_short(request, short) else id_of(version)


def _may_be_short(request: Request, version_id: str) -> bool:
    """Return whether an id may be a short form. A client to which a bucket's policy applies must use the full id."""
    return version_id.isdigit() and (request.bucket is None or request.identity.root)


async def _highest(node: ObjectNode, path: str, head: Head) -> int:
    """Return the number in the id of a path's newest version other than the null version, or 0 if there is none."""
    async with aclosing(versions_of(node, path, head, wanted=1)) as versions:
        async for version in versions:
            if version.id != NULL_VERSION:
                return number_in(id_of(version))
    return 0
