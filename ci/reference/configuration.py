"""The generator of docs/reference/configuration.md and of the JSON Schema, from the declarations of settings."""

import ast
import functools
import inspect
import itertools
import math
import re
import textwrap
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from impl.config.schema import Agreed, Derived, Range, Section, Setting, full_key, settings_in
from impl.config.settings import Settings
from impl.server.components import ServerSettings

_INTRODUCTION: Final = """\
# Configuration

<!-- written by `make reference` -->

This page describes the settings that an operator sets. For a first configuration, see
[Run three nodes](../tutorial/server.md).

**A setting that an operator rarely needs, such as a timeout or a batch size, is only named here.** The
[JSON schema](configuration.schema.json) has the description, type, range and default of every setting. It also has the
keys of `advanced`, and the alternative names of some keys.

- The configuration is a YAML file, and all nodes of a cluster can use the same file. An unknown key is refused.
- A file that contains a secret must be private (`chmod 600`).
- `${NAME}` in a string is replaced by the environment variable `NAME`.
- Times are in seconds, and sizes in bytes. Relative paths begin at the file's own directory.
- `SIGHUP` reloads the file. [Restarts](../operate/deploy.md#restart-a-node) says which changes then take effect.
- A setting that is marked *agreed* must be [the same on all nodes](../tutorial/server.md#agreed-settings).

For completion and checks in your editor, begin the file with
`# yaml-language-server: $schema=docs/reference/configuration.schema.json`. Required keys, and rules that involve
several keys, are checked when a node starts.
"""
_ALIAS: Final = "Another name of"
COMMON_NUMBERS: Final = (
    "initial_cluster.*",
    "bodies.replication",
    "bodies.rs.*",
    "bodies.lrc.*",
    "cache.size_bytes",
    "archive.lag_*",
    "trace.verify_every_s",
    "limits.connections_per_address_max",
    "limits.http_workers",
)
"""The patterns of the numeric settings that the page describes. It only names all other numbers."""
RARE_SETTINGS: Final = (
    "*.trace_file",
    "s3.signature_v2",
    "storage.wal.*",
    "bodies.*backend",
    "encryption.vault.mount",
    "encryption.vault.namespace",
    "archive.s3.addressing",
    "archive.s3.credentials.session_token",
    "archive.s3.requester_pays",
    "site.*",
    "registry.gossip.*",
    "healing.enabled",
    "jobs.*",
    "routes.*",
    "log.etcd.maintain",
    "log.low_water_mark",
    "enable_erasure_coding",
)
"""The patterns of the settings that the page only names, although they are not numbers."""


class DocumentedKey(NamedTuple):
    """A key of the configuration file, with its declaration and its description.

    `name` is the full dotted name, with `[]` after each list, as in `initial_cluster.nodes[].node_id`. `is_agreed` is
    true if all nodes must have the same value.
    """

    name: str
    setting: Setting
    description: str
    is_agreed: bool

    @property
    def is_alias(self) -> bool:
        """Whether the key is only another name of a setting."""
        return self.description.startswith(_ALIAS)

    @property
    def is_rare(self) -> bool:
        """Whether the page only names the key, and leaves its description to the schema."""
        if self.setting.kind in (int, float):
            return not any(fnmatchcase(self.name, pattern) for pattern in COMMON_NUMBERS)
        return any(fnmatchcase(self.name, pattern) for pattern in RARE_SETTINGS)


def keys(section: type[Section] = ServerSettings, parent: str = "", is_agreed: bool = False) -> Iterator[DocumentedKey]:
    """Yield every configuration key in a section and its subsections, including aliases.

    `parent` is the section's dotted name, and `is_agreed` says whether the whole section must be equal on all nodes.

    Raises:
        KeyError: A setting has no docstring.
    """
    for setting in settings_in(section):
        name, *aliases = (full_key(parent, key) for key in setting.keys)
        agreed = is_agreed or setting.marker(Agreed) is not None
        if setting.is_section:
            yield from keys(setting.kind, f"{name}[]" if setting.container else name, agreed)
            continue
        suffix = ".NODE" if setting.container is Mapping else ""
        yield DocumentedKey(name + suffix, setting, _docstrings(section)[setting.name], agreed)
        yield from (DocumentedKey(alias, setting, f"{_ALIAS} `{name}`.", agreed) for alias in aliases)


