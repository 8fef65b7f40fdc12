"""The commands of `checker`."""

import gc
import signal
import sys
from typing import Final

import typer

from checker.cli.conditions_command import conditions_command
from checker.cli.exit_codes import EXIT_CODES
from checker.cli.explore_command import explore_command
from checker.cli.history_command import history_command
from checker.cli.model_command import model_command
from checker.cli.verify_command import verify_command
from checker.cli.weaken_command import weaken_command
from checker.errors import unexpected
from checker.new_spec.command import new_spec_command
from checker.progress import Progress
from checker.signals import stop_signals
from checker.terminal import echo

YOUNG_OBJECTS_MAX: Final = 100_000
"""With Python's 700, it would search the records of a long run for cycles again and again; they have none."""

app = typer.Typer(no_args_is_help=True, add_completion=False, help=__doc__)
for name, command in (
    ("verify", verify_command),
    ("history", history_command),
    ("new-spec", new_spec_command),
    ("model", model_command),
    ("weaken", weaken_command),
    ("explore", explore_command),
    ("conditions", conditions_command),
):
    app.command(name, epilog=str(EXIT_CODES[name]))(command)


@app.callback()
def _commands(context: typer.Context) -> None:
    """Says whether what a system really did is a behaviour of its spec."""
    context.with_resource(Progress(context.invoked_subcommand or ""))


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
