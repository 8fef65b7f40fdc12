"""Applies mutants to a process: to a node by its command line, to the simulator by running it in a separate process.

Code that has been imported cannot be changed any more. So no process ever has both the original code and a mutant's.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from tracegen.backends.child import call_in_child
from tracegen.backends.spawning import die_with_parent
from tracegen.mutants.catalogue import SourceChange, changes_of
from tracegen.mutants.start import PROGRAM, install

_here: list[str] = []
"""The mutants of this process."""


def mutants_here() -> tuple[str, ...]:
    """The mutants that this process was started with."""
    return tuple(_here)


def begin(mutants: Sequence[str], changes: Sequence[SourceChange] = ()) -> None:
    """Apply these mutants in a new process, before it imports any code that they change.

    `changes` are theirs, if they have been read already.
    """
    die_with_parent()  # a mutant may never terminate
    install([msgspec.to_builtins(change) for change in changes or changes_of(mutants)])
    _here[:] = mutants


def write_changes(mutants: Sequence[str], file: Path) -> None:
    """Write the file that `start.py` reads. Raises HarnessError if a mutant does not fit the source."""
    file.write_bytes(msgspec.json.format(msgspec.json.encode(changes_of(mutants))))
    file.chmod(0o644)  # a container's user must be able to read it


def with_changes(command: Sequence[str], changes: Path, start: Path = PROGRAM) -> tuple[str, ...]:
    """The command that runs a Python program with the changes in this file."""
    return (command[0], str(start), str(changes), *command[1:])


def call_with(mutants: Sequence[str], function: Callable[..., Any], *arguments: object) -> Any:
    """Call a function in a process that has exactly these mutants, like `call_in_child`."""
    return call_in_child(function, *arguments, first=f"from {__name__} import begin; begin({list(mutants)!r})")
