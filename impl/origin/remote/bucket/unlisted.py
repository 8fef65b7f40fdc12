"""Notes of the keys that an origin may omit from its lists, and the completion of a list with those keys.

A note is an object in `.amberio/unlisted/`. It only says that its key may exist, so it can arrive late or twice, and is
never deleted. exclusive/shipping/stores/nested_keys.py writes it before the request that hides the key. A page of the
origin is therefore complete if the notes are listed after it.

A note's name is its key in hexadecimal, so notes have the order of their keys, and none is the folder of another:

    a/b              612f62-
    a longer key     200 digits/200 digits/the remaining digits-
    too long a key   the digits that fit-DIGEST, with the key as the note's body
"""

import hashlib
import re
from contextlib import suppress
from os.path import commonprefix
from typing import Final

from msgspec.structs import replace

from impl.base.concurrency import CONCURRENCY, each
from impl.base.errors import NotAtOrigin
from impl.config.tiers import KEY_BYTES_MAX
from impl.origin.definition.origin import RESERVED, has_dot_segment
from impl.origin.remote.bucket.interface import PAGE_MAX, ListOptions, OriginBucket, OriginEntry, OriginPage
from impl.protocol.cache import PageQuery
from impl.protocol.key_ranges import END

FOLDER: Final = RESERVED + "unlisted/"
_SEGMENT: Final = re.compile(".{1,200}")
"""A part of a note's name. File systems limit names to 255 bytes."""
_DIGEST_CHARS: Final = 32
_SUFFIX_BYTES_MAX: Final = 40
"""The space in a name for the slashes, the dash and the digest."""


class UnlistedKeys:
    """The notes below an origin's prefix. All keys include that prefix, and all methods may raise OriginError."""

    def __init__(self, origin_bucket: OriginBucket, prefix: str) -> None:
        self._origin_bucket = origin_bucket
        self._prefix = prefix
        self._folder = prefix + FOLDER
        self._named_bytes = (KEY_BYTES_MAX - len(self._folder.encode()) - _SUFFIX_BYTES_MAX) // 2

    async def note(self, key: str) -> None:
        """Make all later lists look for a key."""
        body = key.removeprefix(self._prefix).encode()
        digest = hashlib.sha256(body).hexdigest()[:_DIGEST_CHARS] if len(body) > self._named_bytes else ""
        await self._origin_bucket.put(f"{self._stem(key)}-{digest}", body)

    async def complete(self, page: OriginPage, query: PageQuery, timeout_s: float | None) -> OriginPage:
        """Add the objects that have notes to the origin's response to a query. The result may end earlier."""
        if not query.prefix.startswith(self._prefix) or query.prefix.startswith(self._prefix + RESERVED):
            return page
        anew = ListOptions(lifetime_s=0, timeout_s=timeout_s)  # An earlier listing may lack a note that the page needs.
        keys, end = await self._noted(query, page.next_token, anew)
        names: dict[str, OriginEntry | None] = {entry.key: entry for entry in page.objects}
        names |= dict.fromkeys(page.folders)
        for first in range(0, len(keys), CONCURRENCY):
            if sum(name < keys[first] for name in names) > query.limit:
                break
            missing = [key for key in keys[first : first + CONCURRENCY] if (query.folder_of(key) or key) not in names]
            for entry in filter(None, await each(self._entry, missing)):
                folder = query.folder_of(entry.key)
                names[folder or entry.key] = None if folder else entry
        listed = sorted(name for name in names if end is None or name <= end)
        if len(listed) > query.limit:
            listed, end = listed[: query.limit], listed[query.limit - 1]
        elif end is not None and query.folder_of(end) in names:
            end = query.folder_of(end)
        objects = tuple(filter(None, map(names.get, listed)))
        return replace(page, objects=objects, next_token=end, folders=tuple(name for name in listed if not names[name]))

    async def _noted(self, query: PageQuery, end: str | None, options: ListOptions) -> tuple[list[str], str | None]:
        """Return the first noted keys of a query up to `end`, in order, and the key up to which none is left out."""
        is_after_folder = bool(query.after) and query.folder_of(query.after) == query.after
        after = query.after + END if is_after_folder else query.after
        common = commonprefix([max(query.prefix, after), end or query.prefix])  # noqa: RUF071 - keys are no paths
        token, names = self._stem(after) if after > query.prefix else None, list[str]()
        while True:
            page = await self._origin_bucket.list(self._stem(common), token, PAGE_MAX, options)
            names += (entry.key for entry in page.objects)
            if (token := page.next_token) is None or token.endswith("-"):  # Digests do not have the order of keys.
                break
        if token is not None and (last := await self._key_of(token)):
            end = min(last, end or last)
        names = [name for name in names if end is None or name.rpartition("-")[0] <= self._stem(end)]
        keys = (key for key in await each(self._key_of, names) if key.startswith(query.prefix))
        return sorted(key for key in keys if after < key and (end is None or key <= end)), end

    def _stem(self, key: str) -> str:
        """Return the name of a key's note up to its dash. The stem of a prefix is a prefix of the stems of its keys."""
        digits = key.removeprefix(self._prefix).encode()[: self._named_bytes].hex()
        return self._folder + "/".join(_SEGMENT.findall(digits))

    async def _key_of(self, name: str) -> str:
        """Return the key for which a note stands, or "" if the object is no note."""
        digits, _, digest = name.removeprefix(self._folder).partition("-")
        with suppress(ValueError, NotAtOrigin):
            if digest:
                body = await (await self._origin_bucket.get(name, 0, KEY_BYTES_MAX)).read(KEY_BYTES_MAX)
            else:
                body = bytes.fromhex(digits.replace("/", ""))
            key = self._prefix + body.decode()
            return key if body and len(key.encode()) <= KEY_BYTES_MAX else ""
        return ""

    async def _entry(self, key: str) -> OriginEntry | None:
        if has_dot_segment(key):  # The note is forged, and a store could resolve its key to one outside the prefix.
            return None
        with suppress(NotAtOrigin):
            found = await self._origin_bucket.head(key)
            return OriginEntry(key, found.size_bytes, found.etag, found.modified_at_ms, "", found.storage_class)
        return None
