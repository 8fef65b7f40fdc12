"""How a command is declared, so that all have the same options, help and exit codes.

    app = group("Buckets: their usage and quotas.")

    @command(app, "buckets usage photos")
    def usage(session: Session, bucket: str) -> None: ...

A command ends with exit code 1 by `raise typer.Exit(1)`, and with 2 by raising an AmberioError.
"""

import inspect
import re
from collections.abc import Callable
from typing import Annotated, Final, TypeVar

import botocore.session
import typer
from botocore.exceptions import BotoCoreError, ClientError

from impl.cli.help import PlainGroup
from impl.cli.http import CommandError
from impl.cli.program import Command, epilog
from impl.cli.session import Session
from impl.host.progress import progress

Function = TypeVar("Function", bound=Callable[..., None])
AsJson = Annotated[bool, typer.Option("--json", help="Print JSON and nothing else.")]
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
_VARIABLES: Final = ["AMBERIO_ENDPOINT", "AWS_ENDPOINT_URL"]
Endpoint = Annotated[
    str | None, typer.Option(metavar="URL", envvar=_VARIABLES, help="Connect to the cluster at this URL of any node.")
]
Profile = Annotated[
    str | None, typer.Option(metavar="NAME", help="Sign requests with the key in this profile of the AWS CLI.")
]


def group(about: str | None = None) -> typer.Typer:
    """Return a new group of commands, with `about` as its help.

    If `about` is None, the caller must add exactly one command, which then takes the place of the group.
    """
    app = typer.Typer(cls=PlainGroup, help=about, add_completion=False, no_args_is_help=about is not None)
    if about is not None:
        app.callback()(lambda: None)  # or Typer would dissolve a group of one
    return app


def subgroup(parent: typer.Typer, name: str, about: str) -> typer.Typer:
    """Add a nested group of commands to `parent`, and return it. `about` is its help."""
    app = group(about)
    parent.add_typer(app, name=name)
    return app


def command(app: typer.Typer, *examples: str, name: str | None = None) -> Callable[[Function], Function]:
    """Return a decorator that adds a function to the group `app` as a command.

    The function's docstring is the help, and its first sentence is the summary. If the function has a parameter
    `session`, the command gets --endpoint, --profile and --json, and the function receives a `Session`.

    Args:
        examples: Command lines for the help, without the leading "amberio".
        name: The command's name. The default is the function's name up to the first underscore.
    """

    def declare(function: Function) -> Function:
        is_client = "session" in inspect.signature(function).parameters
        about = inspect.getdoc(function) or ""
        summary = re.split(r"(?<=[.?])\s", about)[0]
        verb = name or function.__name__.partition("_")[0]
        add = app.command(verb, cls=Command, help=about, short_help=summary, epilog=epilog(examples))
        add(_with_session(function) if is_client else function)
        return function

    return declare


def _with_session(function: Callable[..., None]) -> Callable[..., None]:
    def run(
        *,
        endpoint: Endpoint = None,
        profile: Profile = None,
        as_json: AsJson = False,
        **given: object,
    ) -> None:
        try:
            with progress("waiting for the cluster"):
                function(session=Session(endpoint, botocore.session.Session(profile=profile), as_json), **given)
        except ClientError as error:
            raise CommandError("{Code}: {Message}".format(**error.response["Error"])) from None
        except (BotoCoreError, OSError) as error:
            raise CommandError(str(error)) from None

    both = (*inspect.signature(function).parameters.values(), *inspect.signature(run).parameters.values())
    parameters = [each for each in both if each.name not in ("session", "given")]
    vars(run)["__signature__"] = inspect.Signature(parameters)
    run.__annotations__ = {each.name: each.annotation for each in parameters}
    return run


def parse_size(text: str) -> int:
    """Return the number of bytes in a size such as `500`, `10G` or `1.5TiB`.

    All units are powers of 1024. Raises typer.BadParameter for any other text.
    """
    if not (found := re.fullmatch(r"([0-9]+(?:\.[0-9]+)?) ?(?:([KMGTP])I?)?B?", text.upper())):
        raise typer.BadParameter(f"{text!r} is not a size; use bytes, or a unit as in 500M or 1.5T")
    return int(float(found[1]) * 1024 ** "BKMGTP".index(found[2] or "B"))


def parse_duration(text: str) -> int:
    """Return the seconds in a duration such as `90s`, `15m`, `2h` or `7d`, or raise typer.BadParameter."""
    if not (found := re.fullmatch(r"([0-9]+)([smhd])", text)):
        raise typer.BadParameter(f"{text!r} is not a duration; use a unit as in 90s, 15m, 2h or 7d")
    return int(found[1]) * _SECONDS[found[2]]
