"""Reads and writes S3's XML documents, each of which is declared as a msgspec Struct. Pure.

The root has the name of the struct's class, and each field is a child with the field's encoded name. A tuple or a list
is a child that may be repeated, and None one that is absent. `Root` has the options of a document, `_Field` those of
a field. The declarations are in `requests.py`, `responses.py` and, for what a bucket stores, `impl/services/rules`.

Reading is strict, like S3's schemas: an unknown element may be a condition that we would ignore. Entity bombs and
oversized documents are refused before a tree is built.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar
from xml.etree.ElementTree import Element

import msgspec
from msgspec import inspect

from impl.api.s3.wire.text import epoch_ms, iso_time, moment_of, url_encoded, xml_text
from impl.base.s3_errors import MalformedXML, MaxMessageLengthExceeded, NotImplementedByS3, S3Error
from impl.base.text_limits import TEXT_CHARS_MAX
from impl.base.untrusted_xml import parse_xml

NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
XSI_TYPE: Final = "xsi:type"
"""The name of the only struct field that is an XML attribute rather than an element."""
_XSI: Final = "http://www.w3.org/2001/XMLSchema-instance"

T = TypeVar("T", bound=msgspec.Struct)


class Root(NamedTuple):
    """The options of an XML document type, which its struct declares in the class variable `root`.

    The limits apply when a document is read, and a malformed document raises `error`. `namespace` applies when a
    document is written.
    """

    bytes_max: int = 256 * 1024
    elements_max: int = 10_000
    error: type[S3Error] = MalformedXML
    namespace: str = NAMESPACE


class _Field(NamedTuple):
    """The XML mapping of one field of a struct.

    A declaration can set `item` and the options after it, with `Annotated[..., Meta(extra={...})]`.
    """

    attribute: str
    name: str
    is_repeated: bool
    struct: type[msgspec.Struct] | None
    item: str = ""
    """The element name of each item if the field is a sequence wrapped in one element, or else ""."""
    read: Callable[[str], object] = str
    """The function that converts the element's text to a value, or raises ValueError."""
    write: Callable[[Any], str] = xml_text
    """The function that converts a value to the element's escaped text."""
    markup: Callable[[Any], str] | None = None
    """An optional function that writes the whole element, for example because its name depends on the value."""
    is_key: bool = False
    """Whether the value is percent-encoded in a document that has an EncodingType."""
    chars_max: int = TEXT_CHARS_MAX
    """The maximum length of the element's text in a document that is read."""


def read(body: bytes, kind: type[T], refused: Mapping[str, str] | None = None) -> T:
    """Parse an XML document into the struct `kind`, whose class name must be that of the root element.

    `refused` maps the paths of unsupported elements, such as `Rule/Name`, to the reason. S3 errors from a struct's
    `__post_init__` are passed on.

    Raises:
        MalformedXML: The document is invalid, or has an unknown element or too long a text. The struct's `Root` may
            name another error.
        MaxMessageLengthExceeded: The document is too large.
        NotImplementedByS3: The document has a refused element.
    """
    options: Root = getattr(kind, "root", Root())
    if len(body) > options.bytes_max:
        raise MaxMessageLengthExceeded(MaxMessageLengthBytes=options.bytes_max)
    try:
        root = parse_xml(body, options.elements_max)
        if root.tag != kind.__name__:
            raise ValueError(f"its root is {root.tag[:80]}; {kind.__name__} was expected")
        for path, why in (refused or {}).items():
            if root.find(path) is not None:
                raise NotImplementedByS3(f"{path} is not offered here: {why}.")
        return msgspec.convert(_read_fields(root, _fields(kind)), kind, strict=False)
    except (ValueError, msgspec.ValidationError) as error:
        raise options.error(f"{MalformedXML.message}: {str(error)[:300]}") from None


def write(document: msgspec.Struct) -> bytes:
    """Serialize a struct as an XML document, whose root element is named after the struct's class."""
    content = _write_fields(document, encodes_keys=bool(getattr(document, "encoding_type", None)))
    return document_of(type(document).__name__, content, getattr(document, "root", Root()).namespace)


def document_of(root: str, content: str, namespace: str = NAMESPACE) -> bytes:
    """Return an XML document with the root element `root` around `content`, which must already be escaped."""
    declared = f' xmlns="{namespace}"' if namespace else ""
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<{root}{declared}>{content}</{root}>'.encode()


def element(name: str, value: msgspec.Struct | str | None, encodes_keys: bool = False) -> str:
    """Return an XML element that holds escaped text or the fields of a struct, or "" if `value` is None.

    If `encodes_keys` is true, the struct's fields that hold object keys are percent-encoded.
    """
    if value is None:
        return ""
    if isinstance(value, str):
        return f"<{name}>{xml_text(value)}</{name}>"
    typed = _fields(type(value)).get(XSI_TYPE)
    attributes = f' xmlns:xsi="{_XSI}" {XSI_TYPE}="{getattr(value, typed.attribute)}"' if typed else ""
    return f"<{name}{attributes}>{_write_fields(value, encodes_keys)}</{name}>"


