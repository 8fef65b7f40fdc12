"""Writes behaviours in the Informal Trace Format (Apalache's ADR-015), with the two variables of `quint run --mbt`.

checker/tla/literals.py reads the values of this format.
"""

import json
import re
from pathlib import Path
from typing import Final

from checker.behaviours.behaviour import Behaviour, Behaviours, SpecStep
from checker.errors import CannotCheck
from checker.support.untrusted import replace_file
from checker.tla.literals import as_json
from checker.tla.tla_value import Function, Set, Value

ACTION: Final = "mbt::actionTaken"
PICKS: Final = "mbt::nondetPicks"
_NONE: Final = {"tag": "None", "value": {"#tup": []}}


def write_itf(behaviours: Behaviours, folder: Path, *, has_plain_picks: bool = False) -> list[Path]:
    """Write each behaviour to `<folder>/<spec>_<number>.itf.json`, and return the paths.

    Earlier files of the same spec are deleted, so that a driver which reads the folder gets no outdated behaviours.

    Args:
        has_plain_picks: Whether to write a step's arguments as a map by name. The default is Quint's form, a record
            with an optional value for each parameter of any action, which itf-py 0.5 cannot read.

    Raises:
        CannotCheck: The folder cannot be written.
    """
    files = [folder / f"{behaviours.spec}_{number}.itf.json" for number in range(len(behaviours.all))]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for old in folder.iterdir():
            if re.fullmatch(rf"{behaviours.spec}_\d+\.itf\.json", old.name):
                old.unlink()
        for file, steps in zip(files, behaviours.all, strict=True):
            replace_file(file, json.dumps(_trace(behaviours, steps, has_plain_picks)).encode())
    except OSError as error:
        raise CannotCheck(f"{folder}: cannot be written ({error}); name another directory") from error
    return files


def _trace(behaviours: Behaviours, steps: Behaviour, has_plain_picks: bool) -> object:
    states = [
        {
            "#meta": {"index": index},
            **{name: _encoded(value) for name, value in step.tla_state.items()},
            ACTION: step.action if index else "init",
            PICKS: _picks(behaviours, step, has_plain_picks),
        }
        for index, step in enumerate(steps)
    ]
    return {
        "#meta": {"format": "ITF", "source": f"{behaviours.spec}.tla", "description": f"One of {behaviours}"},
        "vars": [*steps[0].tla_state, ACTION, PICKS],
        "states": states,
    }


def _picks(behaviours: Behaviours, step: SpecStep, is_plain: bool) -> object:
    picked = list(zip(behaviours.actions.get(step.action, ()), map(_encoded, step.tla_arguments), strict=True))
    if is_plain:
        return {"#map": picked}
    unused = {name: _NONE for parameters in behaviours.actions.values() for name in parameters}
    return unused | {name: {"tag": "Some", "value": value} for name, value in picked}


def _encoded(value: Value) -> object:
    match value:
        case int() if not isinstance(value, bool):
            return {"#bigint": str(value)}
        case Set(members):
            return {"#set": list(map(_encoded, members))}
        case Function(pairs) if value.is_record:
            return {as_json(name): _encoded(item) for name, item in pairs}
        case Function(pairs) if {key for key, _ in pairs} == set(range(1, len(pairs) + 1)):
            return [_encoded(item) for _, item in sorted(pairs)]
        case Function(pairs):
            return {"#map": [[_encoded(key), _encoded(item)] for key, item in pairs]}
        case _:
            return as_json(value)
