"""Where two TLA+ values differ, so that an explanation need not print both in full."""

from collections.abc import Iterator
from typing import Final

from checker.tla.tla_value import Decode, Function, Set, Shape, Value, show

LINES_MAX: Final = 8


def differences(left: Value, operator: str, right: Value, shape: Shape | None, decode: Decode) -> list[str]:
    """Why a comparison of compound values is false, as lines; none if its sides say so best. `shape` is that of `left`.

    For membership, such as that of a message in the network, the lines are about the nearest member.
    """
    lines: list[str] = []
    if operator == "=" and isinstance(left, Set | Function) and type(left) is type(right):
        lines = list(_differences("", left, right, shape, decode))
    elif operator == "\\in" and isinstance(left, Set | Function) and isinstance(right, Set) and right.members:
        found = [(list(_differences("", left, member, shape, decode)), member) for member in right.members]
        lines, nearest = min(found, key=lambda pair: (len(pair[0]), sum(map(len, pair[0]))))
        lines.insert(0, f"the nearest of {len(found)}: {show(nearest, shape, decode)}")
    return lines if len(lines) <= LINES_MAX else [*lines[:LINES_MAX], f"and {len(lines) - LINES_MAX} more differences"]


def _differences(
    path: str, left: Value | None, right: Value | None, shape: Shape | None, decode: Decode
) -> Iterator[str]:
    at = f"at {path}: " if path else ""
    shape = shape or Shape()
    if isinstance(left, Function) and isinstance(right, Function):
        lefts, rights = ({_normal(key): item for key, item in side.pairs} for side in (left, right))
        for key in lefts | rights:
            name = show(key, shape.index, decode)
            inner = (shape.fields or {}).get(name, shape.member)
            yield from _differences(f"{path}[{name}]", lefts.get(key), rights.get(key), inner, decode)
    elif isinstance(left, Set) and isinstance(right, Set):
        for side, own, other in (("left", left, right), ("right", right, left)):
            others = set(map(_normal, other.members))
            if only := tuple(member for member in own.members if _normal(member) not in others):
                yield f"{at}only {side} has {show(Set(only), shape, decode)}"
    elif left != right:
        sides = ["nothing" if side is None else show(side, shape, decode) for side in (left, right)]
        yield f"{at}left {sides[0]}, right {sides[1]}"


def _normal(value: Value) -> Value:
    """TLC may print the parts of equal values in different orders."""
    if isinstance(value, Set):
        return Set(tuple(sorted(set(map(_normal, value.members)), key=repr)))
    if isinstance(value, Function):
        pairs = [(_normal(key), _normal(item)) for key, item in value.pairs]
        return Function(
            tuple(sorted(pairs, key=lambda pair: (pair[0], "") if isinstance(pair[0], int) else (0, repr(pair))))
        )
    return value
