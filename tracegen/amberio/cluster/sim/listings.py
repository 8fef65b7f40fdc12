"""The lists of the simulated origin: those of S3, and the deviations that real stores have shown.

integration/origin/lists/test_real_lists.py runs against the real stores. Add each deviation that it finds here.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final
from urllib.parse import quote, unquote

from impl.origin.remote.bucket.interface import OriginObject
from tracegen.amberio.model.steps import common_prefix
from tracegen.backends.origin_flaws import Flaw, Hiding

SHORT_PAGE: Final = 3
"""The number of names in a response of a deviating store. It is small, so that a few keys need several tokens."""

Names = dict[str, OriginObject | None]
"""The objects of a page by their keys, and None for each common prefix, in the store's order."""


class Listings:
    """The lists of one bucket. `below(prefix, after)` yields its objects with a prefix after a key, in byte order."""

    def __init__(self, below: Callable[[str, str], Iterator[OriginObject]]) -> None:
        self._below = below
        self._snapshots: list[Names] = []

    def page(self, flaw: Flaw, prefix: str, delimiter: str, limit: int, token: str, start: str) -> tuple[Names, str]:
        """Return the names after a token or else after the key `start`, and the next token, which is "" at the end."""
        position, _, snapshot = token.partition(":")
        after, style, hides = unquote(position) or start, flaw.lists, flaw.hides
        if style == "s3":
            names = self._names(hides, prefix, delimiter, after, None if delimiter else limit + 1)
        elif style == "tree":
            names = self._tree(hides, prefix, delimiter, after)
        elif snapshot:
            names = {name: each for name, each in self._snapshots[int(snapshot)].items() if name > after}
        else:  # MinIO does this if a folder such as `a-b/` fills its page before it gets to the position in `a/`.
            names = {} if "/" in start.removeprefix(prefix) else self._names(hides, prefix, delimiter, after)
            snapshot = str(len(self._snapshots))
            self._snapshots.append(names)
        page = dict(islice(names.items(), limit if style == "s3" else min(limit, SHORT_PAGE)))
        ends_early = style != "s3" and limit == 1 and prefix in page
        return page, f"{quote([*page][-1])}:{snapshot}" if 0 < len(page) < len(names) and not ends_early else ""

    def _names(self, hides: Hiding, prefix: str, delimiter: str, after: str, objects_max: int | None = None) -> Names:
        names: Names = {}
        shown = (each for each in self._below(prefix, after) if not self._is_hidden(hides, each.key))
        for each in islice(shown, objects_max):
            folder = common_prefix(each.key, prefix, delimiter)
            names[folder or each.key] = None if folder else each
        names.pop(after, None)
        return names

    def _is_hidden(self, hides: Hiding, key: str) -> bool:
        if hides == "nothing":
            return False
        *folders, _ = key.split("/")
        if hides == "parents":
            is_internal = any(folder == ".uploads" or folder.endswith(".versions") for folder in folders)
            return is_internal or next(self._below(f"{key}/", ""), None) is not None
        parents = ("/".join(folders[: depth + 1]) for depth in range(len(folders)))
        return any(first.key == parent for parent in parents for first in islice(self._below(parent, ""), 1))

    def _tree(self, hides: Hiding, prefix: str, delimiter: str, after: str) -> Names:
        names = self._names(hides, prefix, delimiter, "")
        within = f"{prefix}/" if prefix[-1:] not in ("", "/") and after.startswith(f"{prefix}/") else ""
        later = (name for name in names if name.split("/") > after.split("/") and name.startswith(within))
        return {name: names[name] for name in sorted(later, key=lambda name: name.split("/"))}
