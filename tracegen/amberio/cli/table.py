"""The table of Amberio's own commands, which `tracegen` finds through an entry point in pyproject.toml."""

from typing import Final

from checker.cli.program import ExitCodes
from tracegen.cli.commands import PluginCommand

HEADING: Final = "Test Amberio itself"
COMMANDS: Final = {
    "demo": PluginCommand(
        HEADING,
        "tracegen.amberio.cli.demo:demo_command",
        ExitCodes(
            "accepted",
            "refused, or a node misbehaved: the report says how",
            "could not be run or checked",
        ),
    ),
    "scenarios": PluginCommand(
        HEADING,
        "tracegen.amberio.cli.scenarios:scenarios_command",
        ExitCodes("done", "", "a scenario is unknown, its file has errors, or it could not be simulated"),
        is_portable=True,
    ),
    "sim": PluginCommand(
        HEADING,
        "tracegen.amberio.cli.sim:sim_command",
        ExitCodes(
            "nothing was found (with --mutant: some seed shows it)",
            "something was found: shrink the kept run (with --mutant: no seed shows it)",
            "some run could not be executed or checked",
        ),
    ),
    "mutants": PluginCommand(
        HEADING,
        "tracegen.amberio.cli.mutants:mutants_command",
        ExitCodes(
            "all caught, and the unmutated server passes",
            "a mutant escaped, or a run fails without one: the output names it",
            "some run could not be checked",
        ),
    ),
}
