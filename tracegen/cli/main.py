"""Break a cluster on purpose, and record what happened for `checker`.

Example: tracegen demo
"""

from typing import Final

from checker.cli.program import ExitCodes, Groups, program
from checker.errors import CannotCheck
from tracegen.core.errors import HarnessError
from tracegen.core.host import require_linux

EXIT_CODES: Final = {
    "run": ExitCodes(
        "accepted (with --no-check: the run is evidence)",
        "refused: the output has the operations, the event or the problem that shows it",
        "no verdict: the scenario or plug-in is wrong, the system did not start or recover, or a fault had no effect",
    ),
    "scenarios": ExitCodes("done", "", "a scenario is unknown, its file has errors, or it could not be simulated"),
    "demo": ExitCodes(
        "accepted",
        "refused, or a node misbehaved: the report says how",
        "could not be run or checked",
    ),
    "mutants": ExitCodes(
        "all caught, and the unmutated server passes",
        "a mutant escaped, or a run fails without one: the output names it",
        "some run could not be checked",
    ),
    "clean": ExitCodes("nothing is left", "", "the engine cannot be used"),
    "replay": ExitCodes(
        "every verdict is the same (with --check-only: accepted, if there was none)",
        "one differs: the output names the run",
        "a run cannot be repeated or checked",
    ),
    "shrink": ExitCodes(
        "a small scenario was written that fails, too (simulated: and TLC refuses it, if its trace is what is wrong)",
        "the small scenario was accepted when it was run once more",
        "nothing is wrong with the run, it cannot be run again, or the failure does not reproduce",
    ),
    "sim": ExitCodes(
        "nothing was found (with --mutant: some seed shows it)",
        "something was found: shrink the kept run (with --mutant: no seed shows it)",
        "some run could not be executed or checked",
    ),
    "search": ExitCodes(
        "no run failed",
        "some run failed: the output names the test that was written for it",
        "no run failed, but some target could not be run on this machine",
    ),
    "soak": ExitCodes(
        "runs were accepted, and none failed",
        "some failed: they are kept, and `tracegen replay` runs them again",
        "some could not be executed, or none reached a verdict",
    ),
    "app": ExitCodes(
        "no schedule that was tried broke a promise",
        "a schedule broke one: the output has its requests, and a command that replays it",
        "no verdict: the description is wrong, fails without faults or never uses the bucket, or the store is not S3",
    ),
    "s3": ExitCodes(
        "no promise is broken",
        "one is (with --for: one that the application needs): the output has the requests that show it",
        "no verdict, as after an outage (with --for: a needed promise was not observable), or something is left behind",
    ),
    "block": ExitCodes(
        "no promise is broken",
        "one is: the output has the requests that show it",
        "no verdict: the device cannot be reached, written, or read back",
    ),
    "new-system": ExitCodes("the plug-in was written", "", "its folder already exists, or the name is not valid"),
}
"""The exit codes of `tracegen`, one row for each command: for its help, and for `docs/reference/errors.md`."""


GROUPS: Final[Groups] = {
    "Run a scenario": {
        "demo": "tracegen.cli.run:demo_command",
        "run": "tracegen.cli.run:run_command",
        "scenarios": "tracegen.amberio.cli.scenarios:scenarios_command",
    },
    "Search for bugs": {
        "sim": "tracegen.amberio.cli.sim:sim_command",
        "search": "tracegen.cli.search:search_command",
        "soak": "tracegen.cli.soak:soak_command",
        "mutants": "tracegen.amberio.cli.mutants:mutants_command",
    },
    "After a run": {
        "replay": "tracegen.cli.soak:replay_command",
        "shrink": "tracegen.cli.shrink:shrink_command",
        "clean": "tracegen.cli.clean:clean_command",
    },
    "Test other systems": {
        "app": "tracegen.cli.app:app_command",
        "s3": "tracegen.cli.s3:s3_command",
        "block": "tracegen.cli.block:block_command",
        "new-system": "tracegen.cli.run:new_system_command",
    },
}
PORTABLE: Final = ("s3", "new-system", "scenarios")
"""The commands that do not need Linux, because they start no nodes."""


def _admit(command: str) -> None:
    if command not in PORTABLE:
        require_linux(f"`tracegen {command}`")


app = program("tracegen", __doc__ or "", GROUPS, EXIT_CODES, (HarnessError, CannotCheck), "tracegen: {}".format, _admit)
