"""The common frame of the commands `checker` and `tracegen`: subcommands, progress and error handling.

To start quickly, a subcommand's module is imported only when that subcommand is named, and this module imports little
itself.
"""

import ast
import pkgutil
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import wraps
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import typer
from typer.core import TyperOption

from checker.cli.help import HelpRow, PlainCommand, PlainGroup, exit_codes_paragraph
from checker.errors import unexpected

Groups = Mapping[str, Mapping[str, str]]
"""The locations of commands, as `module:function`, by their heading in the help and then by name."""
_FAILED: Final = 2


class ExitCodes(NamedTuple):
    """The meanings of a command's exit codes 0, 1 and 2. A meaning is "" if the command never uses that code."""

    done: str
    found: str
    failed: str

    def __str__(self) -> str:
        return exit_codes_paragraph(self)


def program(
    name: str,
    summary: str,
    groups: Groups,
    exit_codes: Mapping[str, ExitCodes],
    expected: tuple[type[Exception], ...],
    describe: Callable[[Exception], str],
    admit: Callable[[str], None] = lambda _: None,
) -> typer.Typer:
    """Build a Typer application whose commands are imported on demand.

    Args:
        summary: The text at the top of the program's help.
        exit_codes: The meanings of each command's exit codes, by the command's name.
        expected: The errors that end a command with a message and exit code 2, without a stack trace.
        describe: Returns the message for such an error.
        admit: Is called with the name of a command before it runs, and may refuse it with an expected error.
    """
    locations = {title: location for commands in groups.values() for title, location in commands.items()}

    class Commands(PlainGroup):
        def get_command(self, ctx: Any, cmd_name: str) -> Any:
            if cmd_name not in locations:
                return None
            return _command(cmd_name, locations[cmd_name], exit_codes[cmd_name], expected, describe, admit)

        def command_rows(self) -> Iterator[HelpRow]:
            for heading, commands in groups.items():
                yield from ((heading, title, _summary(location)) for title, location in commands.items())

    settings = {"help_option_names": ["-h", "--help"]}
    app = typer.Typer(
        cls=Commands,
        no_args_is_help=True,
        add_completion=False,
        help=summary,
        context_settings=settings,
        rich_markup_mode=None,
    )

    def print_version(is_wanted: bool) -> None:
        if is_wanted:
            from importlib.metadata import version

            from checker.support.terminal import echo

            echo(f"{name} {version('amberio')}")
            raise typer.Exit

    @app.callback()
    def options(
        _: Annotated[
            bool, typer.Option("--version", callback=print_version, help="Show the version and exit.")
        ] = False,
    ) -> None:
        pass

    for title in locations:
        app.command(title)(lambda: None)  # for the suggestions after a misspelt name
    return app


def run_program(app: typer.Typer, name: str, describe: Callable[[str], str]) -> None:
    """Execute the command line of this process. Only a command's own `typer.Exit` can end it with exit code 0 or 1.

    Anything else, such as an exception or a plug-in's `sys.exit`, ends it with 2, because 0 and 1 are verdicts.
    `describe` completes the message about such an end.
    """
    try:
        app(prog_name=name)
    except KeyboardInterrupt:
        raise
    except BaseException as error:
        if isinstance(error, SystemExit) and (isinstance(error.__context__, typer.Exit) or error.code == _FAILED):
            raise
        try:
            from checker.support.terminal import echo

            if not isinstance(error.__context__, BrokenPipeError):  # the reader has gone, as `head` does
                echo(describe(unexpected(error)), err=True)
        finally:  # the output may be closed
            sys.exit(_FAILED)


class _Command(PlainCommand):
    """A command that refuses a second file or name for an option, because it would silently replace the first."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        values, _, given = self.make_parser(ctx).parse_args(list(args))
        for each in (each for each in given if isinstance(each, TyperOption) and given.count(each) > 1):
            if not (each.multiple or each.is_flag or str(values[each.name or ""]).replace(".", "").isdecimal()):
                raise typer.BadParameter("is given twice, but takes only one value", ctx, each)
        return super().parse_args(ctx, args)


def _command(
    title: str,
    location: str,
    exit_codes: ExitCodes,
    expected: tuple[type[Exception], ...],
    describe: Callable[[Exception], str],
    admit: Callable[[str], None],
) -> Any:
    from checker.support.progress import Progress
    from checker.support.terminal import echo

    with Progress(title, "starting"):  # the first start after an installation compiles for seconds
        command = pkgutil.resolve_name(location)

    @wraps(command)
    def run(**arguments: object) -> None:
        try:
            admit(title)
            with Progress(title):
                command(**arguments)
        except expected as error:
            echo(describe(error), err=True)
            raise typer.Exit(_FAILED) from None

    single = typer.Typer(add_completion=False)
    single.command(title, cls=_Command, epilog=str(exit_codes))(run)
    return typer.main.get_command(single)


def _summary(location: str) -> str:
    """Return the first line of a command's docstring, without importing the command's module."""
    module, _, function = location.partition(":")
    spec = find_spec(module)
    assert spec is not None and spec.origin, f"there is no module {module}"
    statements = ast.parse(Path(spec.origin).read_bytes()).body
    found = next(each for each in statements if isinstance(each, ast.FunctionDef) and each.name == function)
    return (ast.get_docstring(found) or "").partition("\n")[0]
