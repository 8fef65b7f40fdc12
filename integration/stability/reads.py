"""Requests that change nothing, the responses that a commit gave to them, and the comparison with later responses.

A later release may add a header or a field to a response. It must keep every header and field with its value, and
every list with its length and order.
"""

import asyncio
import hashlib
import json
from collections.abc import Iterator
from typing import Any, Final
from xml.etree import ElementTree

import msgspec

from checker.systems.blocks import BlockRequest
from integration.stability.sites import Site
from integration.support.cluster import Reply
from tracegen.systems.block.load import DeviceError
from tracegen.systems.block.nbd import NbdDevice

VOLUME_BYTES: Final = 2**20
VOLATILE: Final = frozenset(
    {
        *("date", "server", "connection", "keep-alive", "x-amz-request-id", "x-amz-id-2", "x-amzn-requestid"),
        *("x-request-id", "x-amberio-request-id", "ResponseMetadata"),
    }
)
"""The headers and fields that describe a request or a connection, and not what is stored."""
RISING: Final = ("/headers/x-amberio-generation", "/headers/x-amberio-seq")
"""The counters that may rise without a client's write, as when old versions leave a head or a log is reseeded."""

Response = dict[str, Any]
"""A response as a tree: its `status`, and then `error` with the code, or `headers` with `sha256` or `document`."""


class Read(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request that changes nothing, such as a GET, or a DELETE that must be refused.

    Attributes:
        line: The method and the target, such as `GET /photos/small`. `NBD data` reads a whole volume.
        by: The caller whose key signs the request, or "anonymous".
        is_document: Whether the response is XML or JSON, which is compared field by field. Other bodies are hashed.
        omitted: The headers and fields of this response that do not describe what is stored.
        is_recoverable: Whether docs/operate/recovery.md promises the same response after the loss of the site.
        expires_ms: The time at which the request's token expires, after which the response must be 401.
    """

    line: str
    by: str = "alice"
    headers: dict[str, str] = {}
    body: str = ""
    is_document: bool = False
    omitted: tuple[str, ...] = ()
    is_recoverable: bool = True
    expires_ms: int | None = None

    def __str__(self) -> str:
        return " ".join(filter(None, (self.line, self.body, self.headers.get("range"), f"by {self.by}")))


def response_to(read: Read, site: Site, at: str = "n1") -> Response:
    """Send a read to a node, and return its response. Volumes are always read at n1, where they become attached."""
    if read.line.startswith("NBD "):
        return asyncio.run(_volume(f"nbd://{site.address('n1-nbd')}/{read.line.split()[1]}"))
    reply = site.send(read.line, read.body.encode(), read.by, read.headers, at)
    if reply.status >= 400:
        return {"status": reply.status, "error": _error_code(reply)}
    omitted = VOLATILE.union(read.omitted)
    if read.is_document:
        return {"status": reply.status, "document": without(omitted, _document(reply.body))}
    headers = without(omitted, reply.headers)
    return {"status": reply.status, "headers": headers, "sha256": hashlib.sha256(reply.body).hexdigest()}


def differences(recorded: object, found: object, path: str = "") -> Iterator[tuple[str, object, object]]:
    """Yield the path, the recorded value and the value found for each part of a response that is lost or changed."""
    if isinstance(recorded, dict) and isinstance(found, dict) and (recorded or not found):
        if not path and recorded["status"] != found["status"]:
            yield "/status", recorded["status"], f"{found['status']} {found.get('error', '')}".strip()
            return
        for name, value in recorded.items():
            yield from differences(value, found.get(name), f"{path}/{name}")
    elif isinstance(recorded, list) and isinstance(found, list) and len(recorded) == len(found):
        for index, pair in enumerate(zip(recorded, found, strict=True)):
            yield from differences(*pair, f"{path}/{index}")
    elif path in RISING and found is not None:
        if int(str(found)) < int(str(recorded)):
            yield path, recorded, found
    elif recorded != found:
        yield path, recorded, found


def _document(body: bytes) -> Any:
    if body.startswith(b"<"):
        return _element(ElementTree.fromstring(body))
    return [json.loads(line) for line in body.splitlines()] if b"}\n{" in body else json.loads(body or b"null")


def _element(element: ElementTree.Element) -> Any:
    """Return an element's text, or its children by name. A name that occurs more than once maps to a list."""
    children: dict[str, list[Any]] = {}
    for child in element:
        children.setdefault(child.tag.rpartition("}")[2], []).append(_element(child))
    return {name: each if len(each) > 1 else each[0] for name, each in children.items()} or element.text or ""


def without(names: frozenset[str], tree: Any) -> Any:
    """Return a copy of a response, or of a part of one, that lacks the named headers and fields at any depth."""
    if isinstance(tree, dict):
        return {name: without(names, value) for name, value in tree.items() if name not in names}
    return [without(names, each) for each in tree] if isinstance(tree, list) else tree


def _error_code(reply: Reply) -> str:
    document = _document(reply.body) or {}
    error = document.get("Error") or document.get("error") or document
    return str(error.get("Code") or error.get("code") or error.get("errorCode") or "")


async def _volume(uri: str) -> Response:
    try:
        device = await NbdDevice.connect(uri)
        try:
            content = await device.execute(BlockRequest(session=0, kind="read", count=VOLUME_BYTES // 4096), b"")
        finally:
            await device.cut()
    except DeviceError as error:
        return {"status": 500, "error": str(error)}
    return {"status": 200, "sha256": hashlib.sha256(content).hexdigest()}
