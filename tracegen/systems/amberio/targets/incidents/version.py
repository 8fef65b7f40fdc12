"""A version of an object as the model has it, and all the ways in which it must read back."""

import asyncio
import base64
import hashlib
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from tracegen.core.cluster import Response
from tracegen.systems.amberio.scripting import expect, texts
from tracegen.systems.amberio.targets.incidents.site import LARGE, IncidentSite
from tracegen.systems.amberio.workload.exchange import header

ENCRYPTION: Final = "x-amz-server-side-encryption"
CHECKSUM: Final = "x-amz-checksum-crc32"
PLAIN: Final = {"content-type": "text/plain"}
HEADERS: Final = (
    PLAIN,
    {"content-type": "text/html", "cache-control": "no-cache", "content-language": "en", "x-amz-meta-colour": "amber"},
    {
        **PLAIN,
        "expires": "0",
        "x-amz-meta-encoded": "=?UTF-8?B?YQ==?=",
        "content-disposition": 'attachment; filename="50%.txt"',
        "x-amz-meta-colour": "ambr\xc3\xa9",
    },
    {**PLAIN, "x-amz-meta-long": "x" * 1000, "x-amz-meta-longer": "y" * 1010},
    {**PLAIN, ENCRYPTION: "AES256"},
)
RETURNED_AS: Final = {"ambr\xc3\xa9": "=?UTF-8?B?YW1icsOp?="}
"""S3 returns metadata beyond ASCII in the encoding of RFC 2047."""
NOT_ARCHIVED: Final = "x-amz-meta-longer"
"""An archive has no space for it."""
NULL: Final = "null"
LONG_AGO: Final = "Thu, 01 Jan 2015 00:00:00 GMT"


@dataclass(frozen=True)
class VersionModel:
    """Without a body, it is a delete marker. `parts` are those of its upload. An empty `etag` is not known."""

    body: bytes | None
    headers: Mapping[str, str] = field(default_factory=dict)
    tag: str = ""
    id: str = NULL
    etag: str = ""
    parts: tuple[bytes, ...] = ()
    has_checksum: bool = False


def checksum_of(body: bytes) -> str:
    """The value of CHECKSUM."""
    return base64.b64encode(zlib.crc32(body).to_bytes(4)).decode()


def etag_of(body: bytes, parts: tuple[bytes, ...] = ()) -> str:
    """As S3 computes it for a body that is not encrypted."""
    if not parts:
        return f'"{hashlib.md5(body).hexdigest()}"'
    return f'"{hashlib.md5(b"".join(hashlib.md5(part).digest() for part in parts)).hexdigest()}-{len(parts)}"'


async def begin_upload(site: IncidentSite, path: str) -> str:
    """The target of a new multipart upload."""
    return f"/{path}?uploadId={texts(await site.must(200, 'POST', f'/{path}?uploads'), 'UploadId')[0]}"


class VersionReader:
    """Reads a version that has a body, at one node. Raises BrokenPromise."""

    def __init__(self, site: IncidentSite, path: str, version: VersionModel) -> None:
        self._site = site
        self._path = path
        self._version = version
        self._body = version.body or b""
        self._node = site.rng.choice(site.ready())

    async def run(self) -> None:
        """Ranges first, side by side, while the node may still have to fetch the body. Then all, and one more way."""
        version, body = self._version, self._body
        await asyncio.gather(*map(self._range, (len(body) // 4, len(body) - 1) if body else ()))
        whole = await self._get(200, body, x_amz_checksum_mode="ENABLED")
        found = {name: value for each in HEADERS for name in each if (value := header(whole, name.encode()))}
        self._expect("headers", found, {name: RETURNED_AS.get(value, value) for name, value in version.headers.items()})
        self._expect("tags", "".join(texts(await self._get(200, None, "&tagging"), "Value")), version.tag)
        self._expect("etag", version.etag and header(whole, b"etag"), version.etag)
        if (checksum := header(whole, CHECKSUM.encode())) or version.has_checksum:
            self._expect("checksum", checksum, checksum_of(body))
        await self._site.rng.choice((self._conditionally, self._natively, self._by_parts))(whole)

    async def _range(self, first: int) -> None:
        last = first + self._site.rng.randrange(LARGE)
        await self._get(206, self._body[first : last + 1], range=f"bytes={first}-{last}")

    async def _conditionally(self, whole: Response) -> None:
        """RFC 9110, section 13.2.2: an entity tag takes precedence over a date."""
        etag, modified = header(whole, b"etag"), header(whole, b"last-modified")
        await self._get(304, b"", if_modified_since=modified)
        await self._get(304, b"", if_none_match=f'"other", {etag}', if_modified_since=LONG_AGO)
        await self._get(412, None, if_unmodified_since=LONG_AGO)
        await self._get(200, self._body, if_match=etag, if_unmodified_since=LONG_AGO)
        if self._body:
            await self._get(206, self._body[-3:], range="bytes=-3", if_range=etag)
            await self._get(200, self._body, range="bytes=-3", if_range='"other"')

    async def _natively(self, whole: Response) -> None:
        target, first = f"{self._path}?version={self._version.id}", len(self._body) // 2
        response = await self._site.must(200, "GET", target)
        self._expect(
            "native etag and body", (response.headers[b"etag"], response.body), (whole.headers[b"etag"], self._body)
        )
        if self._body:
            response = await self._site.must(206, "GET", target, range=f"bytes={first}-")
            self._expect("second half", response.body, self._body[first:])

    async def _by_parts(self, whole: Response) -> None:
        response = await self._get(200, None, "&attributes", x_amz_object_attributes="ObjectSize,ETag")
        found = texts(response, "ObjectSize") + texts(response, "ETag")
        self._expect("attributes", found, [str(len(self._body)), header(whole, b"etag").strip('"')])
        for number, part in enumerate(self._version.parts, start=1):
            await self._get(206, part, f"&partNumber={number}")

    async def _get(self, status: int, body: bytes | None, query: str = "", **headers: str) -> Response:
        target = f"/{self._path}?versionId={self._version.id}{query}"
        response = await self._site.must(status, "GET", target, at=self._node, **headers)
        if body is not None:
            self._expect(f"bytes with {query or headers}", response.body, body)
        return response

    def _expect(self, what: str, found: object, promised: object) -> None:
        expect(f"the {what} of version {self._version.id} of {self._path}", found, promised)
