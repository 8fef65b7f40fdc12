"""A recorder of a release's node-to-node protocol: a handshake, a frame of every kind, and all payload layouts.

`python -m integration.stability.links FOLDER` writes these fixtures. `record --source` runs this module against another
revision, which must have the modules that are imported here.
"""

import json
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import inspect

from impl.base.model import AcceptedPage, Rows
from impl.cluster import handshake, wire
from impl.cluster.handshake import Dialling, Greeting, Hello, NodeIdentity
from impl.cluster.secret import Secret
from impl.node.erasure import calls as shard_calls
from impl.node.membership import calls as move_calls
from impl.origin.pages import calls as cache_calls
from impl.protocol import messages
from impl.protocol.membership import Membership

SECRET: Final = Secret("the secret of the fixtures")
NEWEST: Final[int] = getattr(handshake, "NEWEST", 1)
PAYLOADS: Final[Mapping[str, Any]] = {
    "ASK": messages.Accept,
    "RESPONSE": messages.State,
    "FAILED": messages.Failure,
    **dict.fromkeys(("VERSION", "PREPARE_VERSION"), int),
    **dict.fromkeys(("PROBE", "RECALL", "ASK_DISK_GENERATION"), str),
    "EPOCH": Membership,
    **dict.fromkeys(("CALL", "SHARDS"), bytes),
    **dict.fromkeys(("PUT_PART", "GET_PART", "PART_FOLLOWS"), wire.PartHeader),
    "SCAN": wire.Scan,
    "AT": list[str],
    **dict.fromkeys(("HAVE", "CHOSEN"), wire.Deletions),
    "DIGESTS": None,
    "ACCEPTED": wire.AskAccepted,
    "BEHIND": wire.Behind,
    "ARCHIVED": messages.Archived,
    "REFUSED": messages.Refused,
    "FENCE_DISK": wire.FenceDisk,
    "KNOWN": wire.AskKnown,
    "WATERMARKS": dict[str, int],
    "CACHE": cache_calls.Lookup,
}
NUMBER: Final = 2


def payload_type(kind: str, version: int) -> Any:
    if kind in ("PING", "PONG"):
        return wire.NamedPulse if version > 1 else wire.Pulse
    return PAYLOADS[kind]


def dialling(version: int) -> Dialling:
    return Dialling(SECRET, Hello("c0ffee", "n1", "n2", "control", 7, 1, "1" * 32, 3, {"a": "b"}, **_stated(version)))


def greeting(request: str, version: int) -> Greeting:
    pairs = (line.partition(b": ") for line in request.encode().split(b"\r\n")[1:])
    headers, own = {name.lower(): value for name, _, value in pairs}, NodeIdentity("n2", 9, "c0ffee", {"a": "b"})
    return handshake.greet(SECRET, own, 1, "2" * 32, ("n1",), headers, **_stated(version))


def layouts() -> str:
    """Return a listing, in the format of names.py, of the frame kinds and all structures that frames may contain."""
    modules = (wire, messages, cache_calls, shard_calls, move_calls)
    structs = (each for module in modules for each in vars(module).values() if isinstance(each, type))
    found: dict[str, str] = {}
    for each in inspect.multi_type_info([AcceptedPage, Rows, Hello, *filter(_is_struct, structs)]):
        _name(each, found)
    kinds = " ".join(f"{kind.name}={kind.value}" for kind in wire.FrameKind)
    return f"FrameKind {kinds}\n" + "".join(f"{owner} {members}\n" for owner, members in sorted(found.items()))


def record(folder: Path) -> None:
    """Write a sample session between two nodes to `link.json` in `folder`, and the layouts to `payloads.txt`."""
    dialler = dialling(NEWEST)
    request = dialler.request("n2").decode()
    response = greeting(request, NEWEST).response
    seal = dialler.check_response(response.removesuffix(b"\r\n\r\n"))[1].sending
    records = {}
    for kind in wire.FrameKind:
        payload = wire.encode(_sample(inspect.type_info(payload_type(kind.name, NEWEST)), kind.name.lower()))
        part = bytes(NUMBER) if kind.name in ("PUT_PART", "PART_FOLLOWS") else b""
        records[kind.name] = (wire.record(seal, wire.frame(kind, 5, payload)) + part).hex()
    session = {"version": NEWEST, "request": request, "response": response.decode(), "records": records}
    (folder / "link.json").write_text(json.dumps(session, indent=1) + "\n")
    (folder / "payloads.txt").write_text(layouts())


def _stated(version: int) -> dict[str, Any]:
    return {"version": version} if version > 1 else {}


def _is_struct(kind: type) -> bool:
    return issubclass(kind, msgspec.Struct) and kind is not msgspec.Struct


def _name(kind: inspect.Type, found: dict[str, str]) -> str:
    """Return the name of a type, and add the layout of each structure within the type to `found`."""
    if isinstance(kind, inspect.Metadata):
        return _name(kind.type, found)
    if isinstance(kind, inspect.StructType | inspect.NamedTupleType):
        owner = f"{kind.cls.__module__.split('.')[-2]}.{kind.cls.__name__}"
        if owner not in found:
            found[owner] = ""
            found[owner] = " ".join((f"tag={getattr(kind, 'tag', None)}", *_fields(kind, found)))
        return kind.cls.__name__
    parts = (getattr(kind, name, ()) for name in ("types", "key_type", "value_type", "item_type", "item_types"))
    inner = [_name(each, found) for part in parts for each in (part if isinstance(part, tuple) else (part,))]
    inner += map(str, getattr(kind, "values", ()))
    return type(kind).__name__.removesuffix("Type").lower() + (f"[{','.join(inner)}]" if inner else "")


def _fields(kind: inspect.StructType | inspect.NamedTupleType, found: dict[str, str]) -> Iterator[str]:
    for position, each in enumerate(kind.fields):
        place = f"{position}:" if getattr(kind, "array_like", True) else ""
        yield f"{place}{each.encode_name}:{_name(each.type, found)}{'!' * each.required}"


def _sample(kind: inspect.Type, text: str, depth: int = 0) -> object:
    """Build a sample value of a type from plain lists and dicts. Each string in it is the name of its field."""
    match kind:
        case inspect.Metadata():
            return _sample(kind.type, text, depth)
        case inspect.StructType() | inspect.NamedTupleType():
            fields = {each.encode_name: _sample(each.type, each.name, depth + 1) for each in kind.fields}
            if tag := getattr(kind, "tag", None):
                fields = {"type": tag, **fields}
            return list(fields.values()) if getattr(kind, "array_like", True) else fields
        case inspect.UnionType():
            return None if depth > 2 and kind.includes_none else _sample(kind.types[0], text, depth)
        case inspect.TupleType():
            return [_sample(each, text, depth) for each in kind.item_types]
        case inspect.CollectionType():
            return [] if depth > 2 else [_sample(kind.item_type, text, depth)]
        case inspect.DictType():
            return {_sample(kind.key_type, text): _sample(kind.value_type, text, depth)}
        case inspect.LiteralType():
            return kind.values[0]
    plain = {inspect.StrType: text, inspect.BytesType: text.encode(), inspect.IntType: NUMBER, inspect.BoolType: True}
    return {**plain, inspect.FloatType: 0.5, inspect.NoneType: None}[type(kind)]


if __name__ == "__main__":
    record(Path(sys.argv[1]))
