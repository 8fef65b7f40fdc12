"""The script behind `make fixtures RELEASE=1.1.0`, which records a release's compatibility fixtures.

See docs/reference/stability.md.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.tests.conftest import LockRun
from integration.stability import links, names, sites
from integration.support.packages import ROOT
from tracegen.amberio.cluster.upgrades import running_from, unpacked
from tracegen.systems.loading import TOY

FIXTURES: Final = Path(__file__).with_name("fixtures")


def record(
    release: Annotated[str, typer.Argument(help="The name of its folder, such as 1.1.0.")],
    source: Annotated[
        str | None, typer.Option(help="Only disk and wire, of this revision, directory or wheel.")
    ] = None,
) -> None:
    """Record this checkout's disk formats, wire protocol and stable interfaces as the fixtures of a release."""
    if (FIXTURES / release).exists():
        sys.exit(f"{FIXTURES / release} exists, and fixtures are never rewritten; name a new release")
    directory = unpacked(source) if source else None
    with tempfile.TemporaryDirectory() as scratch:
        (folder := Path(scratch, "fixtures")).mkdir()
        for name in sites.SITES:
            sites.record(name, Path(scratch, name), folder, directory)
        command = running_from(directory or ROOT, (sys.executable, "-m", links.__name__, str(folder)))
        subprocess.run(command, env=os.environ | {"PYTHONPATH": str(ROOT)}, check=True)
        if directory is None:
            _record_interfaces(folder)
        shutil.copytree(folder, FIXTURES / release)


def _record_interfaces(folder: Path) -> None:
    for name, members in names.LISTS.items():
        (folder / f"{name}.txt").write_text(names.text_of(members()))
    shutil.copy(ROOT / "examples/deploy/compose/cluster.yaml", folder / "config.yaml")
    (folder / "plugin").mkdir()
    for name in ("system.py", "system.toml", "server.py"):
        shutil.copy(TOY / name, folder / "plugin" / f"{name}.txt")  # so that no formatter changes it
    lock = LockRun(folder / "lock")
    lock.turns(2)
    lock.write()


if __name__ == "__main__":
    typer.run(record)
