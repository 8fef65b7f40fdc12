"""Checks lists against the pages in the nodes' traces, and those pages against the heads that were proposed.

A node merges a page from the responses of the replicas, and records it in its trace: each path with its generation,
etag and versions. So every entry of a page must be a head that some proposal for the path made, and a client's list
must consist of pages that the answering node recorded while the client waited.

A list with generations consists of consecutive pages and nothing else: each begins where the one before it ended. A
list by S3 is assembled from pages: everything that it shows must be on them, and it must show what they all agree on.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby, pairwise
from operator import attrgetter

from checker.systems.amberio import index
from checker.systems.amberio.forgetting import EVICTION
from checker.systems.amberio.generations import NULL_VERSION
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import Item, Page, TracedResponses
from checker.verdict import Anomaly

Span = tuple[int, int]
Spans = Callable[[ObjectOperation], Span]
"""A function that returns the positions in a node's trace between which an operation was served."""
Objects = set[tuple[str, str | None]]
"""A set of objects, each as (path, ETag)."""
Contents = set[tuple[str, int, bool, str | None]]
"""A set of proposed versions, each as (path, version id, whether it is a delete marker, ETag)."""


def check(
    served: TracedResponses, lists: Sequence[ObjectOperation], spans: Spans, existing: Objects
) -> Iterator[Anomaly]:
    """Yield anomalies for traced pages that no proposal explains, and for lists that no traced pages explain.

    `lists` are the clients' successful lists. No two of them may end with the same page. `existing` has the
    objects that the origin had before the run.
    """
    yield from _check_pages(served, existing)
    contents = _contents(served) if any(each.versions for each in lists) else set()
    last_pages: defaultdict[str, list[tuple[ObjectOperation, Sequence[int]]]] = defaultdict(list)
    for (after, before), operation in sorted(((spans(each), each) for each in lists), key=lambda each: each[0][::-1]):
        pages = {
            place: page
            for place, page in served.pages.get((operation.node, operation.request), ())
            if after < place < before and page.prefix.startswith(operation.path)
        }
        indexed = index.found_by(served, operation) if operation.versions else set()
        wrong = _out_of_order(operation) or _unexplained(operation, pages, contents, indexed)
        wrong = wrong or _left_out(operation, pages) or _reordered(operation, pages)
        if wrong:
            yield operation.anomaly("listed", wrong)
        elif operation.paths is not None:
            own = [(place, page) for place, page in pages.items() if page.prefix == operation.path]
            last_pages[operation.node].append((operation, _last_pages(operation.paths, own)))
        else:
            last_pages[operation.node].append((operation, list(pages)))
    for node, own_pages in last_pages.items():
        for operation in _without_a_last_page(own_pages):
            yield operation.anomaly("listed", f"there are no such pages in the trace of {node} at that time")


def check_sources(served: TracedResponses) -> Iterator[Anomaly]:
    """Yield an anomaly for each page of a list that was merged from the responses of too few replicas.

    A page needs as many responses as a write does, and enough to intersect those of any write. Nothing is checked if
    one response is enough, because an only copy may skip corrupt rows and traces no response.
    """
    needed = min((max(writing, replicas - writing + 1) for replicas, writing in served.replication), default=1)
    for (node, _), own in served.pages.items() if needed > 1 else ():
        for page in (page for _, page in own if len(page.merged_from) < needed):
            text = f"{node} has merged a page from {len(page.merged_from)} nodes, and needed {needed}"
            yield Anomaly("merged", text, key=page.prefix)


def _check_pages(served: TracedResponses, existing: Objects) -> Iterator[Anomaly]:
    """Check the entries of all pages. One of generation 0 must be an object that the origin may have."""
    pages = [(node, item) for (node, _), own in served.pages.items() for _, page in own for item in page.items]
    if not pages:
        return
    listed = {item[0] for _, item in pages}
    proposed: defaultdict[str, set[tuple[object, ...]]] = defaultdict(set)
    for (path, _), proposal in served.proposals.items():
        if path in listed:
            versions = proposal.versions
            for shown in (versions, versions[-1:]):  # a list may omit older versions
                proposed[path].add((proposal.generation, proposal.etag, proposal.deleted, shown))
    evicted = {each.path for each in served.proposals.values() if (each.write_id or "").startswith(EVICTION)}
    for path, etag in existing | {(each.path, each.etag) for each in served.proposals.values() if each.path in evicted}:
        proposed[path].add((0, etag, False, (NULL_VERSION,)))
    for node, (path, *head) in pages:
        if tuple(head) not in proposed[path]:
            entry = f"generation {head[0]}, etag {head[1]} and the versions {head[3]}"
            yield Anomaly("listed", f"{node} lists it with {entry}, which nobody proposed", key=path)


def _out_of_order(operation: ObjectOperation) -> str:
    """Return a message if a list's entries are out of order, and otherwise "".

    Keys must be in byte order, also across pages. Each key occurs once, or once for each version with the newest first.
    """
    keys = [path.encode() for path, _ in operation.paths or operation.listed or ()]
    for earlier, later in pairwise(keys):
        if later <= earlier:
            return f"{later.decode()} is listed after {earlier.decode()}"
    # a page that continues after the null version may find it in another place
    with_null = {each.path for each in operation.versions or () if each.version == NULL_VERSION}
    for one, other in pairwise(operation.versions or ()):
        if one.path == other.path and one.path not in with_null and other.version >= one.version:
            return f"version {other.version} of {one.path} is listed after version {one.version}"
        if other.path.encode() < one.path.encode():
            return f"{other.path} is listed after {one.path}"
    return ""