def document() -> str:
    """Return the Markdown page of the settings, with a part for each section and one for the top-level keys."""
    summaries = {each.keys[0]: inspect.getdoc(each.kind) for each in settings_in(ServerSettings) if each.is_section}
    sections: dict[str, list[DocumentedKey]] = {}
    for key in keys():
        if not key.is_alias:
            sections.setdefault(key.name.split(".")[0] if "." in key.name else "", []).append(key)
    parts = []
    for section in sorted(sections, key=lambda name: not name):
        parts += [f"## `{section}`" if section else "## Keys at the top level", summaries.get(section)]
        if section != "advanced":
            parts += _describe(section, sections[section])
    text = "\n\n".join(filter(None, parts))
    return _INTRODUCTION + "\n" + re.sub(r"docs/(\w+/([\w-]+\.md)[#\w-]*)", r"[`\2`](../\1)", text) + "\n"


def json_schema() -> dict[str, Any]:
    """Return the JSON Schema of the configuration file, with each key's description, type, range and default."""
    root = _mapping()
    for name, setting, description, is_agreed in keys():
        *sections, key = name.split(".")
        parent = root
        for section in sections:
            empty = {"type": "array", "items": _mapping()} if section.endswith("[]") else _mapping()
            child = parent["properties"].setdefault(section.removesuffix("[]"), empty)
            parent = child.get("items", child)
        value = {"type": "array", "items": _schema(setting)} if setting.container is tuple else _schema(setting)
        value = _annotations(setting, description, is_agreed) | value
        if setting.container is Mapping:
            parent["additionalProperties"] = value
        else:
            parent["properties"][key] = value
    return root


def _describe(section: str, members: list[DocumentedKey]) -> Iterator[str]:
    """Yield a section's table and the names of its rare keys. Keys that are described alike share a row."""
    rows: dict[str, list[DocumentedKey]] = {}
    for key in members:
        meaning = key.description + " *Agreed.*" * key.is_agreed
        rows.setdefault(f"{_values(key.setting)} | {_default(key.setting)} | {meaning}", []).append(key)
    table, rare = [], []
    for cells, alike in rows.items():
        names = ", ".join(f"`{key.name.removeprefix(f'{section}.')}`" for key in alike)
        if all(key.is_rare for key in alike):
            rare.append(names)
        else:
            table.append(f"| {names} | {cells} |")
    if table:
        yield "\n".join(["| key | value | default | meaning |", "|---|---|---|---|", *table])
    if rare:
        yield textwrap.fill(f"In the schema: {', '.join(rare)}.", 120)


@functools.cache
def _docstrings(section: type) -> dict[str, str]:
    """Return the docstrings of a section's fields by name, read from the source because Python discards them."""
    if section is ServerSettings:  # a generated class, which adds only sections
        return _docstrings(Settings)
    found = {} if section is Section else dict(_docstrings(section.__bases__[0]))
    for pair in itertools.pairwise(ast.iter_child_nodes(ast.parse(inspect.getsource(section)).body[0])):
        match pair:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                found[name] = " ".join(text.split())
    return found


def _values(setting: Setting) -> str:
    if setting.kind is bool:
        return "boolean"
    text = ", ".join(f"`{choice}`" for choice in setting.choices) or setting.expected.removeprefix("a ")
    text = re.sub(r"\d{6,}", lambda digits: _short(int(digits[0])), text)
    return f"list of {text}" if setting.container is tuple else text


def _short(number: int) -> str:
    return f"2^{number.bit_length() - 1}" if number.bit_count() == 1 else str(number)


def _default(setting: Setting) -> str:
    if derived := setting.marker(Derived):
        return derived.description
    match setting.default:
        case bool(flag):
            return f"`{str(flag).lower()}`"
        case int(number) | float(number):
            return f"`{number:.16g}`"
        case str(text) if text:
            return f"`{text}`"
        case tuple(items) if items:
            return f"`[{', '.join(items)}]`"
    return "required" if setting.is_required else ""


def _annotations(setting: Setting, description: str, is_agreed: bool) -> dict[str, Any]:
    """Return the schema's keywords for a setting's description and default. A derived default is given in words."""
    description += " All nodes must have the same value." * is_agreed
    if derived := setting.marker(Derived):
        return {"description": f"{description} Default: {derived.description}."}
    if setting.is_required:
        return {"description": f"{description} Required."}
    default = list(setting.default) if isinstance(setting.default, tuple) else setting.default
    return {"description": description} | ({"default": default} if _default(setting) else {})


def _schema(setting: Setting) -> dict[str, Any]:
    if setting.choices:
        return {"type": "string", "enum": list(setting.choices)}
    types = {bool: "boolean", int: "integer", float: "number", str: ["string", "integer"]}
    schema: dict[str, Any] = {"type": types.get(setting.kind, "string")}
    if bounds := setting.marker(Range):
        schema["exclusiveMinimum" if bounds.above else "minimum"] = bounds.low
        if bounds.high < math.inf:
            schema["maximum"] = bounds.high
    return schema


def _mapping() -> dict[str, Any]:
    return {"type": "object", "additionalProperties": False, "properties": {}}
