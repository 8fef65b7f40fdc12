"""`checker new-spec`: generates the files with which traces are checked against an existing spec."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from checker.cli.options import AsJson, Libraries, TlcJar
from checker.errors import CannotCheck
from checker.new_spec import outline as outlines
from checker.new_spec.proposal import Proposal
from checker.new_spec.skeleton import MANIFEST, RUN, Skeleton
from checker.new_spec.walk import walk
from checker.progress import Progress
from checker.terminal import echo, echo_json
from checker.tla import tlc


def new_spec_command(
    module: Annotated[Path, typer.Argument(help="The spec: a .tla file. It is not changed.")],
    out: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="Write the files into this directory, which must be new or empty.",
            show_default="MODULE-trace",
        ),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Take the constants and the properties from this TLC configuration.",
            show_default="MODULE.cfg",
        ),
    ] = None,
    constant: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Give a constant of the spec this value, written in TLA+."),
    ] = None,
    log: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Propose a manifest for this NDJSON log, instead of writing a first run."),
    ] = None,
    library: Libraries = None,
    tlc_jar: TlcJar = None,
    as_json: AsJson = False,
) -> None:
    """Write what a spec needs to check traces.

    The command writes a manifest, a trace module and a first run. The manifest includes a self-test: a corrupted event
    that TLC must refuse.

    Each action of the next-state relation becomes a kind of event. The first run is a behaviour that TLC found, and
    shows what your program has to log. If your program already writes a log, name it with --log.

    Example: checker new-spec Lock.tla --constant 'Client={"a", "b"}'
    """
    folder = out or Path(f"{module.stem}-trace")
    if folder.is_file() or any(folder.glob("*")):
        raise CannotCheck(f"{folder}: exists and is not empty; name another folder with --out")
    tool = tlc.locate(tlc_jar)
    outline = outlines.read(tool.parser, module, config, _constants(constant or ()), library or ())
    proposal = Proposal(outline, log) if log else None
    outline = proposal.outline if proposal else outline
    with Progress("new-spec", "TLC simulates the spec"):
        steps, notes = walk(tool, outline)
    outline = replace(outline, notes=[*outline.notes, *notes])
    files = proposal.files(folder, steps) if proposal else Skeleton(outline, steps).files(folder)
    _write(files)
    events = [action.name for action in outline.actions]
    guessed = {name: outline.constants[name] for name in outline.guessed}
    jar = ["--tlc-jar", str(tlc_jar)] if tlc_jar else []
    verify = shlex.join(["checker", "verify", str(log or folder / RUN), "--manifest", str(folder / MANIFEST), *jar])
    if as_json:
        written = sorted(map(str, files))
        echo_json({"files": written, "events": events, "guessed": guessed, "notes": outline.notes, "next": verify})
        return
    lines = [f"wrote {path}" for path in sorted(files)] + [f"guessed {name} = {text}" for name, text in guessed.items()]
    lines += (f"note: {note}" for note in outline.notes)
    echo("\n".join([*lines, f"events: {', '.join(events)}", f"next: {verify}"]))


def _constants(options: Sequence[str]) -> dict[str, str]:
    constants = {}
    for option in options:
        name, _, value = map(str.strip, option.partition("="))
        if not name.isidentifier() or not value:
            raise CannotCheck(f"--constant {option!r}: write NAME=VALUE, such as MaxTerm=3")
        constants[name] = value
    return constants


def _write(files: Mapping[Path, str]) -> None:
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
