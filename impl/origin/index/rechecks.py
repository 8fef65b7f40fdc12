"""Finds the names of a continued page that the cluster has seen change since the page's listing began.

An origin may serve all pages of a listing from one snapshot (client/cursors.py). Suppose that a client writes `z` while
another is on the first page. The last page then lacks `z`, and publishing it would make `z` a 404. But `Ask` in
Cache.tla needs a state from after the exchange's note. So the origin is asked again about each such name, within the
same exchange.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from impl.origin.index.table import IndexTable
from impl.protocol.cache import Page, PageQuery, Suspicion, cut
from impl.protocol.key_ranges import KeyRange, below, first_overlap, is_within, union

RECHECKS_MAX: Final = 32
"""The number of names that are asked for again for one page. If that many are in doubt, the page ends at the last."""


def doubtful_names(table: IndexTable, query: PageQuery, page: Page, changed: Sequence[KeyRange]) -> list[str]:
    """Return the first RECHECKS_MAX names whose keys have changed, and on which a replica does not confirm the page.

    Args:
        changed: The ranges about which the replica has been told anything since the listing began.
    """
    names = {query.folder_of(key) or key for key in _doubtful_keys(table, query, page, changed)}
    return sorted(names)[:RECHECKS_MAX]


def _doubtful_keys(table: IndexTable, query: PageQuery, page: Page, changed: Sequence[KeyRange]) -> Iterator[str]:
    facts, folders = page.observation(query).facts, [below(folder) for folder in page.folders]
    for fact in (piece for piece, is_unchanged in cut(facts, changed) if not is_unchanged):
        for entry in table.overlapping(fact):
            listed = fact.at(entry.start)
            if not listed or listed.identity != entry.description.identity or entry.suspicion is Suspicion.OBJECT:
                yield entry.start
        if query.is_grouped:  # Another list may have found a folder that the page lacks.
            yield from (each.start for each in table.folders_in(fact) if query.folder_of(each.start))
    covered = union((*facts, *folders))
    for keys in changed:
        if keys.is_one_key and is_within(keys.start, covered) and not table.get(keys.start):
            yield keys.start
    joined = union(changed)
    yield from (keys.start for keys in folders if first_overlap(keys, joined) and table.has_only_absences(keys))
