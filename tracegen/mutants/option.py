"""The option `--mutant` of every command that runs the server."""

from typing import Annotated

import typer

Broken = Annotated[
    list[str] | None,
    typer.Option(
        "--mutant",
        help="Break the server on purpose: the name of a mutant, or its file: TOML or a diff (repeatable).",
    ),
]
