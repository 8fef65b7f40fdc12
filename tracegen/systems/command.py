"""`tracegen system` tests a plug-in; `tracegen new-system` writes one to start from."""

import re
import shutil
from pathlib import Path
from typing import Annotated, Final, NoReturn

import typer

from checker.history import read_history
from checker.progress import Progress
from checker.report import echo_verdict
from checker.resources import package_directory
from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.systems.faults import KINDS
from tracegen.systems.loading import load
from tracegen.systems.run import Settings, run_system

RUNS: Final = Path("runs/systems")
TOY: Final = package_directory("tracegen.systems.toy")


def system_command(
    system: Annotated[str, typer.Argument(help="A plug-in: its .py or .toml file, its folder, or its name.")],
    workload: Annotated[str | None, typer.Option(help="One of its workloads.", show_default="its first")] = None,
    model: Annotated[str | None, typer.Option(help="Judge by this model.", show_default="the workload's")] = None,
    faults: Annotated[
        str | None,
        typer.Option(help=f"With commas: {', '.join(KINDS)}, its own; or none.", show_default="those it declares"),
    ] = None,
    options: Annotated[
        list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="An option of the plug-in; repeatable.")
    ] = None,
    seconds: Annotated[
        float, typer.Option(min=0, help="How long the load lasts; longer if a fault has not had its turn.")
    ] = Settings.seconds,
    fault_seconds: Annotated[
        float, typer.Option(min=0.1, help="How long a fault lasts. Exceed the system's election time-out.")
    ] = Settings.fault_s,
    clients: Annotated[
        int | None, typer.Option(min=1, max=500, help="Concurrent clients.", show_default="two a node")
    ] = None,
    rate: Annotated[float, typer.Option(min=1, help="Operations a second, at most.")] = Settings.rate_per_s,
    seed: Annotated[int, typer.Option(min=0, help="Decides the choices of clients and faults.")] = Settings.seed,
    deadline: Annotated[float, typer.Option(min=1, help="Seconds for judging the history.")] = Settings.deadline_s,
    runs: Annotated[Path, typer.Option(help="Where the run's directory is created.")] = RUNS,
    keep: Annotated[bool, typer.Option("--keep", help="Keep the nodes' data directories.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print the verdict as JSON and nothing else.")] = False,
) -> None:
    """Start any system, break it while clients use it, and judge the answers that they got.

    The run's directory gets history.ndjson, verdict.json, junit.xml, report.html and the nodes' logs.

    \b
    Example: tracegen system toy --set reads=cached
             tracegen system etcd --workload watch --faults kill,partition
    """
    kinds = None if faults is None else [kind for kind in faults.replace(",", " ").split() if kind != "none"]
    settings = Settings(
        workload=workload, model=model, faults=kinds, seconds=seconds, fault_s=fault_seconds,
        clients=clients, rate_per_s=rate, seed=seed, deadline_s=deadline, keep=keep,
    )  # fmt: skip
    given: dict[str, str] = {}
    try:
        given = parse_options(options or [])
        loaded = load(system, given)
        with Progress(loaded.name) as progress:
            verdict = run_system(loaded, settings, new_run(runs, f"{loaded.name}-{seed}"), progress.notify)
    except (HarnessError, OSError) as error:
        _fail(redacted(str(error), given))
    if as_json:
        echo_json(verdict)
    else:
        echo_verdict(verdict, read_history(Path(verdict.run)))
        echo(f"report: {RunPaths(Path(verdict.run)).html}")
    raise typer.Exit(verdict.exit_code)


def new_system_command(
    name: Annotated[str, typer.Argument(help="The name of the system and its folder: letters, digits, hyphens.")],
    toml: Annotated[bool, typer.Option("--toml", help="TOML alone, for a client by HTTP or command line.")] = False,
) -> None:
    """Write a commented plug-in that runs at once on a toy server, to be changed until it starts your system.

    \b
    Example: tracegen new-system mine && tracegen system mine
    """
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_-]*", name):
        _fail(f"{name!r} is not a valid name; use a letter, and then letters, digits and hyphens")
    file = Path(name, "system.toml" if toml else "system.py")
    text = (TOY / file.name).read_text(encoding="utf-8").replace("tracegen system toy", f"tracegen system {name}")
    try:
        file.parent.mkdir()
        file.write_text(text.replace("Toy", re.sub("[-_]", "", name.title())), encoding="utf-8")
        shutil.copy(TOY / "server.py", file.parent)
    except OSError as error:
        _fail(f"cannot create {name}: {error.strerror}; choose another name")
    echo(f"Wrote {file}, and a toy server beside it. It runs as it is: tracegen system {name}")


def parse_options(assignments: list[str]) -> dict[str, str]:
    """The values of `--set`, by name. Raises HarnessError."""
    for each in assignments:
        if "=" not in each:
            raise HarnessError(f"--set is {each!r}; use NAME=VALUE")
    return dict(each.split("=", 1) for each in assignments)


def _fail(message: str) -> NoReturn:
    echo(f"tracegen: {message}", err=True)
    raise typer.Exit(2)
