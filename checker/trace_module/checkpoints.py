"""Lets a search begin shortly before a refused event, at a state that the deciding search has printed.

TLC prints most values as valid TLA+. For the others, and for a state that does not lead to the event, the caller must
search again from the start.
"""

import re
from dataclasses import replace
from typing import Final

from checker.tla import expression as ex
from checker.tla.marks import Mark
from checker.trace_module.module import TraceModule
from checker.trace_module.search import POSITION, Additions, Outcome

COUNT_MAX: Final = 50
DISTANCE_MIN: Final = 500
"""The least number of events between two checkpoints."""
CHARACTERS_MAX: Final = 100_000
"""The size of a state beyond which parsing it may take longer than the search that led to it."""
_CHECKPOINT: Final = Mark("checkpoint")
_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*"|\w+ \|->|(?P<name>\b\d*[A-Za-z_]\w*)|(?P<comma>, |@@ )')


def saving(module: TraceModule, additions: Additions) -> Additions:
    """Return the additions, and one that prints checkpoints, unless TLC's registers are part of the module's state."""
    if any(ex.spelling(each.operator) == "TLCGet" for each in module.source.behind(module.next)):
        return additions
    distance = f"({DISTANCE_MIN} + Length__ \\div {COUNT_MAX})"
    printed = _CHECKPOINT.print(POSITION, f"ToString(<<{', '.join(module.source.variables)}>>)")
    return replace(
        additions,
        definitions=f"{additions.definitions}\nCheckpoints__ == {{n__ * {distance} : n__ \\in 1..{COUNT_MAX}}}",
        reached=f"({POSITION} \\in Checkpoints__ => {printed})",
    )


def resuming(module: TraceModule, outcome: Outcome, position: int, additions: Additions) -> Additions | None:
    """Return the additions for a search from the last checkpoint up to a position, or None if there is none."""
    _, text = max((each for each in _CHECKPOINT.found_in(outcome.tlc.printed) if each[0] <= position), default=(0, ""))
    if not 0 < len(text) <= CHARACTERS_MAX:
        return None
    constants: dict[str, str] = {}

    def written(token: re.Match[str]) -> str:
        if token["name"] and token[0] not in ("TRUE", "FALSE"):  # a model value, which only a configuration can name
            return constants.setdefault(token[0], f"Value{len(constants)}__")
        return token[0] + "\n" if token["comma"] else token[0]  # SANY is very slow on long lines

    state = _TOKEN.sub(written, re.sub(r"\\(.)", r"\1", text[1:-1]))
    declared = [f"CONSTANT {each}" for each in constants.values()]
    return replace(
        additions,
        definitions="\n".join([*declared, f"Checkpoint__ == {state}", additions.definitions]),
        init=" /\\ ".join(f"{name} = Checkpoint__[{at}]" for at, name in enumerate(module.source.variables, 1)),
        config="".join(f"CONSTANT {each} = {value}\n" for value, each in constants.items()),
    )
