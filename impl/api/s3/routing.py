"""Finds the operation that an S3 request asks for: the row of `operations.py` at its place, and with its header."""

from collections.abc import Mapping
from typing import Final

from impl.api.http.exchange import Request
from impl.api.s3.access import Place
from impl.api.s3.call import bare_names
from impl.api.s3.operations import ROWS
from impl.api.s3.rows import Row
from impl.api.s3.wire import control
from impl.api.s3.wire.names import Target
from impl.s3_errors import MethodNotAllowed, NotImplementedByS3

_AT: Final[dict[Place, tuple[Row, ...]]] = {
    row.place: tuple(sorted((other for other in ROWS if other.place == row.place), key=lambda other: not other.given))
    for row in ROWS
}
_NOT_OFFERED: Final = frozenset((
    "annotation", "append", "encryptionConfiguration",
    "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable", "metadataJournalTable",
    "metadataTable", "partNumber", "renameObject", "session", "torrent",
))  # fmt: skip
SUB_RESOURCES: Final = _NOT_OFFERED | {sub_resource for _, _, sub_resource in _AT if sub_resource}
"""All arguments that select an operation of S3, whether it is offered here or not."""
_NOT_ALONE: Final = frozenset({"partNumber"})
"""Arguments that do not select a sub-resource by themselves."""


def operation_of(request: Request, about: Target, headers: Mapping[str, str], arguments: Mapping[str, str]) -> Row:
    """The operation that a request asks for. Raises NotImplementedByS3, MethodNotAllowed."""
    for row in _AT[_place(request, about, arguments)]:
        if not row.given or row.given in headers or (row.given[0] == "?" and row.given[1:] in arguments):
            return row
    raise AssertionError(request.path)


def _place(request: Request, about: Target, arguments: Mapping[str, str]) -> Place:
    level = "service" if about.bucket is None else "bucket" if about.key is None else "object"
    if control.is_request(request.path, request.headers):
        level = control.LEVEL
    given = sorted((arguments.keys() & SUB_RESOURCES) | bare_names(request.query))
    named = [name for name in given if name not in _NOT_ALONE]
    sub_resource = named[0] if named else ""
    place = (request.method, level, sub_resource)
    if len(named) <= 1 and place in _AT:
        return place
    if sub_resource:
        message = f"{NotImplementedByS3.message} ({request.method} ?{'&'.join(named)})"
        raise NotImplementedByS3(message[:300])
    raise MethodNotAllowed(Method=request.method, ResourceType=level.upper())