def paths_in(kind: type[msgspec.Struct]) -> Iterator[str]:
    """Yield the path below the root, such as `Object/Key`, of each element of a document type that holds text."""
    for field in _fields(kind).values():
        path = f"{field.name}/{field.item}" if field.item else field.name
        yield from (f"{path}/{below}" for below in paths_in(field.struct)) if field.struct else (path,)


@cache
def _fields(kind: type) -> dict[str, _Field]:
    schema = inspect.type_info(kind)
    assert isinstance(schema, inspect.StructType)
    return {
        each.encode_name: _typed(_Field(each.name, each.encode_name, False, None), each.type) for each in schema.fields
    }


def _typed(field: _Field, schema: inspect.Type) -> _Field:
    match schema:
        case inspect.Metadata():
            return _typed(field, schema.type)._replace(**schema.extra or {})
        case inspect.UnionType():
            return _typed(field, schema.types[0])
        case inspect.CollectionType():
            return _typed(field, schema.item_type)._replace(is_repeated=True)
        case inspect.StructType():
            return field._replace(struct=schema.cls)
    read, write = _SCALARS.get(type(schema), (_read_word, str))
    return field._replace(read=read, write=write)


def _write_fields(parent: msgspec.Struct, encodes_keys: bool) -> str:
    """Return the XML of those fields of a struct that are not None.

    The text is built directly, because a tree of a listing's thousands of elements costs several times as much.
    """
    pieces = []
    for attribute, start, write_value, end in _writers(type(parent), encodes_keys):
        if (value := getattr(parent, attribute)) is not None:
            pieces.append(f"{start}{write_value(value)}{end}")
    return "".join(pieces)


@cache
def _writers(kind: type, encodes_keys: bool) -> list[tuple[str, str, Callable[[Any], str], str]]:
    return [(each.attribute, *_writer(each, encodes_keys)) for each in _fields(kind).values() if each.name != XSI_TYPE]


def _writer(field: _Field, encodes_keys: bool) -> tuple[str, Callable[[Any], str], str]:
    """Return the text before a field's value, the function that writes the value, and the text after it."""
    name = field.item or field.name
    if field.is_repeated:
        start, write_item, end = _writer(field._replace(is_repeated=False), encodes_keys)
        before, after = (f"<{field.name}>", f"</{field.name}>") if field.item else ("", "")
        return before, lambda items: "".join([f"{start}{write_item(each)}{end}" for each in items]), after
    if field.markup is not None:
        return "", field.markup, ""
    if field.struct is not None:  # the members of a union are named by their tags
        return "", lambda value: element(value.__struct_config__.tag or name, value, encodes_keys), ""
    return f"<{name}>", url_encoded if encodes_keys and field.is_key else field.write, f"</{name}>"


def _read_fields(parent: Element, fields: Mapping[str, _Field]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    if XSI_TYPE in fields:
        values[XSI_TYPE] = parent.get(f"{{{_XSI}}}type")
    if any(text and text.strip() for text in (parent.text, *(child.tail for child in parent))):
        raise ValueError(f"{parent.tag} has text between its elements")
    for child in parent:
        if (field := fields.get(name := child.tag)) is None:
            raise ValueError(f"{parent.tag} has an element {name[:80]}, which is not known here")
        if field.is_repeated and not field.item:
            values.setdefault(name, []).append(_read_value(field, child))
        elif name in values:
            raise ValueError(f"{parent.tag} has more than one {name}")
        else:
            values[name] = _read_value(field, child)
    return values


def _read_value(field: _Field, child: Element) -> object:
    if field.item:
        return _read_fields(child, {field.item: field._replace(item="")}).get(field.item, [])
    if field.struct is not None:
        return _read_fields(child, _fields(field.struct))
    if len(child):
        raise ValueError(f"{field.name} has elements in it; text was expected")
    if len(child.text or "") > field.chars_max:
        raise ValueError(f"{field.name} has more than {field.chars_max} characters")
    try:
        return field.read(child.text or "")
    except ValueError as error:
        raise ValueError(f"{field.name} is {(child.text or '')[:80]!r}; {error}") from None


def _read_word(text: str) -> str:
    if text.strip().lower() == "null":  # msgspec would take it for an absent element
        raise ValueError("null is not a value")
    return text.strip()


def _read_number(text: str) -> int:
    if not re.fullmatch("-?[0-9]{1,40}", text.strip()):
        raise ValueError("a whole number was expected")
    return int(text)


def _read_time(text: str) -> datetime:
    if (moment := moment_of(text.strip())) is None:
        raise ValueError("a time such as 2030-01-31T00:00:00Z was expected")
    return moment


_SCALARS: Final[dict[type, tuple[Callable[[str], object], Callable[[Any], str]]]] = {
    inspect.StrType: (str, xml_text),
    inspect.IntType: (_read_number, str),
    inspect.BoolType: (_read_word, lambda flag: "true" if flag else "false"),
    inspect.DateTimeType: (_read_time, lambda moment: iso_time(epoch_ms(moment))),
}
