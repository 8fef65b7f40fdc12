"""Finds the names of a continued page that the cluster has seen change since the page's listing began.

An origin may serve all pages of a listing from one snapshot (client/cursors.py). Suppose that a client writes `z` while
another is on the first page. The last page then lacks `z`, and publishing it would make `z` a 404. But `Ask` in
Cache.tla needs a state from after the exchange's note. So the origin is asked again about each such name, within the
same exchange.

The replica may also know that a response has covered a range, but not what it showed, because its entries were evicted
or contradicted each other. That response may have had any key of the range, so the page needs a new listing.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from impl.origin.index.table import IndexTable
from impl.origin.pages.calls import Doubts
from impl.protocol.cache import Change, Fact, Page, PageQuery, Suspicion, cut
from impl.protocol.key_ranges import KeyRange, below, first_overlap, is_covered, is_within, union

RECHECKS_MAX: Final = 32
"""The number of names that are asked for again for one page. If that many are in doubt, the page ends at the last."""


def doubts_about(
    table: IndexTable, query: PageQuery, page: Page, changes: Sequence[tuple[Change, KeyRange]], *, is_complete: bool
) -> Doubts:
    """Return the parts of a page whose keys have changed, and on which a replica does not confirm the page.

    Args:
        changes: What the replica has been told about the origin since the listing began.
        is_complete: False if the replica has forgotten some of those changes. All its entries are compared then.
    """
    facts, folders = page.observation(query).facts, [below(folder) for folder in page.folders]
    changes = [(kind, keys) for kind, keys in changes if query.keys.overlaps(keys)]
    changed = [keys for _, keys in changes] + ([] if is_complete else [query.keys])
    names = {query.folder_of(key) or key for key in _doubtful_keys(table, query, facts, folders, changed)}
    has_unnamed = not all(_is_known(table, keys) for keys in _ranges_at_odds(facts, folders, changes))
    return Doubts(sorted(names)[:RECHECKS_MAX], has_unnamed)


def _ranges_at_odds(
    facts: Sequence[Fact], folders: Sequence[KeyRange], changes: Sequence[tuple[Change, KeyRange]]
) -> Iterator[KeyRange]:
    """Yield the ranges of several keys in which a response since the listing began may have contradicted the page.

    There are three kinds: keys that both the page and such a response have listed, a folder of the page that a response
    has listed completely, and a folder of a response in which the page has no keys.
    """
    listed = union(keys for kind, keys in changes if kind == "fact" and not keys.is_one_key)
    yield from union(piece for piece, is_unchanged in cut(facts, listed) if not is_unchanged)
    yield from (folder for folder in folders if is_covered(folder, listed))
    yield from (keys for kind, keys in changes if kind == "folder" and is_covered(keys, facts))


def _is_known(table: IndexTable, keys: KeyRange) -> bool:
    return is_covered(keys, union(table.overlapping(keys)))


def _doubtful_keys(
    table: IndexTable, query: PageQuery, facts: Sequence[Fact], folders: Sequence[KeyRange], changed: Sequence[KeyRange]
) -> Iterator[str]:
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
