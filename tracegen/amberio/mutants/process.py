"""Applies mutants to a process: to a node by its command line, to the simulator by running it in a separate process.

Code that has been imported cannot be changed any more. So no process ever has both the original code and a mutant's.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from tracegen.amberio.mutants.catalogue import SourceChange, changes_of
from tracegen.amberio.mutants.start import PROGRAM, install
from tracegen.backends.child import call_in_child
from tracegen.backends.spawning import die_with_parent

_here: list[str] = []
"""The names or files of the mutants that are applied in this process."""


def mutants_here() -> tuple[str, ...]:
    """Return the names or files of the mutants (deliberate bugs) with which this process was started."""
    return tuple(_here)


def begin(mutants: Sequence[str], changes: Sequence[SourceChange] = ()) -> None:
    """Apply mutants to the current process, and make the process die with its parent.

    Call this in a new process, before it imports any code that the mutants change.

    Args:
        mutants: The mutants' names or files.
        changes: The result of `changes_of(mutants)`, if the caller already has it.
    """
    die_with_parent()  # a mutant may never terminate
    install([msgspec.to_builtins(change) for change in changes or changes_of(mutants)])
    _here[:] = mutants


def write_changes(mutants: Sequence[str], file: Path) -> None:
    """Write the source changes of these mutants to a JSON file, from which `start.py` applies them.

    Raises:
        HarnessError: A mutant does not exist, or does not apply to the current source.
    """
    file.write_bytes(msgspec.json.format(msgspec.json.encode(changes_of(mutants))))
    file.chmod(0o644)  # a container's user must be able to read it


def with_changes(command: Sequence[str], changes: Path, start: Path = PROGRAM) -> tuple[str, ...]:
    """Return a Python command line, modified to apply the source changes in the JSON file `changes` on import.

    For example, `python -m impl.server` becomes `python start.py CHANGES -m impl.server`.
    """
    return (command[0], str(start), str(changes), *command[1:])


def call_with(mutants: Sequence[str], function: Callable[..., Any], *arguments: object) -> Any:
    """Call a function in a worker process that has exactly these mutants. Return its result or raise its exception.

    Raises:
        ChildDied: The worker ended during the call.
    """
    return call_in_child(function, *arguments, first=first_line(mutants))


def first_line(mutants: Sequence[str]) -> str:
    """Return the line of Python with which a worker process must begin, to have exactly these mutants."""
    return f"from {__name__} import begin; begin({list(mutants)!r})"
