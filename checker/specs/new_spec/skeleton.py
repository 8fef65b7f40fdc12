"""The files that `checker new-spec` writes: a manifest, a trace module, and a behaviour of the spec as a first run.

An event has the parameters of its action, and the new values of the variables that it changed. Of a variable that is a
function of the nodes, it has only its own node's value, because that is all a real node could log.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from jinja2 import Environment, PackageLoader, StrictUndefined

from checker.errors import CannotCheck
from checker.replay.driver import conjunction, hanging
from checker.specs.new_spec.outline import Action, Outline, arguments
from checker.specs.new_spec.walk import Taken
from checker.tla import expression as ex
from checker.tla.expression import Kind
from checker.tla.literals import as_json
from checker.tla.printer import Printer
from checker.tla.tla_value import parse
from checker.trace.load import COMMON_FIELDS
from checker.trace.logs import ONLY_NODE

MANIFEST: Final = "manifest.toml"
RUN: Final = "first-run"


class Skeleton:
    """A generator of a manifest, a trace module and an example run, from a spec's outline and one of its behaviours."""

    def __init__(self, outline: Outline, steps: Sequence[Taken]) -> None:
        self._outline = outline
        self._steps = steps
        self._node_set, self._nodes = _nodes(outline)
        states = [steps[0].before, *(step.after for step in steps)]
        self._per_node = [
            name
            for name in outline.source.variables
            if all(isinstance(state[name], dict) and set(state[name]) == set(self._nodes) for state in states)
        ]

    def files(self, folder: Path) -> dict[Path, str]:
        """Return the text of each file that `checker new-spec` generates in `folder`, by path. Nothing is written.

        Raises CannotCheck if no step sets a value that a canary, which is a deliberately wrong trace, could corrupt.
        """
        outline = self._outline
        files = mapping_files(
            outline,
            folder,
            "manifest.toml.j2",
            {action: self._fields(action) for action in outline.actions},
            observed={
                field_name(name): name + "[e.node]" * (name in self._per_node) for name in outline.source.variables
            },
            events={each.name: [f for f in self._fields(each).values() if f != "node"] for each in outline.actions},
            arguments={each.name: self._arguments(each) for each in outline.actions},
            canaries=self._canaries(),
        )
        for event in self._events():
            path = folder / RUN / "traces" / f"{event['node']}.1.ndjson"
            files[path] = files.get(path, "") + json.dumps(event) + "\n"
        return files

    def _fields(self, action: Action) -> dict[str, str]:
        """Return the event field for each parameter of an action.

        The first that ranges over the nodes becomes `node`.
        """
        node = next((name for name, members in action.bounds if members == self._node_set), None)
        return {name: "node" if name == node else field_name(name) for name, _ in action.bounds}

    def _arguments(self, action: Action) -> dict[str, str]:
        """Return the TLA+ of each argument that Next computes for an action, by the name of an optional event field.

        Arguments that Next chooses from a set are left out, because they already have fields.
        """
        source, fields = self._outline.source, self._fields(action)
        printer = _with_fields(action, fields, "e")
        found: dict[str, str] = {}
        for parameter, argument in arguments(source, action.formula):
            field = field_name(parameter)
            while field in (*fields.values(), *map(field_name, source.variables), *found):
                field = f"arg_{field}"
            if action.printer.text(argument) not in fields:
                found[field] = printer.text(argument)
        return found

    def _node(self, step: Taken) -> str:
        named = [step.parameters[name] for name, field in self._fields(step.action).items() if field == "node"]
        changed = [
            n for n in self._nodes if any(step.before[name][n] != step.after[name][n] for name in self._per_node)
        ]
        return str([*named, *changed, *self._nodes][0])

    def _changes(self, step: Taken) -> dict[str, Any]:
        node = self._node(step)
        changed = {name: value for name, value in step.after.items() if value != step.before[name]}
        return {field_name(name): value[node] if name in self._per_node else value for name, value in changed.items()}

    def _events(self) -> Iterator[dict[str, Any]]:
        counts: Counter[str] = Counter()
        last = self._node(self._steps[0])
        for time_ms, step in enumerate(self._steps):
            node = self._node(step)
            counts[node] += 1
            head = {"node": node, "incarnation": 1, "seq": counts[node], "time_ms": time_ms, "event": step.action.name}
            cause = [] if node == last else [f"{last}.1.{counts[last]}"]
            parameters = {field: step.parameters[name] for name, field in self._fields(step.action).items()}
            yield head | {"cause": cause} | parameters | self._changes(step)
            last = node

    def _canaries(self) -> list[tuple[str, str]]:
        """Return the (action, field) pairs that canaries should corrupt, in order of preference.

        An action contributes one changed variable and one parameter. An action without a suitable parameter contributes
        all variables that it changes. Numbers and strings come first, because the spec may allow both values of a
        Boolean.
        """
        logged = [
            (type(value) not in (int, str), isinstance(value, bool), step.action.name, field)
            for step in self._steps
            for field, value in self._changes(step).items()
        ]
        if not logged:
            raise CannotCheck(f"the steps of {self._outline.module} set no value that a canary could corrupt")
        parameters = {
            action.name: self._fields(action)[action.printer.scope[name]]
            for action in self._outline.actions
            for name, members in reversed(action.sets)
            if members.names(Kind.BUILT_IN).isdisjoint(("BOOLEAN", "TRUE"))
        }
        canaries: list[tuple[str, str]] = []
        for _, _, action, field in sorted(logged):
            if (action, field) not in canaries and not (action in parameters and action in dict(canaries)):
                canaries.append((action, field))
        return [*canaries, *parameters.items()]


