"""What all commands of `amberio` share: their table, common options, the epilog of their help, and error output.

This is the only module of the package that a starting node imports.
"""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import typer

from impl.host.printable import printable
from impl.host.progress import progress_hidden

PROGRAM: Final = "python -m impl.server"
RUN: Final = "Run a node"
COMMANDS: Final = {
    RUN: {"drain": "drain:drain_app", "undrain": "drain:undrain_app"},
    "Cluster": {"cluster": "cluster:app", "nodes": "nodes:app", "members": "members:app"},
    "Data": {
        "buckets": "buckets:app",
        "volumes": "volumes:app",
        "catalog": "catalog:app",
        "sharing": "sharing:app",
        "archive": "archive:app",
        "log": "log:app",
    },
    "Access and security": {
        "iam": "iam:app",
        "limits": "limits:app",
        "encryption": "encryption:app",
        "audit": "audit:app",
    },
    "Verification and backup": {
        "verify": "verify:app",
        "durability": "durability:app",
        "backup": "backup:backup_app",
        "restore": "backup:restore_app",
    },
}
"""Under each heading of the help: the commands, each with the module and name of its `typer.Typer` in this package."""
EXIT_CODES: Final = ("success", "negative result: unhealthy, denied, refused or unfinished", "error")
"""What 0, 1 and 2 mean for these commands."""

Config = Annotated[
    Path,
    typer.Option("--config", "--conf", metavar="FILE", readable=False, help="The cluster's configuration (YAML)."),
]
LocalNode = Annotated[str | None, typer.Option(metavar="ID", help="Which node; optional in a cluster of one.")]


def epilog(examples: Sequence[str], exit_codes: Sequence[str] = EXIT_CODES) -> str:
    """The end of a command's help."""
    codes = "; ".join(f"{code} {meaning}" for code, meaning in enumerate(exit_codes))
    return "\n\n".join([*(f"Example: amberio {example}" for example in examples), f"Exit codes: {codes}."])


def unwrapped(function: object) -> str:
    """A function's docstring with each paragraph on one line, so that its help is wrapped to the terminal."""
    return "\n\n".join(" ".join(paragraph.split()) for paragraph in (function.__doc__ or "").split("\n\n"))


def warn(*lines: str) -> None:
    """Print an error or a warning on standard error."""
    with progress_hidden():
        for line in lines:
            print(f"amberio: {printable(line)}", file=sys.stderr)
