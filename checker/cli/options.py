"""The options that several commands share. Each has the same name and meaning everywhere."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from checker.errors import CannotCheck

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
KnownFile = Annotated[
    Path | None,
    typer.Option("--known", metavar="FILE", help="Count and show the findings that this file lists, but do not fail."),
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
TraceModuleFile = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="Check each log with this TLA+ trace module, instead of with a manifest."),
]
ModuleConfig = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="Use this TLC configuration.", show_default="the trace module's .cfg"),
]
SetAside = Annotated[
    list[str] | None,
    typer.Option(metavar="NAME", help="Do not require this formula of the trace module."),
]
FirstPath = Annotated[
    bool,
    typer.Option("--first-path", help="Stop at the trace module's first behaviour that consumes the log."),
]
Position = Annotated[
    str | None,
    typer.Option(
        metavar="VARIABLE",
        help="Take the number of the trace module's next event from this variable or expression.",
        show_default="the one that indexes the log",
    ),
]


def refuse_options(options: Mapping[str, object], why: str) -> None:
    """Raise CannotCheck if any of these options was given."""
    for name, value in options.items():
        if value is not None:
            raise CannotCheck(f"--{name} {why}; see --help")
