"""Random requests about the versions of a few keys, each compared with a model of what S3 promises.

For a time when all faults are healed and nobody else uses the bucket: then each request has one right response. The
load hardly ever empties a key or tags an old version before a read, and lists only from the start.
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlencode
from xml.etree import ElementTree

from tracegen.systems.amberio.workload.bucket_settings import DOCUMENTS
from tracegen.systems.amberio.workload.exchange import header
from tracegen.systems.amberio.workload.uploads_model import Ask

CHANGES: Final = 6
KEYS: Final = ("a", "b", "b/c", "d")
PREFIXES: Final = ("b", "b/", "d")
STARTS: Final = ("0", "a", "b/")
"""Where lists begin: at, between, and below keys and prefixes."""

Entry = tuple[str, str, str]
"""An element of a list: its name, key and version id."""


@dataclass(frozen=True)
class _Listing:
    """A kind of list: its query, its parameter for the start, and those for the next page with their elements."""

    query: str
    start: str
    following: Mapping[str, str]
    delimiter: str = ""


_OBJECTS_V1: Final = _Listing("", "marker", {"marker": "NextMarker"}, "!")  # no NextMarker without a delimiter
_OBJECTS_V2: Final = _Listing("list-type=2", "start-after", {"continuation-token": "NextContinuationToken"})
_VERSIONS: Final = _Listing(
    "versions", "key-marker", {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"}
)


@dataclass(frozen=True)
class _Version:
    """`body` is None for a delete marker."""

    key: str
    id: str
    body: bytes | None


class VersionsModel:
    """The bucket at the target `bucket`, which is empty and has versioning enabled."""

    def __init__(self, ask: Ask, bucket: str, rng: random.Random) -> None:
        self._ask = ask
        self._bucket = bucket
        self._rng = rng
        self._versions: list[_Version] = []  # the newest first

    async def first_difference(self) -> str:
        """Send random requests, and return what was wrong first, or ""."""
        rng = self._rng
        busy = rng.choice(KEYS)
        steps = [(rng.choices((self._put, self._label), (3, 1))[0], key) for key in (*KEYS, busy)]
        steps += [(rng.choice((self._put, self._label, self._tag, self._delete)), busy) for _ in range(CHANGES)]
        for step, key in (*steps, (self._get, busy)):
            if wrong := await step(key):
                return f"{self._bucket}/{key}: {wrong}"
        lists = [(_VERSIONS, "", "", len(steps))]
        for prefix, page_size in (("", 1), (rng.choice(PREFIXES), 2)):
            listing = rng.choice((_OBJECTS_V1, _OBJECTS_V2, _OBJECTS_V2, _VERSIONS))
            lists.append((listing, prefix, rng.choice(STARTS), page_size))
        lists += [(replace(listing, delimiter="/"), "", "", 1) for listing in (_OBJECTS_V1, _OBJECTS_V2, _VERSIONS)]
        for each in lists:
            if wrong := await self._list(*each):
                return wrong
        return await self._list(_VERSIONS, busy, "", 2, is_deleting=True)

    async def _put(self, key: str) -> str:
        return await self._add(key, "PUT", self._rng.randbytes(4).hex().encode())

    async def _label(self, key: str) -> str:
        return await self._add(key, "DELETE", None)

    async def _add(self, key: str, method: str, body: bytes | None) -> str:
        response = await self._ask(method, f"{self._bucket}/{key}", (), body)
        made = header(response, b"x-amz-version-id")
        self._versions.insert(0, _Version(key, made, body))
        return "" if made and response.status < 300 else f"a {method} made no version: {response.status}"

    async def _tag(self, key: str) -> str:
        """Tag any version, which changes nothing that the model has."""
        objects = [version for version in self._of(key) if version.body is not None]
        if not objects:
            return await self._put(key)
        target = f"{self._bucket}/{key}?tagging&versionId={self._rng.choice(objects).id}"
        response = await self._ask("PUT", target, (), DOCUMENTS["tagging"].format(len(objects)).encode())
        return "" if response.status == 200 else f"a version cannot be tagged: {response.status}"

    async def _delete(self, key: str) -> str:
        if not self._of(key):
            return await self._label(key)
        version = self._rng.choice(self._of(key))
        self._versions.remove(version)
        response = await self._ask("DELETE", f"{self._bucket}/{key}?versionId={version.id}", (), None)
        return "" if response.status == 204 else f"version {version.id} cannot be deleted: {response.status}"

    async def _get(self, key: str) -> str:
        response = await self._ask("GET", f"{self._bucket}/{key}", (), None)
        found = None if response.status == 404 else response.body
        return "" if found == self._current(key) else f"the current version is {found!r}, not {self._current(key)!r}"

    async def _list(
        self, listing: _Listing, prefix: str, start: str, page_size: int, *, is_deleting: bool = False
    ) -> str:
        """Go through all pages. Like the paginators of SDKs, each request repeats the parameters of the first.

        A client that `is_deleting` deletes each page before it asks for the next, whose marker is then gone.
        """
        expected = self._entries(listing, [key for key in KEYS if key.startswith(prefix) and key > start])
        first = {"prefix": prefix, "delimiter": listing.delimiter, listing.start: start, "max-keys": str(page_size)}
        following: dict[str, str] = {}
        found: list[Entry] = []
        for _ in range(len(KEYS) + len(self._versions)):
            given = urlencode({name: value for name, value in (first | following).items() if value})
            query = f"{listing.query}&{given}".removeprefix("&")
            response = await self._ask("GET", f"{self._bucket}?{query}", (), None)
            if response.status != 200:
                return f"the list with {query} is answered with {response.status}"
            page = ElementTree.fromstring(response.body)
            found += _entries_in(page)
            for _, key, version in _entries_in(page) if is_deleting else ():
                await self._ask("DELETE", f"{self._bucket}/{key}?versionId={version}", (), None)
            if page.findtext("{*}IsTruncated") != "true":
                break
            following = {name: page.findtext("{*}" + element, "") for name, element in listing.following.items()}
        return "" if found == expected else f"the list with {listing.query} and {first} has {found}, not {expected}"

    def _entries(self, listing: _Listing, keys: list[str]) -> list[Entry]:
        """What a list of these keys has. One with the delimiter "/" has no prefix."""
        entries = [("Contents", key, "") for key in keys if self._current(key)]
        if listing.query == _VERSIONS.query:
            versions = (each for key in keys for each in self._of(key))
            entries = [("Version" if each.body else "DeleteMarker", each.key, each.id) for each in versions]
        if listing.delimiter != "/":
            return entries
        grouped = (
            ("CommonPrefixes", f"{key.split('/')[0]}/", "") if "/" in key else (name, key, version)
            for name, key, version in entries
        )
        return list(dict.fromkeys(grouped))

    def _of(self, key: str) -> list[_Version]:
        return [version for version in self._versions if version.key == key]

    def _current(self, key: str) -> bytes | None:
        return next((version.body for version in self._of(key)), None)


def _entries_in(page: ElementTree.Element) -> list[Entry]:
    return [
        (element.tag.rpartition("}")[2], key, element.findtext("{*}VersionId", ""))
        for element in page
        if (key := element.findtext("{*}Key") or element.findtext("{*}Prefix"))
    ]
