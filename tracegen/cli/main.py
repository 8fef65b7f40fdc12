"""Break a cluster on purpose, and record what happened for `checker`."""

import inspect
from collections.abc import Callable, Mapping
from functools import wraps
from importlib.metadata import version
from typing import Annotated, Final

import typer

from checker.progress import Progress
from checker.terminal import echo
from tracegen.cli.block import block_command
from tracegen.cli.clean import clean_command
from tracegen.cli.exit_codes import EXIT_CODES
from tracegen.cli.mutants import mutants_command
from tracegen.cli.run import demo_command, new_system_command, run_command
from tracegen.cli.s3 import s3_command
from tracegen.cli.scenarios import scenarios_command
from tracegen.cli.shrink import shrink_command
from tracegen.cli.sim import sim_command
from tracegen.cli.soak import replay_command, soak_command
from tracegen.core.errors import HarnessError
from tracegen.runner.checking import UNCHECKED

Command = Callable[..., None]

GROUPS: Final[Mapping[str, Mapping[str, Command]]] = {
    "Run a scenario": {"demo": demo_command, "run": run_command, "scenarios": scenarios_command},
    "Search for bugs": {"sim": sim_command, "soak": soak_command, "mutants": mutants_command},
    "After a run": {"replay": replay_command, "shrink": shrink_command, "clean": clean_command},
    "Test other systems": {
        "s3": s3_command,
        "block": block_command,
        "new-system": new_system_command,
    },
}

app = typer.Typer(
    no_args_is_help=True, add_completion=False, help=__doc__, context_settings={"help_option_names": ["-h", "--help"]}
)


def _print_version(is_wanted: bool) -> None:
    if is_wanted:
        echo(f"tracegen {version('amberio')}")
        raise typer.Exit


@app.callback()
def _options(
    _: Annotated[bool, typer.Option("--version", callback=_print_version, help="Show the version and exit.")] = False,
) -> None:
    pass


def _register(group: str, name: str, command: Command) -> None:
    """Add a command. It shows progress, and reports a HarnessError without a stack trace."""

    @wraps(command)
    def reporting(**options: object) -> None:
        try:
            with Progress(name):
                command(**options)
        except HarnessError as error:
            echo(f"tracegen: {error}", err=True)
            raise typer.Exit(UNCHECKED) from None

    paragraphs = (inspect.getdoc(command) or "").split("\n\n")
    text = "\n\n".join(each.lstrip("\b\n") if "Example:" in each else each.replace("\n", " ") for each in paragraphs)
    app.command(name, help=text, epilog=str(EXIT_CODES[name]), rich_help_panel=group)(reporting)


for group, commands in GROUPS.items():
    for name, command in commands.items():
        _register(group, name, command)
