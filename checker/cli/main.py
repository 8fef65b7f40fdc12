"""The commands of `checker`."""

import atexit
import gc
import signal
from typing import Final

from checker.cli.program import ExitCodes, Groups, program, run_program
from checker.errors import CannotCheck
from checker.support.signals import interrupt, stop_signals

EXIT_CODES: Final = {
    "verify": ExitCodes(
        "accepted",
        "refused: the summary and report.html say what, and why",
        "could not check: bad input, an inadequate run, a run of other specs or another release, no Java, or no time",
    ),
    "explain": ExitCodes("the questions are answered", "", "there is no such event, or an expression has no value"),
    "history": ExitCodes(
        "accepted",
        "refused: the output has the operations that cannot be explained",
        "could not check: bad input, a history that shows nothing, or no time",
    ),
    "new-spec": ExitCodes("the files are written", "", "the spec cannot be read or run, or the folder is not empty"),
    "model": ExitCodes(
        "every model holds, and every spec mutant is refuted",
        "a model or a spec mutant is wrong: the output names it",
        "could not check",
    ),
    "tlc": ExitCodes("done", "", "the download failed, a checksum is wrong, or this TLC does not start"),
    "audit": ExitCodes(
        "there is no gap without a waiver",
        "there are gaps: the output names them",
        "could not check: a run is not accepted, or a gap is undecided",
    ),
    "explore": ExitCodes(
        "no invariant is violated",
        "one is: the output has the behaviour that violates it",
        "could not check",
    ),
}
"""The exit codes of `checker`, one row for each command: for its help, and for `docs/reference/errors.md`."""


YOUNG_OBJECTS_MAX: Final = 100_000
"""The number of allocations after which Python's garbage collector runs.

At the default of 700, it would search the records of a long run for cycles again and again, although they have none.
"""

GROUPS: Final[Groups] = {
    "Check a run": {
        "verify": "checker.cli.verify:verify_command",
        "explain": "checker.cli.explain:explain_command",
        "history": "checker.cli.history:history_command",
    },
    "Work on a spec": {
        "new-spec": "checker.cli.new_spec:new_spec_command",
        "model": "checker.cli.model:model_command",
        "tlc": "checker.cli.tlc:tlc_command",
    },
    "Measure the evidence": {
        "audit": "checker.cli.audit:audit_command",
        "explore": "checker.cli.explore:explore_command",
    },
}
SUMMARY: Final = """Check whether what a system really did is a behaviour of its spec.

Example: checker verify runs/demo-1
"""

app = program("checker", SUMMARY, GROUPS, EXIT_CODES, (CannotCheck, OSError), "could not check: {}".format)


def main() -> None:
    """Run the command `checker`. An unexpected exception ends it with exit code 2."""
    for number in stop_signals():
        signal.signal(number, interrupt)  # unwind as after Ctrl-C, which stops the JVMs
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    atexit.register(gc.freeze)  # Python would search all objects for cycles before it exits
    run_program(app, "checker", "could not check: {}".format)