def mapping_files(
    outline: Outline, folder: Path, template: str, fields: Mapping[Action, Mapping[str, str]], **context: object
) -> dict[Path, str]:
    """Return the text of the manifest and of its modules in `folder`, by path.

    Args:
        template: The name of the manifest's template, which also gets `context`.
        fields: For each action, the event's field for each parameter that is logged. TLC chooses the other parameters.
    """
    templates = Environment(
        loader=PackageLoader("checker", "specs/new_spec"),
        undefined=StrictUndefined,
        trim_blocks=True,
        keep_trailing_newline=True,
    )
    templates.filters["toml"] = _toml
    libraries = [os.path.relpath(library.resolve(), folder.resolve()) for library in outline.folders]
    manifest = templates.get_template(template).render(outline=outline, libraries=libraries, **context)
    operators = {
        f"Replay{action.name}({_event_name(action)})": hanging(_replay(action, own), 4)
        for action, own in fields.items()
    }
    module = templates.get_template("Trace.tla.j2").render(module=outline.module, operators=operators)
    files = {folder / MANIFEST: manifest, folder / f"{outline.module}Trace.tla": module}
    return files | {folder / f"{name}.tla": text for name, text in outline.translations.items()}


def _replay(action: Action, fields: Mapping[str, str]) -> str:
    printer, formula = _with_fields(action, fields, _event_name(action)), action.formula
    formulas = list(map(printer.text, formula.operands if formula.operator == ex.AND else [formula]))
    for name, members in reversed(action.sets):
        bound = f"{printer.scope[name]} \\in {printer.operand(members)}"
        if action.printer.scope[name] in fields:
            formulas.insert(0, bound)
        else:
            formulas = [f"\\E {bound} :\n    {hanging(conjunction(formulas), 4)}"]
    return conjunction(formulas)


def _with_fields(action: Action, fields: Mapping[str, str], event: str) -> Printer:
    """Return a printer that writes the logged parameters of an action as fields of the record named `event`."""
    scope = {name: f"{event}.{fields[own]}" if own in fields else own for name, own in action.printer.scope.items()}
    return replace(action.printer, scope={**scope, event: event})


def _nodes(outline: Outline) -> tuple[str | None, list[str]]:
    """Guess which constant is the spec's set of nodes, and return its name and its members.

    The guess is the set of strings over which the first parameters of most actions range. If there is no such set, the
    name is None and the only member is ONLY_NODE.
    """
    for name, _ in Counter(action.bounds[0][1] for action in outline.actions if action.bounds).most_common():
        match as_json(parse(outline.constants.get(name, ""))):
            case {"#set": list(nodes)} if nodes and all(
                isinstance(n, str) and re.fullmatch(r"[\w-]+", n) for n in nodes
            ):
                return name, nodes
    return None, [ONLY_NODE]


def _event_name(action: Action) -> str:
    """Return a name for the event parameter that the action does not use, because TLA+ forbids shadowing."""
    return "traceEvent" if "e" in dict(action.bounds) or "e" in action.printer.visible else "e"


def field_name(name: str) -> str:
    """Return the name of the event field for a variable or parameter of the spec."""
    return f"spec_{name}" if name in COMMON_FIELDS or not name[0].isalpha() else name


def _toml(value: object) -> str:
    """Return a string, Boolean, integer, array or table in TOML, using a literal string where that avoids escapes."""
    match value:
        case str() if re.search(r'["\\]', value) and "'" not in value and value.isprintable():
            return f"'{value}'"
        case list() | tuple():
            return f"[{', '.join(map(_toml, value))}]"
        case dict():
            return "{ " + ", ".join(f"{_toml(key)} = {_toml(item)}" for key, item in value.items()) + " }"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