def _contents(served: TracedResponses) -> Contents:
    """Return the content of every version that the traces propose.

    A proposal has the content of its latest version only, but each version was the latest when it was made.
    """
    return {
        (each.path, each.versions[-1], each.deleted, each.etag) for each in served.proposals.values() if each.versions
    }


def _unexplained(
    operation: ObjectOperation, pages: Mapping[int, Page], contents: Contents, indexed: set[tuple[str, int]]
) -> str:
    """Describe the first entry of an S3 list that the traces do not explain, or return "" if there is none.

    An entry must be on one of the pages, or be an older version that was read from its own register (`indexed`).
    """
    where = f"in the trace of {operation.node} at that time"
    if operation.paths is not None:
        return ""
    items = [item for page in pages.values() for item in page.items]
    current = {(item.path, item.etag) for item in items if not item.deleted}
    for path, etag in operation.listed or ():
        if (path, etag) not in current:
            return f"{path} with etag {etag} is on no page {where}"
    versions = {(item.path, id, id == item.versions[-1]) for item in items for id in item.versions}
    versions |= {(path, id, False) for path, id in indexed}
    heads = {(item.path, item.versions[-1], item.deleted, item.etag) for item in items if item.versions}
    for version in operation.versions or ():
        if (version.path, version.version, version.is_latest) not in versions:
            latest = "the latest" if version.is_latest else "an older one"
            return f"{version.path} with version {version.version} as {latest} is on no page {where}"
        shown = version.path, version.version, version.deleted, version.etag
        content = "a delete marker" if version.deleted else f"etag {version.etag}"
        if version.is_latest and shown not in heads:
            return f"{version.path} with {content} as its latest version is on no page {where}"
        if shown not in contents:
            return f"{version.path} is listed with {content} as version {version.version}, which nobody proposed"
    return ""


def _left_out(operation: ObjectOperation, pages: Mapping[int, Page]) -> str:
    """Describe the first entry that an S3 list omits although all pages that cover it have it, or return ""."""
    paths = {path for path, _ in operation.listed or ()}
    versions = {(each.path, each.version) for each in operation.versions or ()}
    for item in dict.fromkeys(item for page in pages.values() for item in page.items):
        lacks_object = operation.listed is not None and not item.deleted and item.path not in paths
        lacks_version = operation.versions is not None and any((item.path, id) not in versions for id in item.versions)
        if (lacks_object or lacks_version) and all(
            item in page.items for page in pages.values() if _covers(page, item)
        ):
            what = item.path if lacks_object else f"a version of {item.path}"
            return f"{what} is left out, though all pages in the trace of {operation.node} at that time have it"
    return ""


def _reordered(operation: ObjectOperation, pages: Mapping[int, Page]) -> str:
    """Return a message if a list puts the null version in another position than the pages do, or else "".

    The null version has no number to be sorted by, so its position is known only if the path did not change between
    pages.
    """
    for path, own in groupby(operation.versions or (), attrgetter("path")):
        listed = [each.version for each in own]
        traced = {item.versions for page in pages.values() for item in page.items if item.path == path}
        is_whole = len(traced) == 1 and set(listed) == set(*traced)
        if NULL_VERSION in listed and is_whole and tuple(reversed(listed)) not in traced:
            return f"{path} is listed with the versions {listed}, which matches no page"
    return ""


def _covers(page: Page, item: Item) -> bool:
    is_after = page.after is None or item.path > page.after
    return item.path.startswith(page.prefix) and is_after and (page.next_after is None or item.path <= page.next_after)


def _last_pages(entries: Sequence[tuple[str, int]], pages: Sequence[tuple[int, Page]]) -> list[int]:
    """Return the trace position of each page that ends a chain of consecutive pages with exactly these entries."""
    last = []
    follows: set[tuple[str | None, int]] = {(None, 0)}
    """The points at which a chain may continue, each as (last path, number of entries covered so far)."""
    for place, page in pages:
        own = [(item.path, item.generation) for item in page.items]
        for count in [count for after, count in follows if after == page.after]:
            if list(entries[count : count + len(own)]) != own:
                continue
            if page.next_after is not None:
                follows.add((page.next_after, count + len(own)))
            elif count + len(own) == len(entries):
                last.append(place)
    return last


def _without_a_last_page(lists: Sequence[tuple[ObjectOperation, Sequence[int]]]) -> list[ObjectOperation]:
    """Match lists one to one with traced last pages, and return the lists that are left without one.

    Each list comes with the trace positions of its candidates. If the lists are sorted by their ends, most find a free
    page at once.
    """
    owners: dict[int, int] = {}

    def finds(number: int, tried: set[int]) -> bool:
        for place in sorted(lists[number][1], key=owners.__contains__):  # free ones first
            if place not in tried:
                tried.add(place)
                if place not in owners or finds(owners[place], tried):
                    owners[place] = number
                    return True
        return False

    return [operation for number, (operation, _) in enumerate(lists) if not finds(number, set())]
