"""Carries the state of a spec from the end of one replay, where TLC prints it, to the start of the next replay.

Each replay numbers its texts and pairs anew (`ordinals.py`). A state is therefore kept together with the values that
its numbers stand for. The shapes in the manifest's `[state]` say which numbers belong to which domain.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any

import msgspec

from checker.errors import CannotCheck
from checker.tla.tla_value import Function, Set, Shape, Text, Value, parse, parse_shape
from checker.trace.manifest import Manifest

Symbol = int | str | tuple[int, str]
Symbols = dict[str, dict[int, Symbol]]
"""A mapping from a domain's name and a non-zero number in TLC's state to the logged value that the number encodes.

Only the domains that are numbered anew in each trace have entries.
"""


class State(msgspec.Struct, frozen=True, array_like=True):
    """The saved state of a spec for one key, from which a later replay can resume.

    `record` is a TLA+ record of the spec's variables. `symbols` has the logged values that the numbers in it encode.
    """

    record: str
    symbols: Symbols


def renumbered(state: State, shape: Shape, tables: Mapping[str, Mapping[object, int]]) -> str:
    """Return a saved state as a TLA+ record, with its values encoded in the numbering of a new replay.

    `tables` has the new number of each value, by domain. `shape` says which numbers in the state belong to which
    domain. Raises CannotCheck if the state is malformed or does not fit the shape.
    """

    def ordinal(domain: str, old: int) -> int:
        return tables[domain][_symbol(state, domain, old)] if old and domain in state.symbols else old

    return _written(_parsed(state), shape, ordinal)


def with_nodes(state: State, shape: Shape, ordinals: Mapping[int, int]) -> State:
    """Return a copy of a saved state with its nodes renumbered. `ordinals` maps each old number to the new one.

    `shape` says which numbers are nodes. Raises CannotCheck if the state is not a TLA+ record.
    """
    record = _written(_parsed(state), shape, lambda domain, old: ordinals[old] if domain == "node" else old)
    return State(record, state.symbols)


def pruned(state: State, shape: Shape, variables: Collection[str], named: Mapping[str, Collection[Any]]) -> State:
    """Return a copy of a saved state without the entries of some TLA+ functions that are no longer referenced.

    Args:
        variables: The names of the variables to prune, whose values are functions.
        named: The values that the retained events mention, by domain. An entry is kept if its index is among these
            values, or occurs in a variable that is not pruned.

    Raises:
        CannotCheck: One of the variables is not a function of a symbol, rank or pair, or the state does not fit
            `shape`.
    """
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
    """Return the shape, or type, of a record of the spec's variables, as the manifest's [state] section declares it."""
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
    """Return a value as TLA+ text, applying `convert(domain, number)` to each number whose domain `shape` gives."""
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
