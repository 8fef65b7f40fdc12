"""The commands of `checker`."""

import gc
import signal
import sys
from typing import Final

from checker.cli.conditions import conditions_command
from checker.cli.exit_codes import EXIT_CODES
from checker.cli.explore import explore_command
from checker.cli.history import history_command
from checker.cli.model import model_command
from checker.cli.new_spec import new_spec_command
from checker.cli.program import Groups, program
from checker.cli.verify import verify_command
from checker.cli.weaken import weaken_command
from checker.errors import CannotCheck, unexpected
from checker.terminal import echo, stop_signals

YOUNG_OBJECTS_MAX: Final = 100_000
"""With Python's 700, it would search the records of a long run for cycles again and again; they have none."""

GROUPS: Final[Groups] = {
    "Check a run": {"verify": verify_command, "history": history_command},
    "Work on a spec": {"new-spec": new_spec_command, "model": model_command},
    "Measure the evidence": {"conditions": conditions_command, "weaken": weaken_command, "explore": explore_command},
}
SUMMARY: Final = "Check whether what a system really did is a behaviour of its spec."

app = program("checker", SUMMARY, GROUPS, EXIT_CODES, (CannotCheck, OSError), "could not check: {}".format)


def main() -> None:
    """The entry point of the command `checker`."""
    for number in stop_signals():
        signal.signal(number, signal.default_int_handler)  # unwind as after Ctrl-C, which stops the JVMs
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    try:
        app()
    except Exception as error:  # Python's own exit code, 1, would mean "refused"
        echo(f"could not check: {unexpected(error)}", err=True)
        sys.exit(2)
