"""The keys and values of a key-value engine. Pure. People can read a value (docs/internals/engines.md):

    line 1   the checksum of the key and of all that follows: xxh3_64, in hex
    line 2   one JSON object
    the rest the inline body of a register as it is, or the events of a commit, one a line

| key | JSON |
|---|---|
| `registers/<path>` | `RegisterRecord` |
| `node` | `NodeRecord` |
| `floors/<slot>` | a register |
| `events/<number>` | the number again: that of the last event |
| `digest` | `Digest` |
"""

import operator
import types
import typing
from functools import cache, reduce
from typing import Any, Final, TypeVar

import msgspec
import xxhash

from impl.base.model import Register
from impl.storage.disk_labels import DiskEntry

OLDEST_FORMAT: Final = 2
"""It only lacks the index of versions, and becomes format 3 with the first commit (see impl/protocol/upgrade.py)."""
REGISTERS: Final = "registers/"
NODE: Final = "node"
FLOORS: Final = "floors/"
EVENTS: Final = "events/"
DIGEST: Final = "digest"
CHECKSUM_BYTES: Final = 17
"""The length of the first line."""

Value = TypeVar("Value")
_encode = msgspec.json.Encoder().encode


class BadRecord(Exception):
    """A value is not what was written under its key."""


class RegisterRecord(msgspec.Struct, frozen=True):
    """A register without its inline body, which follows if it `has_body`.

    `is_agreed`: it is a deletion that is known to be on a write quorum. `is_unshipped`: it waits for the origin.
    """

    slot: int
    register: Register
    has_body: bool = False
    is_agreed: bool = False
    is_unshipped: bool = False


class NodeRecord(msgspec.Struct, frozen=True):
    """`DiskState` without its floors."""

    numbers: dict[str, int]
    disk_generations: dict[str, int]
    behind: list[int]
    disks: tuple[DiskEntry, ...]


class Digest(msgspec.Struct, frozen=True):
    """The XOR of the hashes of all other keys, and that of their values' checksums. Each commit writes it.

    A register that has vanished, or gone back to an older value, would be a silently forgotten promise.
    """

    format: int
    keys: int
    values: int


def hash_of(key: str) -> int:
    """What a key adds to `Digest.keys`."""
    return xxhash.xxh3_64_intdigest(key.encode())


def checksum_of(value: bytes) -> int:
    """What a value that was made or verified here adds to `Digest.values`."""
    return int(value[: CHECKSUM_BYTES - 1], 16)


def pack(key: str, fields: Any, rest: bytes = b"", kind: Any = None) -> bytes:
    """The value for a key. `kind` is the type of `fields`, where that is not their class."""
    kind = kind or type(fields)
    content = b"%b\n%b" % (_encode(msgspec.convert(fields, _named(kind), from_attributes=True)), rest)
    return _first_line(key, content) + content


def unpack(key: str, value: bytes | None, kind: type[Value]) -> tuple[Value, bytes]:
    """The fields of a value, and what follows them. Raises BadRecord."""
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
    return msgspec.json.Decoder(_named(kind))


@cache
def _named(kind: Any) -> Any:
    """The same type, with structs that are encoded with the names of their fields; the model's are arrays."""
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        fields = [(field.name, _named(field.type), field.default) for field in msgspec.structs.fields(kind)]
        return msgspec.defstruct(kind.__name__, fields, frozen=True, kw_only=True, omit_defaults=True)
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin in (types.UnionType, typing.Union):
        return reduce(operator.or_, map(_named, arguments))
    return origin[tuple(map(_named, arguments))] if origin in (tuple, list, dict) else kind
