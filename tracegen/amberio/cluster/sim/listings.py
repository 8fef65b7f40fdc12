"""The lists of the simulated origin: those of S3, and the deviations that real stores have shown.

integration/origin/test_real_lists.py runs against the real stores. Add each deviation that it finds to this module.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final
from urllib.parse import quote, unquote

from impl.origin.bucket.interface import OriginObject
from tracegen.amberio.model.steps import common_prefix
from tracegen.backends.origin_flaws import ListStyle

SHORT_PAGE: Final = 3
"""The number of names in a response of a deviating store. It is small, so that a few keys need several tokens."""

Names = dict[str, OriginObject | None]
"""The objects of a page by their keys, and None for each common prefix, in the store's order."""


class Listings:
    """The lists of one bucket. `below(prefix, after)` yields its objects with a prefix after a key, in byte order."""

    def __init__(self, below: Callable[[str, str], Iterator[OriginObject]]) -> None:
        self._below = below
        self._snapshots: list[Names] = []

    def page(
        self, style: ListStyle, prefix: str, delimiter: str, limit: int, token: str, start: str
    ) -> tuple[Names, str]:
        """Return the names after a token or else after the key `start`, and the next token, which is "" at the end."""
        position, _, snapshot = token.partition(":")
        after = unquote(position) or start
        if style == "s3":
            names = self._names(prefix, delimiter, after, None if delimiter else limit + 1)
        elif style == "tree":
            names = self._tree(prefix, delimiter, after)
        elif snapshot:
            names = {name: each for name, each in self._snapshots[int(snapshot)].items() if name > after}
        else:  # MinIO does this if a folder such as `a-b/` fills its page before it gets to the position in `a/`.
            names = {} if "/" in start.removeprefix(prefix) else self._names(prefix, delimiter, after)
            snapshot = str(len(self._snapshots))
            self._snapshots.append(names)
        page = dict(islice(names.items(), limit if style == "s3" else min(limit, SHORT_PAGE)))
        ends_early = style != "s3" and limit == 1 and prefix in page
        return page, f"{quote([*page][-1])}:{snapshot}" if 0 < len(page) < len(names) and not ends_early else ""

    def _names(self, prefix: str, delimiter: str, after: str, objects_max: int | None = None) -> Names:
        names: Names = {}
        for each in islice(self._below(prefix, after), objects_max):
            folder = common_prefix(each.key, prefix, delimiter)
            names[folder or each.key] = None if folder else each
        names.pop(after, None)
        return names

    def _tree(self, prefix: str, delimiter: str, after: str) -> Names:
        names = self._names(prefix, delimiter, "")
        within = f"{prefix}/" if prefix[-1:] not in ("", "/") and after.startswith(f"{prefix}/") else ""
        later = (name for name in names if name.split("/") > after.split("/") and name.startswith(within))
        return {name: names[name] for name in sorted(later, key=lambda name: name.split("/"))}
