"""Finds the commands that installed plug-ins add to `tracegen`."""

from importlib import metadata
from typing import Final, NamedTuple

from checker.cli.program import ExitCodes

ENTRY_POINTS: Final = "amberio.commands"
"""The entry point group in which a package registers a mapping from names to `PluginCommand`.

The mapping's module is imported at every start of `tracegen`, so it should import little.
"""


class PluginCommand(NamedTuple):
    """A command that a plug-in adds to `tracegen`.

    Attributes:
        heading: The heading under which `tracegen --help` lists the command.
        location: The "module:function" of the Typer command, which is imported only when the command is used.
        is_portable: Whether the command also works on other systems than Linux.
    """

    heading: str
    location: str
    exit_codes: ExitCodes
    is_portable: bool = False


def plugin_commands() -> dict[str, PluginCommand]:
    """Return the commands of all installed plug-ins by name. A plug-in whose module was deleted has none."""
    commands: dict[str, PluginCommand] = {}
    for entry in metadata.entry_points(group=ENTRY_POINTS):
        try:
            commands |= entry.load()
        except ModuleNotFoundError as error:
            if not f"{entry.module}.".startswith(f"{error.name}."):
                raise
    return commands
