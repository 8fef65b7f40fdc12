"""Break a cluster on purpose, and record what happened for `checker`.

Example: tracegen demo
"""

import sys
from typing import Final

from checker.cli.program import ExitCodes, program, run_program
from checker.errors import CannotCheck
from tracegen.cli.commands import plugin_commands
from tracegen.core.errors import HarnessError
from tracegen.core.host import require_linux

EXIT_CODES: Final = {
    "run": ExitCodes(
        "accepted, or all findings are known (with --no-check: the run is evidence)",
        "refused: the output has the operations, the event or the problem that shows it",
        "no verdict: the scenario or plug-in is wrong, the system never served, or a fault had no effect",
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
    "search": ExitCodes(
        "no new finding",
        "a new finding: the output names its runs, and the test that was written for it",
        "no new finding, but the plug-in is wrong, a run could not be made or checked, or the search was interrupted",
    ),
    "app": ExitCodes(
        "the first pass has ended, and no schedule that was tried broke a promise",
        "a schedule broke one: the output has its requests, and a command that replays it",
        "no verdict: a limit has cut the first pass short, the description is wrong, fails without faults or never "
        "uses the bucket, or the store is not S3",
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


GROUPS: Final = {
    "Run a scenario": {
        "run": "tracegen.cli.run:run_command",
    },
    "Search for bugs": {
        "search": "tracegen.cli.search:search_command",
    },
    "After a run": {
        "replay": "tracegen.cli.replay:replay_command",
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
PORTABLE: Final = {"s3", "new-system"}
"""The commands that do not need Linux, because they start no nodes."""


def _add_plugin_commands() -> None:
    """Add the commands of plug-ins to the tables above. A plug-in cannot replace a built-in command."""
    for name, command in plugin_commands().items():
        if name not in EXIT_CODES:
            EXIT_CODES[name] = command.exit_codes
            GROUPS.setdefault(command.heading, {})[name] = command.location
            if command.is_portable:
                PORTABLE.add(name)


def _admit(command: str) -> None:
    if command not in PORTABLE:
        require_linux(f"`tracegen {command}`")


def _described(error: object) -> str:
    """Return the message for an error, without the secrets on the command line and in the environment."""
    from tracegen.core.redaction import redacted, with_environment  # lazy import: see program.py

    options = dict(word.removeprefix("--set=").partition("=")[::2] for word in sys.argv[1:])
    return f"tracegen: {redacted(str(error), with_environment(options))}"


_add_plugin_commands()
app = program("tracegen", __doc__ or "", GROUPS, EXIT_CODES, (HarnessError, CannotCheck), _described, _admit)


def main() -> None:
    """Run the command `tracegen`. An unexpected exception ends it with exit code 2."""
    run_program(app, "tracegen", _described)
