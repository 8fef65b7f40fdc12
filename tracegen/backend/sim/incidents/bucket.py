"""One bucket and its exact model, used by one request at a time through S3 and the native API.

Each public coroutine draws its own arguments, and raises Broken if an answer differs from the model.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final
from xml.etree import ElementTree

from tracegen.backend.face import Answer
from tracegen.backend.sim.incidents.site import LARGE, Site, expect
from tracegen.systems.amberio.drills.drill import xml
from tracegen.systems.amberio.workload.shapes import header

NAME: Final = "mixed"
KEYS: Final = ("a", "a/b", "c")
SIZES: Final = (0, 10, LARGE - 1, LARGE, LARGE, 2 * LARGE + 5000, 2 * LARGE + 5000)
ENCRYPTION: Final = "x-amz-server-side-encryption"
PLAIN: Final = {"content-type": "text/plain"}
HEADERS: Final = (
    PLAIN,
    {"content-type": "text/html", "cache-control": "no-cache", "x-amz-meta-colour": "amber"},
    {**PLAIN, "x-amz-meta-long": "x" * 1000, "x-amz-meta-longer": "y" * 1010},
    {**PLAIN, ENCRYPTION: "AES256"},
)
NULL: Final = "null"


@dataclass(frozen=True)
class Version:
    """Without a body, it is a delete marker."""

    body: bytes | None
    headers: Mapping[str, str] = field(default_factory=dict)
    tag: str = ""
    id: str = NULL


@dataclass
class _Upload:
    key: str
    target: str
    headers: Mapping[str, str]
    parts: dict[int, tuple[str, bytes]] = field(default_factory=dict)


class Bucket:
    """`versions` has those of each key, oldest first."""

    def __init__(self, site: Site, imported: Mapping[str, bytes]) -> None:
        self.versions = {key: [Version(imported[key], PLAIN)] if key in imported else [] for key in KEYS}
        self._site = site
        self._chance = site.chance
        self._versioning = ""
        self._uploads: list[_Upload] = []
        self._numbers = count()

    def current(self) -> dict[str, Version]:
        """The keys that have an object."""
        return {key: own[-1] for key, own in self.versions.items() if own and own[-1].body is not None}

    async def put(self) -> None:
        """Write new bytes, or some that are there already."""
        key, headers = self._chance.choice(KEYS), self._chance.choice(HEADERS)
        known = [each.body or b"" for each in self.current().values() if ENCRYPTION not in headers]
        body = self._chance.choice([self._body(), *known[:1]])
        self._add(key, Version(body, headers), await self._write(200, "PUT", key, body, headers))

    async def put_natively(self) -> None:
        """The bucket's versioning holds for the native API, too."""
        key, body = self._chance.choice(KEYS), self._body()
        named = {**PLAIN, "x-amberio-write-id": f"w{next(self._numbers)}"}
        await self._site.must((200, 201), "PUT", f"{NAME}/{key}", body, **named)
        self._add(key, Version(body, PLAIN), await self._site.must(200, "HEAD", f"/{NAME}/{key}"))

    async def copy(self) -> None:
        """Copy any version to another key, with its metadata and tags."""
        for source, version in self._some_version():
            key = self._chance.choice([key for key in KEYS if key != source])
            answer = await self._write(200, "PUT", key, b"", _copied(source, version))
            kept = {name: value for name, value in version.headers.items() if name != ENCRYPTION}
            self._add(key, replace(version, headers=kept), answer)

    async def tag(self) -> None:
        """Tag any version."""
        for key, version in self._some_version():
            tagged = replace(version, tag=str(next(self._numbers)))
            tagging = xml(Tagging=xml(TagSet=xml(Tag=xml(Key="tag", Value=tagged.tag))))
            await self._write(200, "PUT", f"{key}?tagging&versionId={version.id}", tagging.encode())
            self.versions[key] = [tagged if each is version else each for each in self.versions[key]]

    async def delete(self) -> None:
        """Delete a key, which leaves a marker once there has been versioning."""
        answer = await self._write(204, "DELETE", key := self._chance.choice(KEYS))
        if self._versioning:
            self._add(key, Version(None), answer)
        else:
            self.versions[key] = []

    async def delete_version(self) -> None:
        """Delete a version or a marker for good."""
        if own := self.versions[key := self._chance.choice(KEYS)]:
            await self._write(204, "DELETE", f"{key}?versionId={own.pop(self._chance.randrange(len(own))).id}")

    async def switch_versioning(self) -> None:
        """Enable or suspend it."""
        self._versioning = "Suspended" if self._versioning == "Enabled" else "Enabled"
        document = xml(VersioningConfiguration=xml(Status=self._versioning))
        await self._site.must(200, "PUT", f"/{NAME}?versioning", document.encode())

    async def begin_upload(self) -> None:
        """Send a part, and perhaps copy one. The upload stays open."""
        key, headers, body = self._chance.choice(KEYS), self._chance.choice(HEADERS), self._chance.randbytes(LARGE)
        (upload_id,) = _texts(await self._write(200, "POST", f"{key}?uploads", b"", headers), "UploadId")
        self._uploads.append(upload := _Upload(key, f"{key}?uploadId={upload_id}", headers))
        upload.parts[7] = header(await self._write(200, "PUT", f"{upload.target}&partNumber=7", body), b"etag"), body
        for source, version in self._some_version():
            if version.body:
                answer = await self._write(200, "PUT", f"{upload.target}&partNumber=2", b"", _copied(source, version))
                upload.parts[2] = _texts(answer, "ETag")[0], version.body

    async def complete_upload(self) -> None:
        """Complete the oldest one, whatever has happened since it began."""
        if self._uploads:
            upload = self._uploads.pop(0)
            parts = sorted(upload.parts.items())
            named = "".join(xml(Part=xml(PartNumber=number, ETag=etag)) for number, (etag, _) in parts)
            answer = await self._write(200, "POST", upload.target, xml(CompleteMultipartUpload=named).encode())
            self._add(upload.key, Version(b"".join(body for _, (_, body) in parts), upload.headers), answer)

    async def read(self) -> None:
        """Read any version."""
        for key, version in self._some_version():
            await self._read(key, version)

    async def read_all(self) -> None:
        """Read every version, and list them."""
        await self.list_all()
        for key, own in self.versions.items():
            for version in (each for each in own if each.body is not None):
                await self._read(key, version)

    async def list_all(self) -> None:
        """List objects and versions at each node."""
        objects = [(key, str(len(each.body or b""))) for key, each in self.current().items()]
        versions = [each.id for own in self.versions.values() for each in reversed(own)]
        for node in self._site.ready():
            answer = await self._site.must(200, "GET", f"/{NAME}?list-type=2", at=node)
            expect("the objects", list(zip(_texts(answer, "Key"), _texts(answer, "Size"), strict=True)), objects)
            answer = await self._site.must(200, "GET", f"/{NAME}?versions", at=node)
            expect("the versions", _texts(answer, "VersionId"), versions)

    async def complete_all(self) -> None:
        """Complete and read every open upload."""
        while self._uploads:
            await self.complete_upload()
            await self.read_all()

    async def empty(self) -> None:
        """Delete every version. Until then, the bucket cannot be deleted."""
        if any(self.versions.values()):
            await self._site.must(409, "DELETE", f"/{NAME}")
        while any(self.versions.values()):
            await self.delete_version()

    async def _read(self, key: str, version: Version) -> None:
        """Ranges first, side by side at one node, while that may still have to fetch the body."""
        target, body = f"/{NAME}/{key}?versionId={version.id}", version.body or b""
        node = self._chance.choice(self._site.ready())

        async def read_range(first: int) -> None:
            last = first + self._chance.randrange(LARGE)
            answer = await self._site.must(206, "GET", target, at=node, range=f"bytes={first}-{last}")
            expect(f"the bytes {first} to {last} of {target}", answer.body, body[first : last + 1])

        await asyncio.gather(*map(read_range, (len(body) // 4, len(body) - 1) if body else ()))
        answer = await self._site.must(200, "GET", target, at=node)
        expect(f"the body of {target}", answer.body, body)
        found = {name: value for each in HEADERS for name in each if (value := header(answer, name.encode()))}
        expect(f"the headers of {target}", found, version.headers)
        tags = _texts(await self._site.must(200, "GET", f"{target}&tagging"), "Value")
        expect(f"the tags of {target}", "".join(tags), version.tag)

    async def _write(
        self, status: int, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> Answer:
        named = {**(headers or {}), "amz-sdk-invocation-id": f"w{next(self._numbers)}"}
        return await self._site.must(status, method, f"/{NAME}/{target}", body, **named)

    def _add(self, key: str, version: Version, answer: Answer) -> None:
        version = replace(version, id=header(answer, b"x-amz-version-id") or NULL)
        expect(f"whether the new version of {key} has an id", version.id != NULL, self._versioning == "Enabled")
        self.versions[key] = [*(each for each in self.versions[key] if each.id != NULL or version.id != NULL), version]

    def _some_version(self) -> list[tuple[str, Version]]:
        """One that has a body, or none."""
        there = [(key, each) for key, own in self.versions.items() for each in own if each.body is not None]
        return self._chance.sample(there, min(1, len(there)))

    def _body(self) -> bytes:
        return self._chance.randbytes(self._chance.choice(SIZES))


def _copied(key: str, version: Version) -> dict[str, str]:
    return {"x-amz-copy-source": f"/{NAME}/{key}?versionId={version.id}"}


def _texts(answer: Answer, name: str) -> list[str]:
    return [each.text or "" for each in ElementTree.fromstring(answer.body).iterfind(f".//{{*}}{name}")]
