"""The state of a spec between two replays: as TLC printed it at the end of one, and as it begins the next.

Each replay numbers its texts and pairs anew (`ordinals.py`). So a state is kept with the values that its ordinals stand
for, and the shapes in the manifest's `[state]` say where these are.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any

import msgspec

from checker.errors import CannotCheck
from checker.tla.tla_value import Function, Set, Shape, Text, Value, parse, parse_shape
from checker.trace.manifest import Manifest

Symbol = int | str | tuple[int, str]
Symbols = dict[str, dict[int, Symbol]]
"""For each domain that is numbered trace by trace, the values of its ordinals other than 0."""


class State(msgspec.Struct, frozen=True, array_like=True):
    """`record` is a TLA+ record of the spec's variables."""

    record: str
    symbols: Symbols


def renumbered(state: State, shape: Shape, tables: Mapping[str, Mapping[object, int]]) -> str:
    """The record, with the ordinals that `tables` give its values. Raises CannotCheck."""

    def ordinal(domain: str, old: int) -> int:
        return tables[domain][_symbol(state, domain, old)] if old and domain in state.symbols else old

    return _written(_parsed(state), shape, ordinal)


def with_nodes(state: State, shape: Shape, ordinals: Mapping[int, int]) -> State:
    """Return the state with the ordinal of each node replaced by its entry in `ordinals`. Raises CannotCheck."""
    record = _written(_parsed(state), shape, lambda domain, old: ordinals[old] if domain == "node" else old)
    return State(record, state.symbols)


def pruned(state: State, shape: Shape, variables: Collection[str], named: Mapping[str, Collection[Any]]) -> State:
    """Remove the entries of these variables whose index is neither `named` in its domain, nor in another variable."""
    symbols: Symbols = {domain: {} for domain in state.symbols}

    def note(domain: str, ordinal: int) -> int:
        if ordinal and domain in symbols:
            symbols[domain][ordinal] = _symbol(state, domain, ordinal)
        return ordinal

    values = {name.text: value for name, value in _parsed(state).pairs if isinstance(name, Text)}
    shapes = shape.fields or {}
    texts = {name: _written(value, shapes.get(name), note) for name, value in values.items() if name not in variables}
    for name in variables:
        function, index = values[name], shapes[name].index
        if not isinstance(function, Function) or index is None or index.domain not in symbols:
            raise CannotCheck(f"checkpoint.prune: {name} must be a function of a symbol, rank or pair; see [state]")
        wanted = {at for at, symbol in state.symbols[index.domain].items() if symbol in named[index.domain]}
        wanted.update(symbols[index.domain])
        values[name] = Function(tuple(pair for pair in function.pairs if pair[0] in wanted))
    texts |= {name: _written(values[name], shapes[name], note) for name in variables}
    return State("[" + ",".join(f"{name}|->{text}" for name, text in texts.items()) + "]", symbols)


def shape_of_state(manifest: Manifest) -> Shape:
    """The shape of the record of all variables."""
    return Shape(fields={name: parse_shape(text, manifest.shapes) for name, text in manifest.state.items()})


def _parsed(state: State) -> Function:
    if not isinstance(record := parse(state.record), Function):
        raise CannotCheck(f"a state of the checkpoint is no TLA+ record: {state.record[:80]!r}")
    return record


def _symbol(state: State, domain: str, ordinal: int) -> Symbol:
    if ordinal not in state.symbols[domain]:
        raise CannotCheck(f"a state has the {domain} {ordinal}, which no event had; correct the shapes in [state]")
    return state.symbols[domain][ordinal]


def _written(value: Value, shape: Shape | None, convert: Callable[[str, int], int]) -> str:
    """A value as TLA+. Each number that has a domain is converted."""
    match value:
        case bool():
            return "TRUE" if value else "FALSE"
        case int():
            return str(convert(shape.domain, value) if shape and shape.domain else value)
        case Text():
            return f'"{value.text}"' if value.is_string else value.text
        case Set():
            inner = Shape(domain="node") if shape and shape.domain == "set" else shape and shape.member
            return "{" + ",".join(_written(each, inner, convert) for each in value.members) + "}"
    index, member, fields = (shape.index, shape.member, shape.fields or {}) if shape else (None, None, {})
    named = [(key.text, item) for key, item in value.pairs if isinstance(key, Text)]
    if named and (value.is_record or fields):
        return "[" + ",".join(f"{key}|->{_written(item, fields.get(key), convert)}" for key, item in named) + "]"
    pairs = [(_written(key, index, convert), item) for key, item in value.pairs]
    if all(key == str(place) for place, (key, _) in enumerate(pairs, start=1)):
        return "<<" + ",".join(_written(item, member, convert) for _, item in pairs) + ">>"
    return "(" + " @@ ".join(f"{key}:>{_written(item, member, convert)}" for key, item in pairs) + ")"
