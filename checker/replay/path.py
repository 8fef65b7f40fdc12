"""Reads the states along one behaviour of a replay, and says what each event has changed.

TLC prints each state that it explores, with its depth. The search is depth first, or has only one path, so the latest
state of each smaller depth is an ancestor. That gives the behaviour without a variable that would have to remember it.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from checker.tla.marks import Mark
from checker.tla.tla_value import Value, cut, parse

REGISTER: Final = 9980
"""The register of TLC that counts the printed states."""
PARSED_CHARS_MAX: Final = 600_000
"""The text of changed values that `state_changes` takes apart. The earliest events beyond it only name what changed."""
VALUE_CHARS_MAX: Final = 4_000
"""The length at which a value in the state of a `ShownEvent` loses its middle."""
_VISITED: Final = Mark("path")
_PLACE: Final = re.compile(r"<<\s*(\d+),\s*(\d+),\s*(-?\d+),\s*\{([^}]*)\},")
_IS_END: Final = "TRUE"
_END: Final = re.compile(rf"{_IS_END}\s*>>\s*$")
_STRING: Final = re.compile(r'"((?:[^"\\]++|\\.)*+)"')


class Moment(NamedTuple):
    """A state between two events or, if `within` is the position of an event, before one of its steps.

    Attributes:
        cursor: The position, from 1, of the first event that has not been taken.
        ahead: The positions of the later events that have been taken.
        guessed: The number of steps since the previous event that were not the last of this state's event.
        texts: The value of each expression as TLC has printed it. It is empty outside the requested window.
        level: The number of states up to this one.
    """

    cursor: int
    ahead: frozenset[int]
    guessed: int
    texts: Sequence[str]
    level: int = 0
    within: int = 0

    def has_taken(self, position: int) -> bool:
        return position < self.cursor or position in self.ahead

    def event_since(self, earlier: "Moment") -> int:
        """Return the position of the event that has led here from the moment before."""
        if self.within or earlier.cursor < self.cursor:
            return self.within or earlier.cursor
        return min(self.ahead - earlier.ahead, default=self.cursor)


class Progress(NamedTuple):
    """TLA+ for the place of a state: its trace, and the search's `cursor`, `traceAt` and `traceAhead`."""

    trace: str = "trace"
    cursor: str = "cursor"
    at: str = "0"
    ahead: str = "{}"


SEARCHING: Final = Progress(at="traceAt", ahead="traceAhead")


def visiting(
    progress: Progress, first: str, last: str, expressions: Iterable[str], states_max: int | None = None
) -> str:
    """Return the definition of `Visit__`, a true formula that TLC must evaluate once in each state that it explores.

    The expressions are printed while the cursor is from `first` to `last`. With `states_max`, that happens only
    between events, and in at most so many states.
    """
    trace, cursor, at, ahead = progress
    texts = ", ".join(f"ToString(\n{each}\n)" for each in expressions)
    is_shown, states_max = f"{at} = 0" if states_max else f"{at} >= 0", states_max or 2**30
    values = f"IF {is_shown} /\\ {cursor} \\in ({first})..({last}) THEN <<{texts}>> ELSE <<>>"
    printed = _VISITED.print(trace, f'<<TLCGet("level"), {cursor}, {at}, {ahead}, {values}>>')
    count = f"TLCGet({REGISTER})"
    return (
        f"ASSUME TLCSet({REGISTER}, 0)\nVisit__ ==\n"
        f"  IF {cursor} >= ({first}) /\\ {count} < {states_max} THEN TLCSet({REGISTER}, {count} + 1) /\\ {printed}\n"
        f"  ELSE IF {count} \\in 1..{states_max - 1} /\\ {at} = 0 THEN {_VISITED.print(trace)} ELSE TRUE\n"
    )


def arriving(cursor: str, expressions: Iterable[str]) -> str:
    """Return a true action that prints the next state of trace 1, with which `paths` then ends the behaviour."""
    texts = ", ".join(f"ToString(\n{each}\n)'" for each in expressions)
    return _VISITED.print("1", f'<<TLCGet("level") + 1, {cursor}\', 0, {{}}, <<{texts}>>, {_IS_END}>>')


def paths(printed: Iterable[str]) -> dict[int, list[Moment]]:
    """Return the behaviour that first reached the highest cursor, from its first printed state on, by the trace."""
    stacks: dict[int, _Link | None] = {}
    furthest: dict[int, _Link] = {}
    for trace, text in _VISITED.found_in(printed):
        if (place := _PLACE.match(text)) is None:  # the search has gone back to before the window
            stacks[trace] = None
            continue
        level, cursor, at = map(int, place.groups()[:3])
        parent = stacks.get(trace)
        while parent and parent.level >= level:
            parent = parent.parent
        stacks[trace] = link = _Link(level, cursor, at, text, parent if parent and parent.level == level - 1 else None)
        if _END.search(text):
            return {trace: _moments(link)}
        if trace not in furthest or cursor > furthest[trace].cursor:
            furthest[trace] = link
    return {trace: _moments(link) for trace, link in furthest.items()}


class _Link(NamedTuple):
    level: int
    cursor: int
    at: int
    text: str
    parent: "_Link | None"


def _moments(last: _Link) -> list[Moment]:
    links = [last]
    while parent := links[-1].parent:
        links.append(parent)
    moments, guessed = [], 0
    for link in reversed(links):
        guessed += link.at > 0
        if link.at >= 0 and (place := _PLACE.match(link.text)):
            texts = [re.sub(r"\\(.)", r"\1", each) for each in _STRING.findall(link.text, place.end())]
            ahead = frozenset(map(int, re.findall(r"\d+", place[4])))
            moments += [Moment(link.cursor, ahead, guessed, texts, link.level, link.at)] if texts or not link.at else []
            guessed = guessed if link.at else 0
    return moments


def state_changes(
    states: Sequence[Mapping[str, str]],
    show: Callable[[str, Value], str],
    compare: Callable[[str, Value, Value], list[str]],
) -> Iterator[tuple[dict[str, str], list[str]]]:
    """Yield `state` and `changes` of a `ShownEvent` for each state but the first, given the variables' printed values.

    `show` formats the value of a variable, and `compare` says how it has changed.
    """
    parsed: dict[str, Value] = {}
    left = PARSED_CHARS_MAX
    for text in (text for state in reversed(states) for text in state.values()):
        if text not in parsed and (left := left - len(text)) > -len(text):
            parsed[text] = parse(text)
    for number, (before, after) in enumerate(pairwise(states)):
        changed = [name for name in after if after[name] != before[name]]
        state = {
            name: cut(show(name, parsed[text]) if text in parsed else text, VALUE_CHARS_MAX)
            for name, text in after.items()
            if not number or name in changed
        }
        lines = []
        for name in changed:
            old, new = parsed.get(before[name]), parsed.get(after[name])
            lines += [f"{name} has changed"] if old is None or new is None else compare(name, old, new)
        yield state, list(map(cut, lines))
