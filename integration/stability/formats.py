"""Descriptions of the formats that this release stores or sends, by which the gate notices a change without a number.

`python -m integration.stability.formats` freezes the description of each new number, and of a new release, in
fixtures/formats. It never changes a file.

A description has a line for each structure, with its name and its layout. Only the layouts are compared, so code may
be renamed or moved. The structures are found where the server decodes them, so a new one needs no entry here. A change
of meaning that keeps the layout is not noticed; the recorded sites are there for that.
"""

import ast
import hashlib
import importlib
import json
import typing
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple

import apsw
import msgspec
from msgspec import inspect

from checker import operations, verdict
from checker.run import run_file
from checker.trace import checkpoint as replay_checkpoint
from impl.cluster import wire
from impl.cluster.registry import embedded
from impl.components.logtier.cold import manifest as log_manifest
from impl.host.release import release
from impl.origin.cache.disk import file as cache_file
from impl.origin.remote.bucket import fence, labels, records
from impl.protocol import events
from impl.protocol.upgrade import NEWEST, VERSIONS
from impl.services.encryption import envelope
from impl.services.recovery import layout
from impl.storage.sqlite.migrate import migrate
from integration.support.packages import ROOT

FROZEN: Final = Path(__file__).with_name("fixtures") / "formats"
NOT_STORED: Final = (
    *(
        "impl.api",
        "impl.cli",
        "impl.config",
        "impl.etcd",
        "impl.keys.vault",
        "impl.access.policy",
        "impl.origin.shared.events",
    ),
    *("impl.server.doctor", "impl.server.http_workers", "impl.server.process", "impl.server.configuration"),
    *("impl.server.cache_command", "impl.server.recover_command", "impl.services.admin.verification"),
    *("impl.components.lakehouse.delta_sharing", "impl.components.lakehouse.catalog_commands"),
    "impl.components.lakehouse.catalog.formats.properties",
)
"""The modules, by prefix, that decode only what clients, operators and other programs send."""
DECODED_ELSEWHERE: Final = (
    *("impl.protocol.messages", "impl.node.erasure.calls", "impl.node.membership.calls"),
    "impl.origin.cache.calls.",
    *("impl.cluster.wire", "impl.access.iam.records", "impl.components.lakehouse.catalog.entries"),
    "impl.components.lakehouse.sharing.registry",
)
"""The modules, by prefix, whose structures reach a decoder as an argument. They belong to the cluster version."""
Layouts = dict[str, str]
"""The name of each part of a format, by its layout."""


class Format(NamedTuple):
    """The current number of a format, and its description."""

    number: int
    layouts: Layouts

    @property
    def text(self) -> str:
        return "".join(sorted(f"{name} {each}\n" for each, name in self.layouts.items()))


def layouts_in(text: str) -> Layouts:
    """Parse a frozen `Format.text`."""
    return {each: name for name, _, each in (line.partition(" ") for line in text.splitlines())}


def current() -> dict[str, Format]:
    """Return the formats of this checkout by name. The cluster version covers all that has no number of its own."""
    own = {
        "envelope": Format(envelope.FORMAT, described([envelope.Envelope])),
        "label": Format(labels.FORMAT, dict.fromkeys(labels.OURS, "metadata")),
        "record": Format(records.FORMAT, described([records.Record])),
        "fence": Format(fence.FORMAT, described([fence.FenceRecord])),
        "checkpoint": Format(
            layout.FORMAT, described([layout.Header, layout.CheckpointManifest, layout.Configuration])
        ),
        "cache": Format(cache_file.FORMAT, described(_decoded_by(cache_file)) | _tables(cache_file._SCHEMA)),
        "registry": Format(embedded.FORMAT, described(_decoded_by(embedded))),
        "log-manifest": Format(log_manifest.FORMAT, described(_decoded_by(log_manifest))),
        "trace": Format(events.SCHEMA, _events()),
        "run": Format(run_file.RUN_FORMAT, described([run_file.RunFile, operations.Operation, operations.Fault])),
        "verdict": Format(verdict.SCHEMA, described([verdict.Verdict])),
        "replay-checkpoint": Format(
            replay_checkpoint.CHECKPOINT_FORMAT, described([replay_checkpoint.ReplayCheckpoint])
        ),
    }
    numbered = {each for one in own.values() for each in one.layouts}
    rest = {each: name for each, name in described(_decoded_by_the_server()).items() if each not in numbered}
    frames = {f"{kind.name}={kind.value}": "frame" for kind in wire.FrameKind}
    version = {" ".join(map(str, VERSIONS[NEWEST][1:])): "numbers"}
    return own | {"cluster": Format(NEWEST, rest | frames | version | _tables())}


def frozen_files(formats: Mapping[str, Format]) -> dict[Path, str]:
    """Return the files that freeze these formats, and the file that lists their numbers for this release."""
    numbers = "".join(f"{name} {each.number}\n" for name, each in sorted(formats.items()))
    files = {FROZEN / f"{name}-{each.number}.txt": each.text for name, each in formats.items()}
    return files | {FROZEN / f"release-{release()}.txt": numbers}


