"""The human-readable format of a key-value engine's records (docs/internals/storage.md). This module is pure.

Each value consists of:

    line 1   the checksum of the key and of all that follows: xxh3_64, in hex
    line 2   one JSON value
    the rest the raw inline body of a register, or the events of a commit, one on each line

| key | JSON |
|---|---|
| `registers/<path>` | `RegisterRecord` |
| `node` | `NodeRecord` |
| `floors/<slot>` | a register |
| `events/<number>` | the number of the commit's last event, as in the key |
| `digest` | `Digest` |
| `conversion` | the progress of an unfinished conversion (convert.py) |
"""

import operator
import types
import typing
from functools import cache, reduce
from typing import Any, Final, TypeVar

import msgspec
import xxhash

from impl.base.model import Register
from impl.base.struct_types import json_decoder
from impl.storage.disk_labels import DiskEntry

EARLY_FORMAT: Final = 1
"""The format whose records must be converted (convert.py).

Later formats only add to each other, so the first commit raises their number (impl/protocol/upgrade.py).
"""
REGISTERS: Final = "registers/"
NODE: Final = "node"
FLOORS: Final = "floors/"
EVENTS: Final = "events/"
DIGEST: Final = "digest"
CHECKSUM_BYTES: Final = 17
"""The length of a value's checksum line: 16 hexadecimal digits and a newline."""

Value = TypeVar("Value")
_encode = msgspec.json.Encoder().encode


class BadRecord(Exception):
    """A stored record is missing, corrupt or out of date."""


class RegisterRecord(msgspec.Struct, frozen=True):
    """The JSON fields of a stored register, which exclude its inline body.

    Attributes:
        has_body: Whether the inline body follows the JSON line.
        is_agreed: Whether the register is a deletion that is known to be on a write quorum.
        is_unshipped: Whether the head waits to be shipped to its origin.
    """

    slot: int
    register: Register
    has_body: bool = False
    is_agreed: bool = False
    is_unshipped: bool = False


class NodeRecord(msgspec.Struct, frozen=True):
    """The stored form of `DiskState`, except for its floors and version, which have other records."""

    numbers: dict[str, int]
    disk_generations: dict[str, int]
    behind: list[int]
    disks: tuple[DiskEntry, ...]


class Digest(msgspec.Struct, frozen=True):
    """A checksum over all other records of a disk, which each commit rewrites.

    The digest reveals a record that has vanished or reverted to an older value. Otherwise the node could silently
    forget a promise.

    Attributes:
        format: The number of the record format.
        keys: The XOR of the hashes of all other keys.
        values: The XOR of the checksums of their values.
    """

    format: int
    keys: int
    values: int


def hash_of(key: str) -> int:
    """Return the 64-bit hash that a key contributes to `Digest.keys`."""
    return xxhash.xxh3_64_intdigest(key.encode())


def checksum_of(value: bytes) -> int:
    """Return the checksum in the first line of a value, which must come from `pack` or have been verified."""
    return int(value[: CHECKSUM_BYTES - 1], 16)


def pack(key: str, fields: Any, rest: bytes = b"", kind: Any = None) -> bytes:
    """Encode the value to store under a key: a checksum line, `fields` as a line of JSON, and then `rest`.

    `kind` is the type of `fields`. It is needed only if their class is not enough, as for a list.
    """
    kind = kind or type(fields)
    content = b"%b\n%b" % (_encode(msgspec.convert(fields, _decoder(kind).type, from_attributes=True)), rest)
    return _first_line(key, content) + content


def unpack(key: str, value: bytes | None, kind: type[Value]) -> tuple[Value, bytes]:
    """Verify a value written by `pack`, and return its fields, decoded as `kind`, and the bytes that follow them.

    Raises:
        BadRecord: The value is None, fails its checksum, or cannot be decoded.
    """
    if value is None:
        raise BadRecord(f"{key} is missing")
    content = value[CHECKSUM_BYTES:]
    if value[:CHECKSUM_BYTES] != _first_line(key, content):
        raise BadRecord(f"{key} does not match its checksum")
    fields, _, rest = content.partition(b"\n")
    try:
        return msgspec.convert(_decoder(kind).decode(fields), kind, from_attributes=True), rest  # type: ignore[arg-type]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadRecord(f"{key} cannot be decoded: {error}") from None


def _first_line(key: str, content: bytes) -> bytes:
    return b"%016x\n" % xxhash.xxh3_64_intdigest(content, seed=hash_of(key))


@cache
def _decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    return json_decoder(_named(kind))


@cache
def _named(kind: Any, within: Any = None) -> Any:
    """Return an equivalent type whose structs are encoded with field names, unlike the model's array-like structs.

    `within` is the struct that contains this type. A struct can be in itself only once: a kept head keeps no heads.
    """
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        own = [it for it in msgspec.structs.fields(kind) if not (kind is within and kind in typing.get_args(it.type))]
        fields = [(field.name, _named(field.type, kind), field.default) for field in own]
        return msgspec.defstruct(kind.__name__, fields, frozen=True, kw_only=True, omit_defaults=True)
    origin, arguments = typing.get_origin(kind), [_named(each, within) for each in typing.get_args(kind)]
    if origin in (types.UnionType, typing.Union):
        return reduce(operator.or_, arguments)
    return origin[tuple(arguments)] if origin in (tuple, list, dict) else kind
