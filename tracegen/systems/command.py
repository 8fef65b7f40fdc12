"""`tracegen system` tests a system from elsewhere; `tracegen new-system` writes a file to start from."""

import importlib.util
import inspect
import re
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.terminal import echo, echo_json
from tracegen.errors import HarnessError
from tracegen.systems import face, toy
from tracegen.systems.run import Outcome, try_system

SHIPPED: Final = ("toy", "etcd", "redis-sentinel")
RUNS: Final = Path("runs/systems")


def system_command(
    system: Annotated[str, typer.Argument(help=f"A Python file that has a System, or one of {', '.join(SHIPPED)}.")],
    seconds: Annotated[float, typer.Option(min=3, help="For how long it is loaded and broken.")] = 20.0,
    seed: Annotated[int, typer.Option(min=0, help="Decides what clients do, and what breaks when.")] = 1,
    runs: Annotated[Path, typer.Option(help="Where the run has its files: logs, and history.ndjson.")] = RUNS,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Start a system, kill and pause its nodes while clients write and read, and judge the answers that they got.

    Each key must look like one register to all clients: linearizable. No spec and no traces are needed.

    \b
    Example: tracegen system redis-sentinel
             tracegen new-system mine && tracegen system mine.py --seconds 60
    """
    try:
        made = load(system)
        root = (runs / f"{made.__name__.lower()}-{seed}").resolve()
        if root.exists():
            raise HarnessError(f"{root} is there already; delete it, or use another --seed or --runs")
        root.mkdir(parents=True)
        outcome = try_system(made, seconds, seed, root)
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    if as_json:
        echo_json(outcome)
    else:
        echo("\n".join(_lines(outcome, root)))
    raise typer.Exit(int(bool(outcome.broken)))


def new_system_command(
    name: Annotated[str, typer.Argument(help="What the system is called: letters, digits and hyphens.")],
) -> None:
    """Write a Python file that starts a toy system, to be changed until it starts yours.

    \b
    Example: tracegen new-system mine && tracegen system mine.py
    """
    file = Path(f"{name.replace('-', '_')}.py")
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9-]*", name) or file.exists():
        wrong = f"{file} is there already" if file.exists() else f"{name!r} is no name; use letters, digits and hyphens"
        echo(f"tracegen: {wrong}", err=True)
        raise typer.Exit(2)
    class_name = "".join(part.capitalize() for part in name.split("-"))
    file.write_text(re.sub(r"\bToy\b", class_name, inspect.getsource(toy)))
    echo(f"{file} runs as it is: tracegen system {file}")


def load(system: str) -> type[face.System]:
    """The System in a file, or one of the shipped ones by name. Raises HarnessError."""
    path = Path(__file__).with_name(f"{system.replace('-', '_')}.py") if system in SHIPPED else Path(system)
    if not path.is_file():
        raise HarnessError(f"{system!r} is no file, and none of {', '.join(SHIPPED)}")
    spec = importlib.util.spec_from_file_location(f"system_{path.stem}", path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except Exception as error:
        raise HarnessError(f"{path} cannot be loaded: {type(error).__name__}: {error}") from error
    found = [
        each
        for each in vars(module).values()
        if isinstance(each, type) and issubclass(each, face.System) and each is not face.System
    ]
    if len(found) != 1:
        raise HarnessError(f"{path} has {len(found)} classes that are a System; it must have one")
    return found[0]


def _lines(outcome: Outcome, root: Path) -> list[str]:
    lines = [f"{fault.at_s:8.3f} s  {fault.what}" for fault in outcome.faults]
    lines.append(f"\n{outcome.operations:,} operations, {outcome.unanswered} writes unanswered; {root}")
    for key, shown in outcome.broken.items():
        lines += [f"\n{key} is no register: no order explains", *(f"  {line}" for line in shown)]
    return [*lines, "" if outcome.broken else "every key is one register to all clients"]