def described(kinds: Iterable[Any]) -> Layouts:
    """Return the layouts of all structures that occur in these types."""
    found: Layouts = {}
    for each in inspect.multi_type_info(list(kinds)):
        _layout(each, found, ())
    return found


def _layout(kind: inspect.Type, found: Layouts, within: tuple[type, ...]) -> str:
    """Return a text that stands for a type, and add the layout of each structure in the type to `found`."""
    if isinstance(kind, inspect.Metadata):
        return _layout(kind.type, found, within)
    if isinstance(kind, inspect.StructType | inspect.NamedTupleType | inspect.DataclassType):
        if kind.cls in within:
            return "self"
        is_array = getattr(kind, "array_like", isinstance(kind, inspect.NamedTupleType))
        fields = [
            f"{'' if is_array else f'{each.encode_name}:'}{_layout(each.type, found, (*within, kind.cls))}"
            + "!" * each.required
            for each in kind.fields
        ]
        tag = getattr(kind, "tag", None) or ""
        text = f"{tag}[{' '.join(fields)}]" if is_array else f"{tag}{{{' '.join(sorted(fields))}}}"
        found.setdefault(text, kind.cls.__name__)
        return f"#{hashlib.sha256(text.encode()).hexdigest()[:6]}"
    parts = (getattr(kind, name, ()) for name in ("types", "key_type", "value_type", "item_type", "item_types"))
    inner = [_layout(each, found, within) for part in parts for each in (part if isinstance(part, tuple) else (part,))]
    choices = [each.value for each in kind.cls] if isinstance(kind, inspect.EnumType) else getattr(kind, "values", ())
    inner += sorted(map(str, choices))
    return type(kind).__name__.removesuffix("Type").lower() + (f"({','.join(inner)})" if inner else "")


def _decoded_by_the_server() -> Iterator[Any]:
    for file in sorted((ROOT / "impl").rglob("*.py")):
        name = ".".join(file.relative_to(ROOT).with_suffix("").parts)
        if name.startswith(DECODED_ELSEWHERE):
            yield from _structures(vars(importlib.import_module(name)).values())
        elif "tests" not in file.parts and not name.startswith(NOT_STORED) and "msgspec" in file.read_text():
            yield from _decoded_by(importlib.import_module(name))


def _decoded_by(module: ModuleType) -> Iterator[Any]:
    """Yield the structures that a module decodes. If it decodes a type that it is given, yield all that it defines."""
    for call in ast.walk(ast.parse(Path(str(module.__file__)).read_text())):
        match call:
            case ast.Call(func=ast.Attribute(attr="decode"), keywords=[*_, ast.keyword(arg="type", value=kind)]):
                pass
            case ast.Call(func=ast.Attribute(attr="Decoder"), args=[kind]):
                pass
            case ast.Call(func=ast.Attribute(attr="convert", value=ast.Name(id="msgspec")), args=[_, kind]):
                pass
            case _:
                continue
        try:
            yield eval(ast.unparse(kind), dict(vars(module)))
        except NameError:
            yield from (each for each in _structures(vars(module).values()) if each.__module__ == module.__name__)


def _structures(values: Iterable[object]) -> list[type]:
    kinds = (each for each in values if isinstance(each, type) and typing.get_origin(each) is None)
    return [each for each in kinds if issubclass(each, msgspec.Struct) and each is not msgspec.Struct]


def _tables(schema: str = "") -> Layouts:
    """Return the columns and indexes of the database that `schema` creates, or of a node's database."""
    with closing(apsw.Connection(":memory:")) as connection:
        if schema:
            connection.execute(schema)
        else:
            migrate(connection, Path("unused"), 0)
        found = {}
        for kind, name in connection.execute("SELECT type, name FROM sqlite_master WHERE type != 'trigger'").fetchall():
            columns = connection.execute(f"SELECT name FROM pragma_{kind}_info(?)", (name,))
            found[f"{name}({' '.join(str(column) for (column,) in columns)})"] = str(kind)
        return found


def _events() -> Layouts:
    """Return the layout of each trace event, from the schema without its prose."""

    def bare(value: Any) -> Any:
        if isinstance(value, dict):
            kept = (pair for pair in value.items() if not (pair[0] == "description" and isinstance(pair[1], str)))
            return {name: bare(each) for name, each in kept}
        return list(map(bare, value)) if isinstance(value, list) else value

    schema = json.loads((ROOT / "spec/trace.schema.json").read_bytes())["$defs"]
    digests = {name: hashlib.sha256(json.dumps(bare(each), sort_keys=True).encode()) for name, each in schema.items()}
    return {f"{name}#{digest.hexdigest()[:12]}": "event" for name, digest in digests.items()}


if __name__ == "__main__":
    FROZEN.mkdir(exist_ok=True)
    for path, content in frozen_files(current()).items():
        if not path.exists():
            path.write_text(content)
            print(path.relative_to(ROOT))
