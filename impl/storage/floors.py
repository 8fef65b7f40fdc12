"""The floor of a slot: what is known of a path that has no row there, as rows were forgotten or lost (spec: Floor)."""

from collections.abc import Iterable, Mapping

from impl.model import NO_BALLOT, UNPROMISED, Register, vacant


def raised_floor(floor: Register, left: Register) -> Register:
    """The floor of a slot after forgetting a path: the higher promise, and the higher generation."""
    generations = [register.head.generation for register in (floor, left) if register.head is not None]
    return Register(max(floor.promised, left.promised), NO_BALLOT, vacant(max(generations, default=0)))


def raised_floors(floors: Mapping[int, Register], left: Iterable[tuple[int, Register]]) -> dict[int, Register]:
    """The new floors of the slots in `left`, each covering the registers that are given for it."""
    raised: dict[int, Register] = {}
    for slot, register in left:
        floor = raised.get(slot) or floors.get(slot, UNPROMISED)
        raised[slot] = raised_floor(floor, register)
    return raised
