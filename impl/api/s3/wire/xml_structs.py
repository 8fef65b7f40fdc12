"""Reads and writes XML documents whose schema is a msgspec Struct. Pure.

The root has the name of the struct's class, and each field is a child with the field's encoded name. A tuple is a
child that may be repeated, and None one that is absent. Reading is as strict as in `xml_requests.py`.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Final, TypeVar
from xml.etree.ElementTree import Element

import msgspec
from msgspec import inspect

from impl.api.s3.wire.text import iso_time, xml_text
from impl.api.s3.wire.xml import document_of
from impl.api.s3.wire.xml_tree import children_of, malformed, parse, rooted, text_of
from impl.s3_errors import NotImplementedByS3

BYTES_MAX: Final = 256 * 1024
ELEMENTS_MAX: Final = 10_000
_EPOCH: Final = datetime.fromtimestamp(0, UTC)

T = TypeVar("T", bound=msgspec.Struct)
_schema = cache(inspect.type_info)


def read(body: bytes, kind: type[T], refused: Mapping[str, str] | None = None) -> T:
    """The document as a struct. Raises MalformedXML.

    Raises NotImplementedByS3 for an element whose path, such as `Rule/Name`, is in `refused` with the reason.
    """
    root = rooted(parse(body, BYTES_MAX, ELEMENTS_MAX), kind.__name__)
    for path, why in (refused or {}).items():
        if root.find("/".join(f"{{*}}{name}" for name in path.split("/"))) is not None:
            raise NotImplementedByS3(f"{path} is not offered here: {why}.")
    try:
        return msgspec.convert(_value(root, _schema(kind)), kind, strict=False)
    except msgspec.ValidationError as error:
        raise malformed(str(error)[:300]) from None


def write(document: msgspec.Struct) -> bytes:
    """The struct as a document."""
    return document_of(type(document).__name__, *_elements(document))


def paths_in(kind: type[msgspec.Struct]) -> list[str]:
    """The paths below the root of all elements that hold text."""
    return [path.removeprefix("/") for path in _paths(_schema(kind))]


def moment_of(text: str) -> datetime | None:
    """An ISO 8601 time since 1970 in UTC, which is also the default zone; None if the text is not one."""
    try:
        moment = datetime.fromisoformat(text)
        moment = moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        return None
    return moment if moment >= _EPOCH else None


def epoch_ms(moment: datetime) -> int:
    """Milliseconds since the epoch, without the rounding errors of `timestamp`."""
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def _paths(schema: inspect.Type) -> list[str]:
    match schema:
        case inspect.UnionType(types=(inner, *_)) | inspect.VarTupleType(item_type=inner):
            return _paths(inner)
        case inspect.StructType():
            return [f"/{field.encode_name}{below}" for field in schema.fields for below in _paths(field.type)]
    return [""]


def _value(element: Element, schema: inspect.Type) -> object:
    match schema:
        case inspect.UnionType(types=(inner, *_)) | inspect.VarTupleType(item_type=inner):
            return _value(element, inner)
        case inspect.StructType():
            return dict(_fields(element, schema))
        case inspect.StrType():
            return text_of(element)
        case inspect.DateTimeType():
            if (moment := moment_of(text_of(element).strip())) is None:
                raise malformed(f"{text_of(element)[:80]!r} is not a time such as 2030-01-31T00:00:00Z")
            return moment
    if (text := text_of(element).strip()).lower() == "null":  # msgspec would take it for an absent element
        raise malformed("null is not a value")
    return text


def _fields(element: Element, schema: inspect.StructType) -> Iterator[tuple[str, object]]:
    repeats = {field.encode_name: isinstance(field.type, inspect.VarTupleType) for field in schema.fields}
    children = children_of(element, repeats)
    for field in schema.fields:
        if values := [_value(child, field.type) for child in children[field.encode_name]]:
            yield field.encode_name, values if repeats[field.encode_name] else values[0]


def _elements(parent: msgspec.Struct) -> Iterator[str]:
    for field in msgspec.structs.fields(parent):
        value = getattr(parent, field.name)
        for each in value if isinstance(value, tuple) else (value,):
            if each is not None:
                yield f"<{field.encode_name}>{_content(each)}</{field.encode_name}>"


def _content(value: object) -> str:
    match value:
        case msgspec.Struct():
            return "".join(_elements(value))
        case datetime():
            return iso_time(epoch_ms(value))
        case bool():
            return str(value).lower()
    return xml_text(str(value))
