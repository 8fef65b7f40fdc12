"""Random requests about the multipart uploads of one object, each compared with a model of what S3 promises.

For a time when all faults are healed and nobody else uses the object: then each request has one right response. The
bodies repeat, and uploads stay open for seconds, so nodes may have evicted or collected what only an upload needs.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote
from xml.etree import ElementTree

from tracegen.core.cluster import Response
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.scripting import completion
from tracegen.systems.amberio.workload.exchange import header

STEPS: Final = 30
UPLOADS_MAX: Final = 3
NUMBERS: Final = (1, 2, 3)
BODIES: Final = (b"one" * 40, b"other" * 30, b"third" * 20)
IDLE_S: Final = (0.5, 5.0)
"""Long enough for an object to be archived, checked again, and evicted."""
READ_S: Final = 10.0
"""How long a healthy cluster may take to return a body."""
AGAIN_S: Final = 0.2

Ask = Callable[[str, str, Sequence[tuple[str, str]], bytes | None], Awaitable[Response]]
"""Sends method, target, headers and body."""
Named = Sequence[tuple[int, str]]
"""The numbers and etags of the parts that a completion asks for."""


@dataclass
class _Upload:
    """An upload that is neither completed nor aborted: its parts, and the etags of those that were replaced."""

    id: str
    parts: dict[int, tuple[str, bytes]] = field(default_factory=dict)
    replaced: list[tuple[int, str]] = field(default_factory=list)

    @property
    def named(self) -> Named:
        return [(number, etag) for number, (etag, _) in sorted(self.parts.items())]

    @property
    def body(self) -> bytes:
        return b"".join(body for _, (_, body) in sorted(self.parts.items()))


class UploadsModel:
    """The object at `target`, which does not exist yet, and its uploads. Its GET raises only Lost, NotSent."""

    def __init__(self, ask: Ask, target: str, rng: random.Random) -> None:
        self._ask = ask
        self._target = target
        self._rng = rng
        self._open: list[_Upload] = []
        self._content: bytes | None = None

    async def first_difference(self) -> str:
        """Send random requests, and return what was wrong first, or "".

        One upload stays open at the end: the audit of the disks looks for its parts.
        """
        if wrong := await self.write(BODIES):  # so that later uploads have parts in common with the object
            return wrong
        for _ in range(STEPS):
            if wrong := await self._step():
                return wrong
        await asyncio.sleep(max(IDLE_S))
        for upload in self._open[1:]:
            if wrong := await self._complete(upload):
                return wrong
        return ""

    async def write(self, bodies: Sequence[bytes]) -> str:
        """Write the object from these parts, and return what was wrong, or ""."""
        if wrong := await self._begin():
            return wrong
        for number, body in enumerate(bodies, 1):
            if wrong := await self._send(self._open[-1], number, body):
                return wrong
        return await self._complete(self._open[-1])

    async def _step(self) -> str:
        rng = self._rng
        if not self._open or (len(self._open) < UPLOADS_MAX and rng.random() < 0.1):
            return await self._begin()
        if rng.random() < 0.1:
            await asyncio.sleep(rng.uniform(*IDLE_S))
            return await self.check_content()
        upload = rng.choice(self._open)
        if len(upload.parts) < len(NUMBERS) and rng.random() < 0.5:
            return await self._send_any(upload)
        does = (self._send_any, self._complete_wrongly, self._complete_if_absent, self._complete, self._abort)
        (step,) = rng.choices((*does, self._complete_with_some), (6, 3, 3, 2, 1, 2))
        return await step(upload)

    async def _begin(self) -> str:
        response = await self._ask("POST", f"{self._target}?uploads", (), b"")
        found = response.body.partition(b"<UploadId>")[2].partition(b"</UploadId>")[0].decode()
        self._open.append(_Upload(found))
        return "" if found else f"an upload cannot be created: {response.status}"

    async def _send_any(self, upload: _Upload) -> str:
        return await self._send(upload, self._rng.choice(NUMBERS), self._rng.choice(BODIES))

    async def _send(self, upload: _Upload, number: int, body: bytes) -> str:
        """Upload a part, which may replace an earlier one."""
        response = await self._ask("PUT", f"{self._of(upload)}&partNumber={number}", (), body)
        etag = header(response, b"etag")
        if number in upload.parts and upload.parts[number][0] != etag:
            upload.replaced.append((number, upload.parts[number][0]))
        upload.parts[number] = etag, body
        return "" if response.status == 200 else f"a part of an open upload is refused: {response.status}"

    async def _complete(self, upload: _Upload) -> str:
        """Complete the upload with all its parts, which must be those that it lists. That must work."""
        if not upload.parts:
            return await self._abort(upload)
        if (listed := await self._listed_parts(upload)) != upload.named:
            return f"an upload lists the parts {listed}, not {upload.named}"
        return await self._complete_with(upload)

    async def _complete_with_some(self, upload: _Upload) -> str:
        """Leave out a part, which need not be the last."""
        if len(upload.parts) < 2:
            return ""
        del upload.parts[self._rng.choice(sorted(upload.parts))]
        return await self._complete_with(upload)

    async def _complete_with(self, upload: _Upload) -> str:
        response = await self._completed(upload, upload.named)
        if response.status != 200:
            return f"an upload cannot be completed with its own parts: {response.status} {response.body[:200]!r}"
        self._open.remove(upload)
        self._content = upload.body
        return await self.check_content()

    async def _complete_wrongly(self, upload: _Upload) -> str:
        """Name a part that has been replaced since: this must be refused, and leave the upload as it is."""
        gone = [pair for pair in upload.replaced if upload.parts[pair[0]][0] != pair[1]]
        if not gone:
            return ""
        response = await self._completed(upload, [self._rng.choice(gone)])
        return (
            "" if response.status == 400 else f"a part that was replaced is mistaken for another one: {response.status}"
        )

    async def _complete_if_absent(self, upload: _Upload) -> str:
        """A refused condition must leave the upload as it is."""
        if self._content is None or not upload.parts:
            return ""
        response = await self._completed(upload, upload.named, (("if-none-match", "*"),))
        return "" if response.status == 412 else f"an upload replaced an object that must not exist: {response.status}"

    async def _abort(self, upload: _Upload) -> str:
        response = await self._ask("DELETE", self._of(upload), (), None)
        self._open.remove(upload)
        return "" if response.status == 204 else f"an open upload cannot be aborted: {response.status}"

    async def _listed_parts(self, upload: _Upload) -> Named:
        """What ListParts returns, in pages of two."""
        listed: list[tuple[int, str]] = []
        marker = "0"
        for _ in NUMBERS:
            response = await self._ask("GET", f"{self._of(upload)}&max-parts=2&part-number-marker={marker}", (), None)
            page = ElementTree.fromstring(response.body)
            parts = page.iterfind("{*}Part")
            listed += [(int(part.findtext("{*}PartNumber", "")), part.findtext("{*}ETag", "")) for part in parts]
            if page.findtext("{*}IsTruncated") != "true":
                break
            marker = page.findtext("{*}NextPartNumberMarker", "")
        return listed

    async def _completed(self, upload: _Upload, named: Named, headers: Sequence[tuple[str, str]] = ()) -> Response:
        return await self._ask("POST", self._of(upload), headers, completion(named).encode())

    async def check_content(self) -> str:
        """The object must have the bytes of the last completed upload, and return them soon."""
        clock = asyncio.get_running_loop().time
        end_s = clock() + READ_S
        status, content = (404, b"") if self._content is None else (200, self._content)
        found = "not answered"
        while clock() < end_s:
            with contextlib.suppress(Lost, NotSent):
                response = await self._ask("GET", self._target, (), None)
                if response.status == status and (status == 404 or response.body == content):
                    return ""
                found = f"{response.status} with {len(response.body)} bytes"
                if response.status < 500:
                    break
            await asyncio.sleep(AGAIN_S)
        return f"the object is {found}, not {status} with {len(content)}"

    def _of(self, upload: _Upload) -> str:
        return f"{self._target}?uploadId={quote(upload.id)}"
