"""One bucket and its exact model, used by one request at a time through S3 and the native API.

Each public coroutine draws its own arguments, and raises BrokenPromise if a response differs from the model.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final

from tracegen.core.cluster import Response
from tracegen.systems.amberio.scripting import expect, tagging, texts, versioning, xml
from tracegen.systems.amberio.targets.incidents.site import LARGE, IncidentSite
from tracegen.systems.amberio.targets.incidents.version import (
    CHECKSUM,
    ENCRYPTION,
    HEADERS,
    NOT_ARCHIVED,
    NULL,
    PLAIN,
    VersionModel,
    VersionReader,
    checksum_of,
    etag_of,
)
from tracegen.systems.amberio.workload.exchange import header
from tracegen.systems.amberio.workload.native import WRITE_ID

NAME: Final = "mixed"
PAGES_MAX: Final = 50
VERSION: Final = b"x-amz-version-id"
RETRIED_SHARE: Final = 0.5
"""Of the writes, which are sent again as if their response had been lost."""
KEYS: Final = ("a", "a/b", "c")
SIZES: Final = (0, 10, LARGE - 1, LARGE, LARGE, 2 * LARGE + 5000, 2 * LARGE + 5000)


@dataclass
class _Upload:
    key: str
    target: str
    headers: Mapping[str, str]
    parts: dict[int, tuple[str, bytes]] = field(default_factory=dict)


class BucketModel:
    """`versions` has those of each key, oldest first."""

    def __init__(self, site: IncidentSite, imported: Mapping[str, bytes]) -> None:
        self.versions = {key: [VersionModel(imported[key], PLAIN)] if key in imported else [] for key in KEYS}
        self._site = site
        self._rng = site.rng
        self._versioning = ""
        self._uploads: list[_Upload] = []
        self._numbers = count()

    def current(self) -> dict[str, VersionModel]:
        """The keys that have an object."""
        return {key: own[-1] for key, own in self.versions.items() if own and own[-1].body is not None}

    async def put(self) -> None:
        """Write new bytes, or some that are there already."""
        key, headers = self._rng.choice(KEYS), self._rng.choice(HEADERS)
        known = [each.body or b"" for each in self.current().values() if ENCRYPTION not in headers]
        body = self._rng.choice([self._body(), *known[:1]])
        await self._write(400, "PUT", key, body, {**headers, CHECKSUM: checksum_of(b"other")})
        tag = self._rng.choice(("", "first"))
        tagging = {"x-amz-tagging": f"tag={tag}"} if tag else {}
        response = await self._write(200, "PUT", key, body, {**headers, **tagging, CHECKSUM: checksum_of(body)})
        self._add(key, VersionModel(body, headers, tag, etag=etag_of(body), has_checksum=True), response)

    async def put_natively(self) -> None:
        """The bucket's versioning holds for the native API, too."""
        key, body = self._rng.choice(KEYS), self._body()
        named = {**PLAIN, WRITE_ID: f"w{next(self._numbers)}"}
        await self._site.must((200, 201), "PUT", f"{NAME}/{key}", body, **named)
        self._add(key, VersionModel(body, PLAIN), await self._site.must(200, "HEAD", f"/{NAME}/{key}"))

    async def copy(self) -> None:
        """Copy any version with its tags: to another key with its metadata, or to its own with new metadata."""
        for source, version in self._some_version():
            key, named = self._rng.choice(KEYS), _copied(source, version)
            headers = {name: value for name, value in version.headers.items() if name != ENCRYPTION}
            if key == source:
                headers = self._rng.choice(HEADERS)
                named |= {**headers, "x-amz-metadata-directive": "REPLACE"}
            await self._write(412, "PUT", key, b"", {**named, "x-amz-copy-source-if-match": '"other"'})
            response = await self._write(200, "PUT", key, b"", named)
            self._add(key, VersionModel(version.body, headers, version.tag, etag=texts(response, "ETag")[0]), response)

    async def tag(self) -> None:
        """Tag any version, or remove its tags."""
        for key, version in self._some_version():
            tagged = replace(version, tag="" if version.tag else str(next(self._numbers)))
            status, method, body = (204, "DELETE", "") if version.tag else (200, "PUT", tagging("tag", tagged.tag))
            await self._write(status, method, f"{key}?tagging&versionId={version.id}", body.encode())
            self.versions[key] = [tagged if each is version else each for each in self.versions[key]]

    async def delete(self) -> None:
        """Delete a key, which leaves a marker once there has been versioning."""
        key = self._rng.choice(KEYS)
        if key in self.current() and self._rng.choice((False, True)):
            await self._site.must(200, "DELETE", f"{NAME}/{key}", **{WRITE_ID: f"w{next(self._numbers)}"})
        elif version := self.current().get(key):
            for status, size_bytes in ((412, 1), (204, len(version.body or b""))):
                await self._write(status, "DELETE", key, b"", {"x-amz-if-match-size": str(size_bytes)})
        else:
            is_marker = header(await self._write(204, "DELETE", key), b"x-amz-delete-marker") == "true"
            expect(f"whether a delete of the missing {key} makes a marker", is_marker, bool(self._versioning))
        await self._deleted(key)

    async def delete_several(self) -> None:
        """Delete a key, and the two oldest versions of another, in one request."""
        key, other = self._rng.sample(KEYS, 2)
        named = [xml(Key=key), *(xml(Key=other, VersionId=each.id) for each in self.versions[other][:2])]
        body = xml(Delete="".join(xml(Object=each) for each in named)).encode()
        response = await self._write(200, "POST", "?delete", body, {CHECKSUM: checksum_of(body)})
        expect(
            "the deleted objects, and the errors",
            (len(texts(response, "Deleted")), texts(response, "Code")),
            (len(named), []),
        )
        del self.versions[other][:2]
        await self._deleted(key)

    async def delete_version(self) -> None:
        """Delete a version or a marker for good."""
        if own := self.versions[key := self._rng.choice(KEYS)]:
            await self._write(204, "DELETE", f"{key}?versionId={own.pop(self._rng.randrange(len(own))).id}")

    async def switch_versioning(self) -> None:
        """Enable or suspend it."""
        self._versioning = "Suspended" if self._versioning == "Enabled" else "Enabled"
        await self._site.must(200, "PUT", f"/{NAME}?versioning", versioning(self._versioning).encode())

    async def begin_upload(self) -> None:
        """Send a part, and perhaps copy one. The upload stays open."""
        key, headers, body = self._rng.choice(KEYS), self._rng.choice(HEADERS), self._rng.randbytes(LARGE)
        (upload_id,) = texts(await self._write(200, "POST", f"{key}?uploads", b"", headers), "UploadId")
        self._uploads.append(upload := _Upload(key, f"{key}?uploadId={upload_id}", headers))
        upload.parts[2000] = (
            header(await self._write(200, "PUT", f"{upload.target}&partNumber=2000", body), b"etag"),
            body,
        )
        for source, version in self._some_version():
            if version.body:
                response = await self._write(200, "PUT", f"{upload.target}&partNumber=2", b"", _copied(source, version))
                upload.parts[2] = texts(response, "ETag")[0], version.body

    async def complete_upload(self) -> None:
        """Complete the oldest one, whatever has happened since it began."""
        if self._uploads:
            upload = self._uploads.pop(0)
            parts = sorted(upload.parts.items())
            bodies = tuple(body for _, (_, body) in parts)
            pages = self._pages(f"/{upload.target}&max-parts=1", part_number_marker="NextPartNumberMarker")
            sizes = [int(size) async for page in pages for size in texts(page, "Size")]
            expect("the sizes of the parts", sizes, [*map(len, bodies)])
            named = "".join(xml(Part=xml(PartNumber=number, ETag=etag)) for number, (etag, _) in parts)
            document = xml(CompleteMultipartUpload=named).encode()
            if upload.key in self.current():
                await self._write(412, "POST", upload.target, document, {"if-none-match": "*"})
            response, again = [await self._write(200, "POST", upload.target, document) for _ in range(2)]
            expect("the answer to a second completion", again.body, response.body)
            version = VersionModel(b"".join(bodies), upload.headers, etag=etag_of(b"", bodies), parts=bodies)
            self._add(upload.key, version, response)

    async def abort_upload(self) -> None:
        """List them one at a time, and abort the first before the second page. It takes no more parts."""
        listed, known = list[str](), sorted(upload.target for upload in self._uploads)
        markers = {"key_marker": "NextKeyMarker", "upload_id_marker": "NextUploadIdMarker"}
        async for page in self._pages("?uploads&max-uploads=1", **markers):
            listed += map("{}?uploadId={}".format, texts(page, "Key"), texts(page, "UploadId"))
            if listed and len(self._uploads) == len(known):
                self._uploads = [upload for upload in self._uploads if upload.target != listed[0]]
                await self._write(204, "DELETE", listed[0])
                await self._write(404, "PUT", f"{listed[0]}&partNumber=1", b"late")
        expect("the uploads", sorted(listed), known)

    def keep_what_is_archived(self) -> None:
        """The cluster was lost, and a new one has imported its archive."""
        self._versioning, current = "", self.current()
        self.versions = {key: [] for key in KEYS}
        for key, version in current.items():
            headers = {name: value for name, value in version.headers.items() if name != NOT_ARCHIVED}
            self.versions[key] = [VersionModel(version.body, headers, version.tag)]

    async def read(self) -> None:
        """Read any version."""
        for key, version in self._some_version():
            await VersionReader(self._site, f"{NAME}/{key}", version).run()

    async def read_all(self) -> None:
        """Read every version, and list them."""
        await self.list_all()
        for key, own in self.versions.items():
            for version in (each for each in own if each.body is not None):
                await VersionReader(self._site, f"{NAME}/{key}", version).run()

    async def list_all(self) -> None:
        """List objects and versions at each node, at once."""
        await asyncio.gather(*map(self._list, self._site.ready()))

    async def complete_all(self) -> None:
        """Complete and read every open upload."""
        while self._uploads:
            key = self._uploads[0].key
            await self.complete_upload()
            await VersionReader(self._site, f"{NAME}/{key}", self.versions[key][-1]).run()

    async def empty(self) -> None:
        """Delete every version. Until then, the bucket cannot be deleted."""
        if any(self.versions.values()):
            await self._site.must(409, "DELETE", f"/{NAME}")
        while any(self.versions.values()):
            await self.delete_version()

    async def _list(self, node: str) -> None:
        objects = [(key, str(len(each.body or b""))) for key, each in self.current().items()]
        versions = [each.id for own in self.versions.values() for each in reversed(own)]
        response = await self._site.must(200, "GET", f"/{NAME}?list-type=2", at=node)
        expect("the objects", list(zip(texts(response, "Key"), texts(response, "Size"), strict=True)), objects)
        markers = {"key_marker": "NextKeyMarker", "version_id_marker": "NextVersionIdMarker"}
        pages = self._pages("?versions&max-keys=3", node, **markers)
        expect("the versions", [each async for page in pages for each in texts(page, "VersionId")], versions)

    async def _pages(self, first: str, at: str = "", **markers: str) -> AsyncIterator[Response]:
        """`markers` are the parameters for the next page, each with the element that has its value."""
        after = ""
        for _ in range(PAGES_MAX):
            yield (page := await self._site.must(200, "GET", f"/{NAME}{first}{after}", at=at))
            if texts(page, "IsTruncated") != ["true"]:
                return
            after = "".join(f"&{name.replace('_', '-')}={texts(page, element)[0]}" for name, element in markers.items())

    async def _write(
        self, status: int, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> Response:
        named = {**(headers or {}), "amz-sdk-invocation-id": f"w{next(self._numbers)}"}
        response = await self._site.must(status, method, f"/{NAME}/{target}", body, **named)
        if "upload" not in target and self._rng.random() < RETRIED_SHARE:
            again = await self._site.must(status, method, f"/{NAME}/{target}", body, **named)
            expect(f"the version after a retry of {method} {target}", header(again, VERSION), header(response, VERSION))
        return response

    async def _deleted(self, key: str) -> None:
        response = await self._site.must(404, "HEAD", f"/{NAME}/{key}")
        if self._versioning:
            self._add(key, VersionModel(None), response)
        else:
            self.versions[key] = []

    def _add(self, key: str, version: VersionModel, response: Response) -> None:
        etag = "" if ENCRYPTION in version.headers else version.etag
        version = replace(version, etag=etag, id=header(response, VERSION) or NULL)
        expect(f"whether the new version of {key} has an id", version.id != NULL, self._versioning == "Enabled")
        self.versions[key] = [*(each for each in self.versions[key] if each.id != NULL or version.id != NULL), version]

    def _some_version(self) -> list[tuple[str, VersionModel]]:
        """One that has a body, or none."""
        there = [(key, each) for key, own in self.versions.items() for each in own if each.body is not None]
        return self._rng.sample(there, min(1, len(there)))

    def _body(self) -> bytes:
        return self._rng.randbytes(self._rng.choice(SIZES))


def _copied(key: str, version: VersionModel) -> dict[str, str]:
    return {"x-amz-copy-source": f"/{NAME}/{key}?versionId={version.id}"}
