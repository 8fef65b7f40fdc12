"""Parses the counterexample that TLC prints after a violation into steps, with the value of each variable."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

_HEAD: Final = re.compile(r"(\d+): (?:(Back to state):? ?|(Stuttering))?<?(.*?)>?$")
_PLACE: Final = re.compile(r"\s*line (\d+), col \d+ to line \d+, col \d+ of module (\w+)")
_VARIABLE: Final = re.compile(r"^(?:/\\ )?(\w+) = ", re.MULTILINE)


class CounterexampleStep(msgspec.Struct, frozen=True):
    """A state of a TLC counterexample, and the action that led to it.

    `place` is the action's location as `File.tla:line`, or "". `values` has each variable's value as TLC printed it.
    """

    action: str
    place: str
    values: dict[str, str]


class Counterexample(msgspec.Struct, frozen=True):
    """A behaviour with which TLC shows that an invariant or a property is violated.

    A counterexample to liveness is infinite, so it ends either by stuttering or with a loop.

    Attributes:
        loop: The number, from 1, of the state to which the last state returns, or None if there is no loop.
        closing: The step that closes the loop, if there is one.
        stutters: Whether the behaviour stays in its last state forever.
    """

    steps: list[CounterexampleStep] = []
    loop: int | None = None
    closing: CounterexampleStep | None = None
    stutters: bool = False


def parse(states: Sequence[str]) -> Counterexample:
    """Parse the states that TLC printed after a violation (`TlcResult.behaviour`) into a counterexample."""
    steps: list[CounterexampleStep] = []
    for state in states:
        head = _HEAD.match(state.partition("\n")[0])
        action = head[4] if head else "Initial predicate"
        found = _PLACE.search(action)
        action, place = _PLACE.sub("", action), f"{found[2]}.tla:{found[1]}" if found else ""
        if head and head[2] and 0 < (loop := int(head[1])) <= len(steps):
            return Counterexample(steps, loop, CounterexampleStep(action, place, steps[loop - 1].values))
        if head and head[3]:
            return Counterexample(steps, stutters=True)
        pieces = _VARIABLE.split(state)
        values = {name: " ".join(value.split()) for name, value in zip(pieces[1::2], pieces[2::2], strict=True)}
        steps.append(CounterexampleStep(action, place, values))
    return Counterexample(steps)
