"""Which answers clients accept for a request, and which they do not."""

import asyncio
from collections.abc import Sequence
from typing import cast

import pytest

from checker.systems.amberio.operations import OperationKind
from tracegen.amberio.load.workload.exchange import UNCONDITIONAL, Read, read_headers, read_result
from tracegen.amberio.load.workload.native import Native
from tracegen.amberio.load.workload.s3 import S3
from tracegen.core.cluster import Connection, Response

BODY = b"0123456789"
PAGE = """<R xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>{more}</IsTruncated>
<NextKeyMarker>k</NextKeyMarker><NextVersionIdMarker>{version}</NextVersionIdMarker>
<Version><Key>k</Key><VersionId>{version}</VersionId><IsLatest>false</IsLatest><ETag>"e"</ETag></Version></R>"""


def piece(first: int, last: int) -> Response:
    """Return a 206 response with the bytes of BODY from `first` to `last` inclusive."""
    headers = {b"content-range": f"bytes {first}-{last}/{len(BODY)}".encode(), b"x-amberio-generation": b"1"}
    return Response(206, headers, BODY[first : last + 1])


@pytest.mark.parametrize(
    ("span", "asked", "right"),
    [((2, 5), "bytes=2-5", (2, 5)), ((7, 20), "bytes=7-20", (7, 9)), ((-3, -1), "bytes=-3", (7, 9))],
)
@pytest.mark.parametrize("off", [-1, 0])
def test_a_range_has_just_the_bytes_that_were_asked_for(
    span: tuple[int, int], asked: str, right: tuple[int, int], off: int
) -> None:
    assert read_headers(UNCONDITIONAL, span) == (("range", asked),)
    result = read_result(piece(right[0] + off, right[1]), UNCONDITIONAL, span)
    assert result is not None
    assert (result.unexpected is None) == (off == 0)


class Pages:
    """A node that answers list requests with these pages."""

    def __init__(self, pages: Sequence[str]) -> None:
        self._pages = iter(pages)

    async def request(self, *asked: object) -> Response:
        return Response(200, {}, next(self._pages).encode())


@pytest.mark.parametrize(("second", "is_right"), [(3, False), (2, True)])
def test_no_version_is_on_two_pages(second: int, is_right: bool) -> None:
    pages = Pages([PAGE.format(more="true", version=3), PAGE.format(more="false", version=second)])
    read = Read("c", 1, "list_versions", "b/", "n1", 1.0, page=1)
    result = asyncio.run(S3("b", "enabled").read(cast(Connection, pages), read))
    assert (result.unexpected is None) == is_right


LISTS = {
    "native": '{{"items":[{{"path":"b/k","generation":1,"etag":"e","size_bytes":{size}}}],"next_cursor":null}}',
    "s3": """<R xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>false</IsTruncated>
<Contents><Key>k</Key><ETag>"e"</ETag><Size>{size}</Size></Contents></R>""",
    "s3 versions": """<R xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>false</IsTruncated>
<DeleteMarker><Key>k</Key><VersionId>2</VersionId><IsLatest>true</IsLatest></DeleteMarker>
<Version><Key>k</Key><VersionId>1</VersionId><ETag>"e"</ETag><Size>{size}</Size></Version></R>""",
}


@pytest.mark.parametrize("api", LISTS)
@pytest.mark.parametrize(("size", "is_right"), [(len(BODY), True), (0, False)])
def test_a_list_has_the_size_of_what_was_written(api: str, size: int, is_right: bool) -> None:
    """An object with the ETag of a write has the bytes of that write."""
    client = Native() if api == "native" else S3("b", "enabled")
    client._sizes.learn("e", len(BODY))
    pages = cast(Connection, Pages([LISTS[api].format(size=size)]))
    kind: OperationKind = "list_versions" if api == "s3 versions" else "list"
    result = asyncio.run(client.read(pages, Read("c", 1, kind, "b/", "n1", 1.0)))
    assert (result.unexpected is None) == is_right
