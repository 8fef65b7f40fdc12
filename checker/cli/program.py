"""What the command lines of `checker` and `tracegen` have in common: headings, help, progress and errors."""

import inspect
from collections.abc import Callable, Mapping
from functools import wraps
from importlib.metadata import version
from typing import Annotated, NamedTuple

import typer

from checker.progress import Progress
from checker.terminal import echo
from checker.verdict import UNCHECKED

Command = Callable[..., None]
Groups = Mapping[str, Mapping[str, Command]]
"""Commands by heading and name."""


class ExitCodes(NamedTuple):
    """What the exit codes 0, 1 and 2 of a command mean; "" if it never exits with that code."""

    done: str
    found: str
    failed: str

    def __str__(self) -> str:
        return f"Exit codes: {'; '.join(f'{code} {meaning}' for code, meaning in enumerate(self) if meaning)}."


def program(
    name: str,
    summary: str,
    groups: Groups,
    exit_codes: Mapping[str, ExitCodes],
    expected: tuple[type[Exception], ...],
    describe: Callable[[Exception], str],
) -> typer.Typer:
    """A command line. An `expected` error ends a command with its description and exit code 2, and no stack trace."""
    settings = {"help_option_names": ["-h", "--help"]}
    app = typer.Typer(no_args_is_help=True, add_completion=False, help=summary, context_settings=settings)

    def print_version(is_wanted: bool) -> None:
        if is_wanted:
            echo(f"{name} {version('amberio')}")
            raise typer.Exit

    @app.callback()
    def options(
        _: Annotated[
            bool, typer.Option("--version", callback=print_version, help="Show the version and exit.")
        ] = False,
    ) -> None:
        pass

    def reporting(title: str, command: Command) -> Command:
        @wraps(command)
        def run(**arguments: object) -> None:
            try:
                with Progress(title):
                    command(**arguments)
            except expected as error:
                echo(describe(error), err=True)
                raise typer.Exit(UNCHECKED) from None

        return run

    for heading, commands in groups.items():
        for title, command in commands.items():
            register = app.command(title, help=_help(command), epilog=str(exit_codes[title]), rich_help_panel=heading)
            register(reporting(title, command))
    return app


def _help(command: Command) -> str:
    """The docstring, with line breaks only between paragraphs and examples."""
    paragraphs = (inspect.getdoc(command) or "").split("\n\n")
    return "\n\n".join(each.lstrip("\b\n") if "Example:" in each else each.replace("\n", " ") for each in paragraphs)
