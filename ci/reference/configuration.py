"""The generator of docs/reference/configuration.md and of the JSON Schema, from the declarations of settings."""

import ast
import functools
import inspect
import itertools
import math
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from impl.config.schema import Agreed, Derived, Range, Section, Setting, full_key, settings_in
from impl.config.settings import Settings
from impl.server.components import ServerSettings

_INTRODUCTION: Final = """\
# Configuration

<!-- written by `make reference` -->

This page lists every setting of a node. For a first configuration, see [Run three nodes](../tutorial/cluster.md).

- The configuration is a YAML file, and all nodes of a cluster can use the same file. An unknown key is refused.
- A file that contains a secret must be private (`chmod 600`).
- `${NAME}` in a string is replaced by the environment variable `NAME`.
- Times are in seconds, and sizes in bytes. Relative paths begin at the file's own directory.
- `SIGHUP` reloads the file. [Restarts](../operate/restarts.md) says which changes then take effect.
- A setting that is marked *agreed* must be [the same on all nodes](../tutorial/cluster.md#agreed-settings).

For completion and checks in your editor, point it to the [JSON schema](configuration.schema.json), for example with the
first line `# yaml-language-server: $schema=docs/reference/configuration.schema.json`. The schema knows keys, types and
ranges. Required keys, and rules that involve several keys, are checked when a node starts.
"""


class DocumentedKey(NamedTuple):
    """A key of the configuration file, with its declaration and its description.

    `name` is the full dotted name, with `[]` after each list, as in `initial_cluster.nodes[].node_id`. `is_agreed` is
    true if all nodes must have the same value.
    """

    name: str
    setting: Setting
    description: str
    is_agreed: bool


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
        yield from (DocumentedKey(alias, setting, f"Another name of `{name}`.", agreed) for alias in aliases)


def document() -> str:
    """Return the Markdown page of all settings, with a table for each section and one for the top-level keys."""
    summaries = {each.keys[0]: inspect.getdoc(each.kind) for each in settings_in(ServerSettings) if each.is_section}
    tables: dict[str, list[str]] = {}
    for name, setting, description, is_agreed in keys():
        section, key = name.split(".", 1) if "." in name else ("", name)
        meaning = description + " *Agreed.*" * is_agreed
        tables.setdefault(section, []).append(f"| `{key}` | {_values(setting)} | {_default(setting)} | {meaning} |")
    lines = []
    for section in sorted(tables, key=lambda name: not name):
        lines.append(f"## `{section}`\n" if section else "## Keys at the top level\n")
        lines += [f"{summaries[section]}\n"] if section in summaries else []
        lines += ["| key | value | default | meaning |", "|---|---|---|---|", *tables[section], ""]
    return _INTRODUCTION + "\n" + re.sub(r"docs/(\w+/([\w-]+\.md)[#\w-]*)", r"[`\2`](../\1)", "\n".join(lines))


def json_schema() -> dict[str, Any]:
    """Return the JSON Schema of the configuration file, which gives editors each key's type, range and description."""
    root = _mapping()
    for name, setting, description, _ in keys():
        *sections, key = name.split(".")
        parent = root
        for section in sections:
            empty = {"type": "array", "items": _mapping()} if section.endswith("[]") else _mapping()
            child = parent["properties"].setdefault(section.removesuffix("[]"), empty)
            parent = child.get("items", child)
        value = {"type": "array", "items": _schema(setting)} if setting.container is tuple else _schema(setting)
        if setting.container is Mapping:
            parent["additionalProperties"] = {"description": description, **value}
        else:
            parent["properties"][key] = {"description": description, **value}
    return root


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
    text = " or ".join(f"`{choice}`" for choice in setting.choices) or setting.expected.removeprefix("a ")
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


def _schema(setting: Setting) -> dict[str, Any]:
    if setting.choices:
        return {"enum": list(setting.choices)}
    types = {bool: "boolean", int: "integer", float: "number", str: ["string", "integer"]}
    schema: dict[str, Any] = {"type": types.get(setting.kind, "string")}
    if bounds := setting.marker(Range):
        schema["exclusiveMinimum" if bounds.above else "minimum"] = bounds.low
        if bounds.high < math.inf:
            schema["maximum"] = bounds.high
    return schema


def _mapping() -> dict[str, Any]:
    return {"type": "object", "additionalProperties": False, "properties": {}}
