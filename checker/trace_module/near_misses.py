r"""Compares the names in accepted logs with those in a trace module, to find what a misspelling has left unchecked.

Modules skip unknown events and absent fields on purpose, so only a near miss is a finding. A comment
`\* intended: name` in the configuration accepts it.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from typing import Any, Final

from checker.errors import CannotCheck
from checker.tla import tlc_config
from checker.tla.expression import Kind, spelling
from checker.trace_module.inputs import strings_in
from checker.trace_module.log import Columns, columns, fields_of, kind_field, strings_among
from checker.trace_module.module import TraceModule

SLIP_LETTERS_MAX: Final = 2
"""The number of letters that a slip adds or drops. A replaced letter counts twice."""
SLIP_LENGTH_MIN: Final = 4
ABBREVIATION_MIN: Final = 3
NAMED_MAX: Final = 10
NODE_FIELDS: Final = ("node", "nodeid", "nid", "server", "host", "replica")


def compare_names(
    module: TraceModule, records: Sequence[Any], fields: Columns, actions: dict[str, bool | None]
) -> list[str]:
    """Return notes on the kinds of events that the module never names, and on its optional fields that never occur.

    `fields` has the columns of `records`. `actions` says whether the logs have taken each action of the spec. Raises
    CannotCheck for a near miss.
    """
    strings, field = module.strings, kind_field(fields, module.strings)
    mentioned = strings | {each.name for each in module.source.walk() if each.kind == Kind.FIELD}
    keys = {key for path in fields for key in _keys(path)}
    values = set[str]().union(*map(strings_among, fields.values()))
    kinds = strings_among(fields.get(field, ()))
    unnamed, optional = sorted(kinds - strings), _optional_fields(module)
    absent, unused = sorted(optional - keys), strings_in(module.source.walk()) - values - keys
    untaken = {spelling(name) for name, is_taken in actions.items() if is_taken is False}

    def findings() -> Iterator[tuple[str, str]]:
        for kind in unnamed:
            if near := similar(kind, unused | untaken) or _respelt(kind, kinds & strings):
                yield kind, f"{module.name} never names the log's events {kind!r}, which seem to stand for {near!r}"
        for name in sorted(optional):
            unread = keys - mentioned
            if near := _respelt(name, unread) if name in keys else similar(name, unread, may_abbreviate=True):
                yield near, f"{module.name} looks for the field {name!r}, but the log has {near!r}"
        events = kinds | (strings & set(map(spelling, actions)))
        rows = (dict(fields_of(each)) for each in records) if field and len(fields[field]) != len(records) else ()
        others = {(path, str(value)) for row in rows if field not in row for path, value in row.items()}
        for path, value in sorted(others):
            is_kind = value in events or (value in strings and similar(path, [field]))
            if is_kind and not mentioned.issuperset(_keys(path)):
                yield path, f"a record has {value!r} in the field {path!r}, but {module.name} looks for it in {field!r}"

    if found := {name: message for name, message in findings() if name not in module.intended}:
        raise CannotCheck(tlc_config.unless_intended(found))
    lists = {"the module never names these kinds of events": unnamed, "no record has these optional fields": absent}
    return [f"{title}: {_listed(names)}" for title, names in lists.items() if names]


def require_whole_runs(module: TraceModule, logs: Sequence[Sequence[Any]]) -> None:
    """Raise CannotCheck if each of several logs has the records of another single node. Each is checked alone."""
    tables = [columns(records) for records in logs] if len(logs) > 1 else [{}]
    for path in sorted(tables[0].keys() - module.intended):
        if _plain(_keys(path)[-1]) in NODE_FIELDS:
            is_everywhere = all(len(own.get(path, ())) >= len(log) for own, log in zip(tables, logs, strict=True))
            nodes = [set(map(str, own.get(path, ()))) for own in tables]
            if is_everywhere and all(len(own) == 1 for own in nodes) and len(set[str]().union(*nodes)) == len(logs):
                finding = f"each log has its own {path!r}, but is checked as a whole run; merge the nodes' logs first"
                raise CannotCheck(tlc_config.unless_intended({path: finding}))


def _keys(path: str) -> list[str]:
    return path.replace("[]", "").split(".")


def _optional_fields(module: TraceModule) -> set[str]:
    r"""Return each `name` of a test `"name" \in DOMAIN r`, and each string that is also written as a field."""
    expressions = list(module.source.walk())
    tests = (each.operands for each in expressions if each.operator in ("\\in", "\\notin"))
    tested = strings_in(name for name, members in tests if members.operator == "DOMAIN")
    passed = strings_in(operand for each in expressions if each.kind == Kind.DEFINITION for operand in each.operands)
    fields = {each.name for each in expressions if each.kind == Kind.FIELD}
    of_environment = (each for each in expressions if any("IOEnv" in part.name for part in each.operands))
    return (tested | (passed & fields)).difference(*(each.names(Kind.FIELD, Kind.STRING) for each in of_environment))


def _plain(name: str) -> str:
    return re.sub(r"[\W_]", "", name).casefold()


def _respelt(name: str, candidates: Iterable[str]) -> str | None:
    """Return a candidate that differs from a name only in case or in punctuation."""
    return min((each for each in candidates if _plain(each) == _plain(name)), default=None)


def similar(name: str, candidates: Collection[str], *, may_abbreviate: bool = False) -> str | None:
    """Return a candidate that is a name respelt, or with a slip in one or two letters after the first."""
    for candidate in sorted(candidates):
        short, long = sorted((_plain(name), _plain(candidate)), key=len)
        if may_abbreviate and len(short) >= ABBREVIATION_MIN and long.startswith(short):
            return candidate
        is_comparable = short[:1] == long[:1] and re.findall(r"\d", short) == re.findall(r"\d", long)
        if is_comparable and len(short) >= max(SLIP_LENGTH_MIN, len(long) - SLIP_LETTERS_MAX):
            shared = sum(block.size for block in SequenceMatcher(None, short, long).get_matching_blocks())
            if len(short) + len(long) - 2 * shared <= SLIP_LETTERS_MAX:
                return candidate
    return _respelt(name, candidates)


def _listed(names: Collection[str]) -> str:
    return ", ".join(map(repr, list(names)[:NAMED_MAX])) + (", ..." if len(names) > NAMED_MAX else "")
