"""The limits on the texts of a request, and the only calls of the library functions that take quadratic time. Pure.

Each decoder of request bodies checks what arrives, so that no handler sees a text of unlimited size. Stored values are
not checked when they are read back. docs/reference/limits.md states the limits.
"""

import unicodedata
from functools import cache
from itertools import accumulate
from typing import Any, Final
from urllib.parse import SplitResult, urlsplit

from msgspec import Meta, inspect

TEXT_CHARS_MAX: Final = 32 * 1024
"""The maximum length of a text in a JSON or XML body or in a form, unless its field declares another limit."""
NON_ASCII_CHARS_MAX: Final = 2048
"""The maximum number of characters outside ASCII in a URL, or in a text that is normalised.

Unicode normalisation sorts each run of combining marks in quadratic time, and `urlsplit` normalises the host. No path
whose normal form has 1,024 bytes exceeds the limit, because a character decomposes into at most 1.5 for each byte.
"""
BODY_NESTING_MAX: Final = 256
"""The maximum depth of a JSON body. An Iceberg filter needs a level for each term, and a schema three for a struct."""
STORED: Final = Meta(extra={"is_stored": True})
"""The annotation of a field that returns stored values to the cluster, as in a backup. Its texts have no limit."""

_STEPS: Final = {ord("["): 1, ord("{"): 1, ord("]"): -1, ord("}"): -1}
_WITHOUT_ASCII: Final = dict.fromkeys(range(128))
_NOT_STRUCTURE: Final = bytes(set(range(256)) - set(b'"[]{}'))


def split_url(url: str) -> SplitResult:
    """Split a URL as `urlsplit` does. Raise ValueError if it is malformed, or has too many characters outside ASCII."""
    return urlsplit(_cheap_to_normalise(url))


def nfc(text: str) -> str:
    """Return a text in Unicode NFC. Raise ValueError if it has too many characters outside ASCII."""
    return unicodedata.normalize("NFC", _cheap_to_normalise(text))


def check_nesting(document: bytes, levels_max: int = BODY_NESTING_MAX) -> None:
    """Raise ValueError if the arrays and objects of a JSON document are nested more than `levels_max` deep."""
    if document.count(b"[") + document.count(b"{") <= levels_max:
        return
    structure = document.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE)
    outside_strings = b"".join(structure.replace(b'""', b"").split(b'"')[::2])
    if max(accumulate(map(_STEPS.__getitem__, outside_strings)), default=0) > levels_max:
        raise ValueError(f"it is nested too deeply; the limit is {levels_max} levels")


def check_texts(fields: object, kind: Any) -> None:
    """Raise ValueError if a decoded body has a text above TEXT_CHARS_MAX where the type `kind` declares a string.

    `fields` consists of dicts, lists and strings, and has not been converted to `kind` yet. A part of the type `Any` is
    not checked, because the node only stores it or passes it to a worker process.
    """
    _check(fields, _schema(kind), "the body")


_schema: Final = cache(inspect.type_info)


def _check(value: object, schema: inspect.Type, name: str) -> None:
    if not value or (isinstance(value, str) and len(value) <= TEXT_CHARS_MAX):
        return
    match schema, value:
        case inspect.StrType(max_length=None), str(text):
            raise ValueError(f"{name} has a text of {len(text)} characters; at most {TEXT_CHARS_MAX} are allowed")
        case inspect.Metadata(type=inner, extra=extra), _ if "is_stored" not in (extra or ()):
            _check(value, inner, name)
        case inspect.UnionType(types=alternatives), _:
            for alternative in alternatives:
                _check(value, alternative, name)
        case inspect.StructType(fields=fields) | inspect.DataclassType(fields=fields), dict(members):
            for field in fields:
                _check(members.get(field.encode_name), field.type, field.encode_name)
        case inspect.DictType(key_type=of_keys, value_type=of_values), dict(members):
            for key, member in members.items():
                _check(key, of_keys, name)
                _check(member, of_values, name)
        case inspect.CollectionType(item_type=of_items), list(items):
            for item in items:
                _check(item, of_items, name)
        case inspect.TupleType(item_types=types), list(items):
            for item, of_item in zip(items, types, strict=False):
                _check(item, of_item, name)
        case inspect.NamedTupleType(fields=fields), list(items):
            for item, field in zip(items, fields, strict=False):
                _check(item, field.type, field.encode_name)


def _cheap_to_normalise(text: str) -> str:
    if not text.isascii() and (count := len(text.translate(_WITHOUT_ASCII))) > NON_ASCII_CHARS_MAX:
        raise ValueError(f"it has {count} characters outside ASCII; at most {NON_ASCII_CHARS_MAX} are allowed")
    return text
