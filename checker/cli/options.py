"""The options that several commands share. Each has the same name and meaning everywhere."""

from pathlib import Path
from typing import Annotated

import typer

AsJson = Annotated[bool, typer.Option("--json", help="Print JSON and nothing else.")]
Verbose = Annotated[
    bool, typer.Option("--verbose", "-v", help="Also print the details, such as timings and the scope of each check.")
]
TlcJar = Annotated[
    Path | None, typer.Option("--tlc-jar", help="The tla2tools.jar to use.", show_default="see checker tlc")
]
Timeout = Annotated[float, typer.Option("--timeout", min=1, help="Time limit for each TLC, in seconds.")]
Workers = Annotated[int | None, typer.Option("--workers", min=1, help="TLC's workers.", show_default="one a core")]
Libraries = Annotated[
    list[Path] | None, typer.Option("--library", help="A folder or jar with TLA+ modules (repeatable).")
]
ManifestFile = Annotated[
    Path | None, typer.Option("--manifest", help="The spec's manifest.", show_default="the run's, or that in ./spec")
]
