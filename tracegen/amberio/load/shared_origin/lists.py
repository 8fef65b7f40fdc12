"""The keys and lists of the shared buckets' clients, and what a page of a list says about each key."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from checker.systems.amberio.shared_cache import FOLDER, SOME_OBJECT
from tracegen.amberio.model.steps import common_prefix

SEGMENTS: Final = ("a", "a0", "b")
"""The names of folders and objects. "a0" is the first key after all those in the folder "a/"."""
GUARDED: Final = "guarded/"
"""The folder of the objects that belong to `misbehaviour.py`, and are not in the history."""

Shown = tuple[str, str, dict[str, object]]
"""The function, the key and the result of one operation in the history."""


def draw_keys(rng: random.Random, count: int) -> list[str]:
    """Draw distinct keys in nested folders. A key may also be the name of a folder."""
    keys: list[str] = []
    while len(keys) < count:
        folder = rng.choice(["", *keys]).split("/")[:-1]
        if (key := "/".join(folder + rng.choices(SEGMENTS, k=rng.randint(1, 2)))) not in keys:
            keys.append(key)
    return keys


def draw_prefix(rng: random.Random, key: str) -> str:
    """Draw a prefix of a key: often the empty one or its folder, and otherwise any."""
    return key[: rng.choice((0, 0, key.rfind("/") + 1, rng.randint(0, len(key))))]


@dataclass(frozen=True)
class Listing:
    """The request for one page of ListObjects or ListObjectsV2. With a `token`, `after` is the last name shown."""

    is_v2: bool = True
    prefix: str = ""
    delimiter: str = ""
    after: str = ""
    limit: int = 1000
    token: str = ""

    @classmethod
    def draw(cls, rng: random.Random, key: str, keys: Sequence[str]) -> "Listing":
        """Draw the first page of a list whose prefix covers `key`."""
        other = rng.choice(keys)
        after = rng.choice(("", "", "", other, draw_prefix(rng, other)))
        delimiter, limit = rng.choice(("", "", "/", "/", "/", "0")), rng.choice((1, 2, 1000, 1000))
        return cls(rng.random() < 0.5, draw_prefix(rng, key), delimiter, after, limit)

    @property
    def query(self) -> str:
        position = "continuation-token" if self.token else "start-after" if self.is_v2 else "marker"
        fields = {"list-type": self.is_v2 and 2, "prefix": self.prefix, "delimiter": self.delimiter}
        fields |= {position: self.token or self.after, "max-keys": self.limit}
        return "?" + urlencode({name: value for name, value in fields.items() if value}, quote_via=quote)


class Page:
    """The response to a `Listing` of a bucket that can hold only `keys`.

    Attributes:
        following: The request for the next page, or None if this page is the last.
    """

    def __init__(self, listing: Listing, document: bytes, keys: Sequence[str]) -> None:
        root = ElementTree.fromstring(document)
        self._listing = listing
        self._folder_of = {
            key: common_prefix(key, listing.prefix, listing.delimiter)
            for key in keys
            if key.startswith(listing.prefix) and key > listing.after
        }
        self._objects = [(each.findtext("{*}Key", ""), each) for each in root.iterfind("{*}Contents")]
        self._folders = [each.text or "" for each in root.iterfind("{*}CommonPrefixes/{*}Prefix")]
        self._names = [key for key, _ in self._objects] + self._folders
        last = root.findtext("{*}NextMarker") or max(self._names, default=listing.after)
        following = replace(listing, after=last, token=root.findtext("{*}NextContinuationToken", ""))
        self.following = following if root.findtext("{*}IsTruncated") == "true" else None

    def is_well_formed(self) -> bool:
        """Return whether the page is sorted, advances, and has no other or more names than were asked for."""
        possible = {folder or key for key, folder in self._folder_of.items()} - {self._listing.after}
        return (
            all(name in possible or name.startswith(GUARDED) for name in self._names)
            and self._names == sorted(dict(self._objects)) + sorted(set(self._folders))
            and len(self._names) <= self._listing.limit
            and self.following != self._listing
        )

    def shown(self) -> Iterator[Shown]:
        """Yield each key and common prefix that the page shows, or omits although it lies within the page.

        Stores disagree on whether a list that starts inside a folder shows that folder, so its omission says nothing.
        """
        for key, entry in self._objects:
            if not key.startswith(GUARDED):
                modified_s = int(datetime.fromisoformat(entry.findtext("{*}LastModified", "")).timestamp())
                etag, size_bytes = entry.findtext("{*}ETag", "").strip('"'), int(entry.findtext("{*}Size", ""))
                yield "list", key, {"etag": etag, "size_bytes": size_bytes, "modified_s": modified_s}
        for folder in (each for each in self._folders if not each.startswith(GUARDED)):
            yield FOLDER, folder, {"etag": SOME_OBJECT}
        omitted = {key: folder for key, folder in self._folder_of.items() if self._omits(folder or key)}
        yield from (("list", key, {}) for key in omitted)
        yield from ((FOLDER, each, {}) for each in dict.fromkeys(omitted.values()) if each)

    def _omits(self, name: str) -> bool:
        is_within = name > self._listing.after and (self.following is None or name <= self.following.after)
        return is_within and name not in self._names
