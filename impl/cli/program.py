"""The parts that all commands of `amberio` share: their table, common options, epilogs and error output.

A starting node imports only this module and help.py from the package.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from impl.cli.help import PlainCommand, exit_codes_paragraph
from impl.config.secret_values import without_logins
from impl.config.settings import Settings
from impl.host.printable import printable
from impl.host.progress import progress_hidden

PROGRAM: Final = "python -m impl.server"
RUN: Final = "Run a node"
DATA: Final = "Data"
"""The heading in the help for commands on data, which include the commands of components."""
COMMANDS: Final = {
    RUN: {"cache": "server.cache_command:app", "drain": "cli.drain:drain_app", "undrain": "cli.drain:undrain_app"},
    "Cluster": {
        "cluster": "cli.cluster:app",
        "nodes": "cli.nodes:app",
        "disk": "cli.disks:app",
        "members": "cli.members:app",
        "doctor": "server.doctor.command:app",
    },
    DATA: {
        "buckets": "cli.buckets:app",
        "origin": "cli.origins:app",
    },
    "Access and security": {
        "iam": "cli.iam:app",
        "limits": "cli.limits:app",
        "encryption": "cli.encryption:app",
        "audit": "cli.audit:app",
    },
    "Verification and backup": {
        "verify": "cli.verify:app",
        "durability": "cli.durability:app",
        "recover": "server.recover_command:app",
        "backup": "cli.backup:backup_app",
        "restore": "cli.backup:restore_app",
    },
}
"""The location of each command's `typer.Typer`, as `module:name` in `impl`, by heading and then by name."""
EXIT_CODES: Final = ("success", "negative result: unhealthy, denied, refused or unfinished", "error")
"""The meanings of the exit codes 0, 1 and 2 of the administrative commands."""
NODE_EXIT_CODES: Final = ("stopped, or initialised", "failed while running: see the log", "could not start")
"""The meanings of the exit codes 0, 1 and 2 of the commands that run a node."""

Config = Annotated[
    Path,
    typer.Option(
        "--config",
        "--conf",
        metavar="FILE",
        readable=False,
        help="Read the cluster's configuration from this YAML file.",
    ),
]
LocalNode = Annotated[
    str | None, typer.Option(metavar="ID", help="Select this node of the configuration. A cluster of one needs no id.")
]
NodeCount = Annotated[
    int | None, typer.Option(min=1, max=9, metavar="N", help="Run this many nodes on this machine. Default: 1.")
]
HttpWorkers = Annotated[
    int | None,
    typer.Option(min=1, max=64, metavar="N", help="Serve each node's S3 clients with this many processes. Default: 1."),
]
Host = Annotated[str | None, typer.Option(metavar="ADDRESS", help="Listen on this address. Default: 127.0.0.1.")]
Port = Annotated[
    int | None,
    typer.Option(metavar="NUMBER", help="Give the first node this port. Default: the first free one from 8080."),
]


class Command(PlainCommand):
    """A command of `amberio`. It does not quote surplus arguments, because one of them may be a misplaced secret."""

    allow_extra_args = True

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if (surplus := super().parse_args(ctx, args)) and not ctx.resilient_parsing:
            ctx.fail(f"Got {len(surplus)} unexpected extra argument{'s' if len(surplus) > 1 else ''}")
        return surplus


def load_settings(context: typer.Context, file: Path) -> Settings:
    """Read and check a configuration file. Raises ConfigError.

    Only the server knows the sections of all components, so it passes its reader to commands in `context.obj`.
    """
    settings: Settings = context.obj(file, os.environ)
    return settings


def epilog(examples: Sequence[str], exit_codes: Sequence[str] = EXIT_CODES) -> str:
    """Return the end of a command's help: its examples, and the meanings of its exit codes from 0 on.

    Each example is a command line without the leading "amberio".
    """
    return "\n\n".join([*(f"Example: amberio {example}" for example in examples), exit_codes_paragraph(exit_codes)])


def warn(*lines: str) -> None:
    """Print an error or a warning on standard error, without the password of any URL in it."""
    with progress_hidden():
        for line in lines:
            print(f"amberio: {printable(without_logins(line))}", file=sys.stderr)
