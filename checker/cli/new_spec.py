"""`checker new-spec`: generates the files with which traces are checked against an existing spec."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from checker.cli.options import AsJson, Libraries, TlcJar, refuse_options
from checker.errors import CannotCheck
from checker.specs.new_spec import outline as outlines
from checker.specs.new_spec.inventory import Inventory, inventory_of
from checker.specs.new_spec.inventory_text import inventory_lines
from checker.specs.new_spec.proposal import Proposal
from checker.specs.new_spec.raw_log import read_raw, read_unknown
from checker.specs.new_spec.skeleton import MANIFEST, RUN, Skeleton
from checker.specs.new_spec.walk import walk
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.tla import tlc
from checker.trace import manifest as manifests


def new_spec_command(
    module: Annotated[Path | None, typer.Argument(help="The spec: a .tla file. It is not changed.")] = None,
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
    logs: Annotated[
        list[Path] | None,
        typer.Option(
            "--log", metavar="PATH", help="List what this log or folder of logs has, and propose a manifest for it."
        ),
    ] = None,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="log.KEY=VALUE", help="Read the logs with this key of a manifest's table `log`."),
    ] = None,
    manifest: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="List what this manifest uses of the logs, and write nothing."),
    ] = None,
    kinds: Annotated[
        list[str] | None,
        typer.Option(
            "--kind",
            metavar="TEXT",
            help="List in full the kinds with this text in a name, message or field.",
        ),
    ] = None,
    is_verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="List all kinds of records, with all their fields.")
    ] = False,
    library: Libraries = None,
    tlc_jar: TlcJar = None,
    as_json: AsJson = False,
) -> None:
    """Write what a spec needs to check traces.

    The command writes a manifest, a trace module and a first run. The manifest includes a self-test: a corrupted event
    that TLC must refuse.

    Each action of the next-state relation becomes a kind of event. The first run is a behaviour that TLC found, and
    shows what your program has to log.

    If your program already writes logs, name them with --log. The command then begins with an inventory: the kinds of
    records, their counts and fields, and which of them the manifest uses. Without a spec, or with --manifest, it prints
    only the inventory.

    Example: checker new-spec Lock.tla --constant 'Client={"a", "b"}'
             checker new-spec Lock.tla --log logs --set log.format=logfmt
             checker new-spec --log logs --manifest lock.toml --kind election
    """
    if not logs:
        refuse_options({"set": settings or None, "manifest": manifest, "kind": kinds or None}, "needs --log")
    if logs and (manifest or module is None):
        unused = {"out": out, "config": config, "constant": constant or None}
        refuse_options(unused, "is for a new manifest, which needs a spec and no --manifest")
        with Progress("new-spec", "reading the logs"):
            inventory = _inventory(logs, settings or (), manifest, library or (), tlc_jar)
        if as_json:
            echo_json({"inventory": inventory})
        else:
            echo("\n".join(inventory_lines(inventory, kinds or (), is_verbose=is_verbose)))
        return
    if module is None:
        raise CannotCheck("name a spec, or a log with --log: checker new-spec Lock.tla")
    folder = out or Path(f"{module.stem}-trace")
    if folder.is_file() or any(folder.glob("*")):
        raise CannotCheck(f"{folder}: exists and is not empty; name another folder with --out")
    tool = tlc.locate(tlc_jar)
    outline = outlines.read(tool.parser, module, config, _constants(constant or ()), library or ())
    with Progress("new-spec", "reading the logs"):
        raw = read_unknown(logs, settings or ()) if logs else None
        proposal = Proposal(outline, raw) if raw else None
    outline = proposal.outline if proposal else outline
    with Progress("new-spec", "TLC simulates the spec"):
        steps, notes = walk(tool, outline)
    outline = replace(outline, notes=[*outline.notes, *notes])
    files = proposal.files(folder, steps) if proposal else Skeleton(outline, steps).files(folder)
    _write(files)
    events = [action.name for action in outline.actions]
    guessed = {name: outline.constants[name] for name in outline.guessed}
    jar = ["--tlc-jar", str(tlc_jar)] if tlc_jar else []
    runs = map(str, logs or [folder / RUN])
    verify = shlex.join(["checker", "verify", *runs, "--manifest", str(folder / MANIFEST), *jar])
    found = inventory_of(raw, manifests.read(folder / MANIFEST, (), tlc_jar)) if raw else None
    if as_json:
        written = sorted(map(str, files))
        made = {"files": written, "events": events, "guessed": guessed, "notes": outline.notes, "next": verify}
        echo_json(made | ({"inventory": found} if found else {}))
        return
    lines = [*inventory_lines(found, kinds or (), is_verbose=is_verbose), ""] if found else []
    lines += (f"wrote {path}" for path in sorted(files))
    lines += (f"guessed {name} = {text}" for name, text in guessed.items())
    lines += (f"note: {note}" for note in outline.notes)
    echo("\n".join([*lines, f"events: {', '.join(events)}", f"next: {verify}"]))


def _inventory(
    logs: Sequence[Path], settings: Sequence[str], file: Path | None, libraries: Sequence[Path], tlc_jar: Path | None
) -> Inventory:
    """Return the inventory of logs under the manifest in `file`, or under none."""
    if file is None:
        return inventory_of(read_unknown(logs, settings), None)
    refuse_options({"set": settings or None}, f"does not apply to --manifest; put the key into {file}")
    manifest = manifests.read(file, libraries, tlc_jar)
    if manifest.log is None:
        raise CannotCheck(f"{file}: has no table [log], so it reads traces and not logs; add one")
    return inventory_of(read_raw(logs, manifest.log, has_history=manifest.history is not None), manifest)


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
