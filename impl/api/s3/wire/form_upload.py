"""A form upload from a browser: reads and verifies its fields, and leaves its file to be streamed.

A form must satisfy its own policy (`forms_policy.py`) and then access control, like any other request. So its fields
are turned into the headers of an equivalent PUT.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlencode

import msgspec

from impl.access.auth import AuthKind, Payload, PayloadKind, Verified, Verifier
from impl.api.http.exchange import Request
from impl.api.s3.wire import metadata, xml
from impl.api.s3.wire.forms import Form, FormReader
from impl.api.s3.wire.forms_policy import SIGNED_FIELDS, SizeRange, verify_form
from impl.api.s3.wire.requests import Tagging
from impl.api.s3.wire.tags import OBJECT_TAGS_MAX, check_tags
from impl.node.interface import BodySource
from impl.s3_errors import InvalidArgument

_AS_HEADERS: Final = frozenset(
    {"cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"}
)
_NO_HEADERS: Final = (*SIGNED_FIELDS, "x-amz-content-sha256", "x-amz-trailer", "x-amz-copy-source", "x-amz-tagging")
_OF_REQUEST: Final = ("host",)
"""Headers of the form's request that answers use."""
_NAME: Final = re.compile("[a-z0-9_.-]+")


class FormFile:
    """The file of a form, read like a body. Its size is known only at the end.

    `read` raises the errors of FormReader and of the connection's body, EntityTooLarge, and EntityTooSmall.
    """

    size_bytes: int | None = None

    def __init__(self, body: BodySource, reader: FormReader, begun: Sequence[bytes], allowed: SizeRange) -> None:
        self._body = body
        self._reader = reader
        self._pieces = [piece for piece in begun if piece]
        self._allowed = allowed
        self._seen_bytes = 0

    async def read(self) -> bytes:
        while not self._pieces:
            piece = await self._body.read()
            if not piece:
                self._reader.finish()
                self._allowed.check(self._seen_bytes, ended=True)
                return b""
            self._pieces = [piece for piece in self._reader.feed(piece) if piece]
        piece = self._pieces.pop(0)
        self._seen_bytes += len(piece)
        self._allowed.check(self._seen_bytes, ended=False)
        return piece


class FormUpload(msgspec.Struct, frozen=True):
    """A form whose fields have been read. `headers` are those of an equivalent PUT."""

    form: Form
    verified: Verified
    headers: dict[str, str]
    file: FormFile


async def begin(request: Request, verifier: Verifier, bucket: str, bytes_max: int, now_s: float) -> FormUpload:
    """Read the fields and verify the signer. Raises the errors of FormReader and `verify_form`, and InvalidArgument."""
    reader = FormReader(request.headers.get(b"content-type", b""))
    body = _Whole(request.body) if isinstance(request.body, bytes) else request.body
    begun: list[bytes] = []
    while reader.form is None:
        piece = await body.read()
        if not piece:
            reader.finish()
        begun = reader.feed(piece)
    verified = await verify_form(verifier, reader.form, bucket, now_s)
    kind = AuthKind.ANONYMOUS if verified.identity.anonymous else AuthKind.FORM
    return FormUpload(
        reader.form,
        Verified(verified.identity, kind, Payload(PayloadKind.UNSIGNED), verified.algorithm, verified.signed_at_s),
        _headers(request, reader.form.fields),
        FormFile(body, reader, begun, verified.size.within(SizeRange(0, bytes_max))),
    )


def _headers(request: Request, fields: Mapping[str, str]) -> dict[str, str]:
    headers = {name: value for name in _OF_REQUEST if (value := request.header(name.encode())) is not None}
    for name, value in fields.items():
        if name in _AS_HEADERS or (name.startswith("x-amz-") and not name.startswith(_NO_HEADERS)):
            if not _NAME.fullmatch(name):
                raise InvalidArgument("the name of a field cannot be that of a header", ArgumentName=name[:80])
            headers[name] = metadata.header_text(value)
    if "acl" in fields:
        headers["x-amz-acl"] = metadata.header_text(fields["acl"])
    if "tagging" in fields:
        tags = check_tags(xml.read(fields["tagging"].encode(), Tagging).tags, OBJECT_TAGS_MAX)
        headers["x-amz-tagging"] = urlencode([(tag.key, tag.value) for tag in tags])
    return headers


class _Whole:
    """A complete body with the interface of one that is still arriving."""

    def __init__(self, body: bytes) -> None:
        self.size_bytes: int | None = len(body)
        self._body = body

    async def read(self) -> bytes:
        body, self._body = self._body, b""
        return body
