"""Listings of the interfaces that docs/status.md#what-stays-stable declares stable, and a check for breaking changes.

A listing has one line for each *owner*, such as a class or a configuration section. The line has the owner's name
followed by its *members*, such as fields or settings. A member's text contains everything that must not change about
it, and ends with `!` if the member is required. Compatible changes add owners or optional members, or make a
required member optional.
"""

import dataclasses
import inspect
import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgspec

import checker.history
from checker.cli.main import EXIT_CODES as CHECKER_CODES
from checker.trace.manifest import json_schema as manifest_schema
from checker.verdict import Verdict
from ci.reference.configuration import keys
from integration.support.packages import ROOT
from tracegen.cli.main import EXIT_CODES as TRACEGEN_CODES
from tracegen.core import system
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError, NoEffect
from tracegen.systems.declared import Declaration

Members = Iterator[tuple[str, str]]
"""An iterator of (owner, member) pairs, such as a configuration section and one of its settings."""
EMPTY: Final = inspect.Parameter.empty


def text_of(members: Members) -> str:
    """Format (owner, member) pairs as a listing with one line for each owner."""
    owners: dict[str, dict[str, None]] = {}
    for owner, member in members:
        owners.setdefault(owner, {})[member.replace(" ", "")] = None
    return "".join(f"{owner} {' '.join(own)}\n" for owner, own in owners.items())


def breaks(frozen: str, current: str, changelog: str = "") -> list[str]:
    """Compare two listings of an interface, and return a message for each incompatible change.

    A change is incompatible if `current` removes or alters a member of `frozen`, or adds a required member to an
    existing owner (a class, function or section). A change is left out if `changelog` has the member's full name as
    code, such as `log.lease_s`. A choice must follow its setting's name. A function's name covers its parameters, and
    the name of an owner that is gone covers all its members.
    """
    before, now = (
        {owner: set(members) for owner, *members in map(str.split, text.splitlines())} for text in (frozen, current)
    )
    found: list[tuple[str, str, str]] = []
    for owner, members in before.items():
        own = now.get(owner, set())
        relaxed = {f"{member.partition('=')[0]}!" for member in own}  # a required member may become optional
        found += ((owner, "has lost", member) for member in sorted(members - own - relaxed))
        found += ((owner, "now requires", member) for member in sorted(own - members) if member.endswith("!"))
    quoted = re.findall("`([^`]+)`", changelog)
    return [
        f"{owner} {change} {member}"
        for owner, change, member in found
        if not any(re.search(_name_pattern(owner, member, is_gone=owner not in now), code) for code in quoted)
    ]


def settings() -> Members:
    for name, setting, _, is_agreed in keys():
        section, _, key = name.rpartition(".")
        if section != "advanced":
            kind = "choice" if setting.choices else getattr(setting.kind, "__name__", "other")
            default = "!" if setting.default is msgspec.NODEFAULT else f"={_literal(setting.default)}"
            yield section or ".", f"{key}:{'agreed,' * is_agreed}{kind}{default}"
            yield from ((section or ".", f"{key}~{choice}") for choice in setting.choices)
    # they are compared as a whole when a link opens, so that even an addition would keep releases apart
    yield "(agreed)", f"{sum(key.is_agreed for key in keys())}!"


def traces() -> Members:
    yield from _schema(json.loads((ROOT / "spec/trace.schema.json").read_bytes()))


def manifests() -> Members:
    # The listings of earlier commits know the class MappedStep as Step. No manifest contains either name.
    for owner, member in _schema(manifest_schema()):
        yield owner.replace("MappedStep", "Step"), member.replace("MappedStep", "Step")
    yield from ((f"verdict:{owner}", member.rstrip("!")) for owner, member in _schema(msgspec.json.schema(Verdict)))


def plugins() -> Members:
    own = map(vars(system).get, system.__all__)
    for each in (*own, Control, HarnessError, NoEffect, *map(vars(checker.history).get, checker.history.__all__)):
        if isinstance(each, type):
            yield from _class(each)
        elif inspect.isfunction(each):
            yield from _signature(each.__name__, each)
    yield from ((f"toml:{owner}", member) for owner, member in _schema(msgspec.json.schema(Declaration)))


def exit_codes() -> Members:
    for program, table in (("checker", CHECKER_CODES), ("tracegen", TRACEGEN_CODES)):
        for command, meanings in table.items():
            yield from ((f"{program}:{command}", str(code)) for code, meaning in enumerate(meanings) if meaning)


LISTS: Final[Mapping[str, Callable[[], Members]]] = {
    "settings": settings,
    "traces": traces,
    "manifests": manifests,
    "plugins": plugins,
    "exit-codes": exit_codes,
}


def _name_pattern(owner: str, member: str, is_gone: bool) -> str:
    """Return the regular expression for the name under which users know a member. `is_gone` refers to its owner."""
    if is_gone and owner != ".":
        command = re.sub("^(verdict|toml):", "", owner).removesuffix("()").replace(":", " ")
        return rf"^{re.escape(command)}(\(\))?$|{_name_pattern(owner, member, is_gone=False)}"
    owner = owner.rpartition(":")[2].removesuffix("()").strip(".")
    is_signature = re.match(r"class$|\(\)$|\d*:", member)
    name = owner if is_signature else f"{owner}.{re.split('[:=~!]', member)[0]}".strip(".")
    choice = rf"\W+{re.escape(member.partition('~')[2])}" if "~" in member else ""
    return rf"(?<![\w.]){re.escape(name)}{choice}(?![\w.])"


def _schema(schema: Mapping[str, Any]) -> Members:
    for owner, definition in schema["$defs"].items():
        yield from ((owner, f"~{choice}") for choice in definition.get("enum", ()))
        for name, value in definition.get("properties", {}).items():
            default = f"={_literal(value['default'])}" if "default" in value else ""
            yield owner, name + ("!" if name in definition.get("required", ()) else default)
            yield from ((owner, f"{name}:{kind}") for kind in _kinds(value))


def _kinds(value: Mapping[str, Any]) -> Iterator[str]:
    """Yield a name for each type or enum value that a JSON Schema allows."""
    if "anyOf" in value:
        yield from (kind for each in value["anyOf"] for kind in _kinds(each))
    elif "enum" in value:
        yield from map(str, value["enum"])
    elif isinstance(item := value.get("items") or value.get("additionalProperties"), dict):
        yield from (f"{value['type']}[{kind}]" for kind in _kinds(item))
    else:
        yield str(value.get("type") or value.get("$ref", "any").rpartition("/")[2])


def _class(kind: type) -> Members:
    yield kind.__name__, "class"
    if dataclasses.is_dataclass(kind) or issubclass(kind, tuple | msgspec.Struct):
        yield from _signature(f"{kind.__name__}()", kind)
    parts = kind.__mro__ if kind is system.System else (kind,)
    for name, value in (member for part in parts for member in vars(part).items()):
        if kind is system.System and name == "read_scenario":  # in the last base class
            return
        if inspect.isfunction(value) and name[0] != "_" and value is not system.System.configure:
            yield from _signature(f"{kind.__name__}.{name}", value)
        elif name[0] != "_" and not inspect.ismemberdescriptor(value):
            yield kind.__name__, name


def _signature(owner: str, function: Callable[..., object]) -> Members:
    yield owner, "()"
    for position, each in enumerate(inspect.signature(function).parameters.values()):
        is_required = each.default is EMPTY and each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
        yield owner, f"{'' if each.kind is each.KEYWORD_ONLY else position}:{each.name}{'!' * is_required}"


def _literal(value: object) -> str:
    return msgspec.json.encode(value, enc_hook=str).decode()
