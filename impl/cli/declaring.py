"""How a command is declared, so that all have the same options, help and exit codes.

    app = group("Buckets: their usage and quotas.")

    @command(app, "buckets usage photos")
    def usage(session: Session, bucket: str) -> None: ...

A command ends with exit code 1 by `raise typer.Exit(1)`, and with 2 by raising an AmberioError.
"""

import inspect
from collections.abc import Callable
from typing import Annotated, Final, TypeVar

import typer
from botocore.exceptions import BotoCoreError, ClientError

from impl.cli import EXIT_CODES
from impl.cli.session import CommandError, Session
from impl.host.progress import progress

Function = TypeVar("Function", bound=Callable[..., None])
AsJson = Annotated[bool, typer.Option("--json", help="Print JSON, for programs.")]
_VARIABLES: Final = ["AMBERIO_ENDPOINT", "AWS_ENDPOINT_URL"]


def group(about: str | None = None) -> typer.Typer:
    """A group of commands. Without `about`, it must get one command, which takes its place."""
    app = typer.Typer(help=about, add_completion=False, rich_markup_mode=None, no_args_is_help=about is not None)
    if about is not None:
        app.callback()(lambda: None)  # or Typer would dissolve a group of one
    return app


def command(app: typer.Typer, *examples: str, name: str | None = None) -> Callable[[Function], Function]:
    """Add a function to a group. If it has a parameter `session`, the command gets the options to connect with."""
    shown = "".join(f"  amberio {example}\n" for example in examples)
    codes = "; ".join(f"{code} {meaning}" for code, meaning in enumerate(EXIT_CODES))

    def declare(function: Function) -> Function:
        is_client = "session" in inspect.signature(function).parameters
        add = app.command(
            name or function.__name__.replace("_", "-"),
            help=inspect.getdoc(function),
            epilog=f"\b\nExamples:\n{shown}\nExit codes: {codes}.",
        )
        add(_with_session(function) if is_client else function)
        return function

    return declare


def _with_session(function: Callable[..., None]) -> Callable[..., None]:
    def run(
        *,
        endpoint: Annotated[str | None, typer.Option(metavar="URL", envvar=_VARIABLES, help="Any node.")] = None,
        profile: Annotated[str | None, typer.Option(metavar="NAME", help="A profile of the AWS CLI.")] = None,
        as_json: AsJson = False,
        **given: object,
    ) -> None:
        try:
            with progress("waiting for the cluster"):
                function(session=Session(endpoint, profile, as_json), **given)
        except ClientError as error:
            raise CommandError("{Code}: {Message}".format(**error.response["Error"])) from None
        except (BotoCoreError, OSError) as error:
            raise CommandError(str(error)) from None

    both = (*inspect.signature(function).parameters.values(), *inspect.signature(run).parameters.values())
    parameters = [each for each in both if each.name not in ("session", "given")]
    vars(run)["__signature__"] = inspect.Signature(parameters)
    run.__annotations__ = {each.name: each.annotation for each in parameters}
    return run
