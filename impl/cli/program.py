"""What all commands of `amberio` share: their table, common options, the epilog of their help, and error output.

This is the only module of the package that a starting node imports.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import typer

from impl.cli.help import exit_codes_paragraph
from impl.config.settings import Settings
from impl.host.printable import printable
from impl.host.progress import progress_hidden

PROGRAM: Final = "python -m impl.server"
RUN: Final = "Run a node"
DATA: Final = "Data"
"""The heading under which the commands of components are shown, too."""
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
"""Under each heading of the help: the commands, each with the module and name of its `typer.Typer` in `impl`."""
EXIT_CODES: Final = ("success", "negative result: unhealthy, denied, refused or unfinished", "error")
"""What 0, 1 and 2 mean for these commands."""
NODE_EXIT_CODES: Final = ("stopped, or initialised", "failed while running: see the log", "could not start")
"""What they mean for the commands that run a node."""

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


def load_settings(context: typer.Context, file: Path) -> Settings:
    """Read and check a configuration file. Raises ConfigError.

    Only the server knows the sections of all components, so it passes its reader to commands in `context.obj`.
    """
    settings: Settings = context.obj(file, os.environ)
    return settings


def epilog(examples: Sequence[str], exit_codes: Sequence[str] = EXIT_CODES) -> str:
    """The end of a command's help."""
    return "\n\n".join([*(f"Example: amberio {example}" for example in examples), exit_codes_paragraph(exit_codes)])


def warn(*lines: str) -> None:
    """Print an error or a warning on standard error."""
    with progress_hidden():
        for line in lines:
            print(f"amberio: {printable(line)}", file=sys.stderr)
