"""Checks ListObjects and ListObjectsV2. Spec: FreshLists, OrderedPages.

A listing is not a snapshot, and a page may be short. So each key is checked alone, and is missing only if the pages
were followed to their end. Python orders strings by code point, which is the order of their UTF-8 bytes.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from checker.systems.s3.calls import DELETES, LISTS, Request, S3Exchange
from checker.systems.s3.contents import check_etag
from checker.systems.s3.keys import NOTHING, SOMETHING, KeyHistory
from checker.systems.s3.promises import Findings

Names = Mapping[str, Sequence[KeyHistory]]
"""Each key or common prefix that a listing may have, with the keys that it stands for."""


def listings(pages: Iterable[S3Exchange]) -> list[list[S3Exchange]]:
    """Group the successful pages of list requests into listings, each a first page and its continuations.

    A page with a token continues its client's last listing. An unsuccessful page ends that listing.
    """
    every: list[list[S3Exchange]] = []
    last: dict[str, list[S3Exchange]] = {}
    for page in pages:
        if not page.is_ok:
            last.pop(page.client, None)
        elif not page.request.token:
            last[page.client] = [page]
            every.append(last[page.client])
        elif page.client in last:
            last[page.client].append(page)
    return every


def check_listings(calls: Sequence[S3Exchange], keys: Mapping[str, KeyHistory], findings: Findings) -> None:
    """Record in `findings` whether one folder's lists of objects are current, complete, sorted and well paged."""
    for pages in listings(call for call in calls if call.request.action in LISTS):
        request = pages[0].request
        names: dict[str, list[KeyHistory]] = defaultdict(list)
        for name, key in keys.items():
            if name.startswith(request.key):
                names[_listed_as(name, request)].append(key)
        if _check_pages(pages, names, findings):
            _check_sorted(pages, findings)
            for page in pages:
                _check_present(page, names, findings)
            if not pages[-1].reply.is_truncated:
                _check_absent(pages, names, findings)


def _listed_as(key: str, request: Request) -> str:
    at = key.find(request.delimiter, len(request.key)) if request.delimiter else -1
    return key if at < 0 else key[: at + len(request.delimiter)]


def _names(page: S3Exchange) -> list[str]:
    return [*(entry.key for entry in page.reply.entries), *page.reply.prefixes]


def _paging_promise(request: Request) -> str:
    """Return the name of the promise that wrong paging of this list request would break.

    A list that begins after a given key relies on the order of keys, so its promise is "sorted-lists".
    """
    if request.after:
        return "sorted-lists"
    return "paged-lists" if request.action == "ListObjectsV2" else "paged-lists-v1"


def _freshness_promise(last: S3Exchange | None) -> str:
    if last is None or last.request.action not in DELETES:
        return "list-after-write"
    return "bulk-deletes" if last.request.keys else "list-after-delete"


def _check_pages(pages: Sequence[S3Exchange], names: Names, findings: Findings) -> bool:
    """Return whether a listing's pages are well formed and free of duplicates, and record that in `findings`."""
    promise, seen = _paging_promise(pages[0].request), dict[str, S3Exchange]()
    for page in pages:
        if flaw := _flaw(page, names):
            findings.violate(promise, flaw, page)
            return False
        for name in _names(page):
            if name in seen:
                findings.violate(promise, f"{name!r} is listed twice", seen[name], page)
                return False
            seen[name] = page
    findings.held[promise] += len(pages) > 1 and not pages[-1].reply.is_truncated
    return True


def _flaw(page: S3Exchange, names: Names) -> str:
    request, reply = page.request, page.reply
    if request.limit and len(_names(page)) > request.limit:
        return f"the page has more entries than max-keys={request.limit} allows"
    if foreign := [name for name in _names(page) if name not in names]:
        return f"the page has {foreign[0]!r}, which is not a key or common prefix of this list"
    if reply.is_truncated and request.action == "ListObjectsV2" and not reply.next_token:
        return "the page is truncated, but has no continuation token"
    return ""


def _check_sorted(pages: Sequence[S3Exchange], findings: Findings) -> None:
    start = [(pages[0].request.after, pages[0])] if pages[0].request.after else []
    keys = [(entry.key, page) for page in pages for entry in page.reply.entries]
    prefixes = [(prefix, page) for page in pages for prefix in page.reply.prefixes]
    for (before, first), (name, second) in (*pairwise(start + keys), *pairwise(prefixes)):
        findings.check("sorted-lists", before < name, f"{name!r} is listed after {before!r}", first, second)


def _check_present(page: S3Exchange, names: Names, findings: Findings) -> None:
    etags = {entry.key: entry.etag for entry in page.reply.entries}
    for name in _names(page):
        key = names[name][0]
        found = key.with_etag(etags[name]) if name in etags else SOMETHING
        if name in etags:
            check_etag(key, page, etags[name], findings)
        is_fresh = any(each.may_find(page, found) for each in names[name])
        reason = f"the list shows an object at {name!r} that is not current"
        findings.check(_freshness_promise(key.last_write(page)), is_fresh, reason, *key.witness(page, found))


def _check_absent(pages: Sequence[S3Exchange], names: Names, findings: Findings) -> None:
    request, whole = pages[0].request, replace(pages[0], return_us=pages[-1].return_us)
    listed = {name for page in pages for name in _names(page)}
    is_plain = len(pages) == 1 and not (request.after or request.limit or request.delimiter)
    for name in sorted(name for name in names.keys() - listed if name > request.after):
        for key in names[name]:
            if (last := key.last_write(whole)) is None:
                continue
            if key.may_find(whole, NOTHING):
                findings.held[_freshness_promise(last)] += 1
            else:
                promise = "list-after-write" if is_plain else _paging_promise(request)
                findings.violate(promise, f"the list lacks {name!r}", last, *pages)
