"""The options that several commands share. Each has the same name and meaning everywhere."""

from pathlib import Path
from typing import Annotated

import typer

AsJson = Annotated[bool, typer.Option("--json", help="Print JSON and nothing else.")]
Verbose = Annotated[
    bool, typer.Option("--verbose", "-v", help="Also print the details, such as timings and the scope of each check.")
]
TlcJar = Annotated[
    Path | None,
    typer.Option(
        "--tlc-jar",
        metavar="FILE",
        help="Run TLC from this tla2tools.jar.",
        show_default="the one that `checker tlc` shows",
    ),
]
Strict = Annotated[
    bool,
    typer.Option(
        "--strict/--no-strict", help="Exit with 2 if the result is provisional, because an outdated TLC has given it."
    ),
]
Timeout = Annotated[
    float, typer.Option("--timeout", min=1, metavar="SECONDS", help="Stop each run of TLC after this time.")
]
Workers = Annotated[
    int | None,
    typer.Option(
        "--workers", min=1, metavar="N", help="Run TLC with this many worker threads.", show_default="one for each core"
    ),
]
Libraries = Annotated[
    list[Path] | None,
    typer.Option("--library", metavar="PATH", help="Also look for TLA+ modules in this folder or jar."),
]
ManifestFile = Annotated[
    Path | None,
    typer.Option(
        "--manifest",
        metavar="FILE",
        help="Use this manifest, the file that maps events to the actions of a spec.",
        show_default="the run's, or that in ./spec",
    ),
]
