"""Lists objects in the byte order of their keys, even at a store that lists by walking a directory tree.

Such a store, for example SeaweedFS, lists `a/1` before `a.txt`, because it sorts a slash before all other characters.
Merged lists and transfers continue after a key, and so would skip objects. The two orders differ only around the ends
of a page, where further list requests fill the gaps. At a store that has S3's order, those requests find nothing new.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from impl.base.errors import OriginUnavailable
from impl.origin.bucket.interface import OriginEntry, OriginPage
from impl.origin.definition import has_dot_segment

REQUESTS_PER_PAGE_MAX: Final = 2048
_AFTER_FOLDER: Final = "/\U0010ffff"

ListObjects = Callable[[str, str | None, int], Awaitable[OriginPage]]


def check_advances(after: str, last_key: str) -> None:
    """Raise OriginUnavailable unless a truncated page of a list ends beyond the key after which it began.

    Progress in either byte order or directory order is accepted. The check prevents endless lists.
    """
    if last_key <= after and last_key.split("/") <= after.split("/"):
        raise OriginUnavailable("the origin returns a page that does not advance its list; try again")


async def page_in_byte_order(list_objects: ListObjects, prefix: str, after: str, limit: int) -> OriginPage:
    """Return the next page of objects in the byte order of their keys, even if the store lists in tree order.

    Args:
        list_objects: Sends one list request, like `BucketBackend.list_objects`. Its errors propagate.
        after: The key after which the page begins, or "" for the first page.

    Raises:
        OriginUnavailable: REQUESTS_PER_PAGE_MAX requests have not filled the page.
    """
    found: dict[str, OriginEntry] = {}
    ends: list[str] = []
    scans, requests = [(prefix, after)], 0
    if after.startswith(prefix) and after:  # the walk is past `a/` when it reaches `a.txt`
        passed = (after[:at] for at in range(len(prefix), len(after) + 1) if after[at:] < "/")
        scans += ((f"{name}/", "") for name in passed if not has_dot_segment(name))
    for within, start in scans:  # it grows
        if "//" in f"/{within}" or (ends and within >= min(ends)):
            continue
        while True:
            if (requests := requests + 1) > REQUESTS_PER_PAGE_MAX:
                raise OriginUnavailable(f"{REQUESTS_PER_PAGE_MAX} responses of the origin have not filled one page")
            page = await _page(list_objects, within, start, limit)
            found |= {each.key: each for each in page.objects if each.key > after}
            if page.next_token is None or (start := page.next_token) > after:
                break
        if page.next_token is not None:  # a walk that ends within `a/` has not reached `a.txt`
            ends.append(start)
            folders = (start[:at] for at in range(len(within), len(start)) if start[at] == "/")
            beside = [(name, name + _AFTER_FOLDER) for name in folders if not after.startswith(f"{name}/")]
            scans += [each for each in beside if each not in scans]
    keys = sorted(key for key in found if not ends or key <= min(ends))
    objects = tuple(found[key] for key in keys[:limit])
    return OriginPage(objects, objects[-1].key if ends or len(keys) > limit else None)


async def _page(list_objects: ListObjects, prefix: str, after: str, limit: int) -> OriginPage:
    """Send one list request, and return the objects that have the prefix.

    If SeaweedFS is asked for the prefix `a` after `a/1`, it stops at the end of that folder. Such a request is
    therefore sent with a shorter prefix.
    """
    is_in_folder = after.startswith(f"{prefix}/") and not prefix.endswith("/")
    page = await list_objects(prefix[:-1] if is_in_folder else prefix, after or None, limit)
    objects = tuple(each for each in page.objects if each.key.startswith(prefix))
    return page if objects == page.objects else OriginPage(objects, None)
