"""The script behind `make fixtures COMMIT=REVISION`, which has a commit's own code write its fixtures.

See docs/status.md#what-stays-stable.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

import typer

from integration.stability import digests, names, origin
from integration.stability.commits import Capability, Commit
from integration.stability.filling import Filler
from integration.stability.recording import Recording, pack
from integration.stability.sites import SITES, settings_of, site_of
from integration.support.cluster import running
from tracegen.core.host import without_credentials, without_proxies


def record(revision: Annotated[str, typer.Argument(help="A revision of git, such as main.")]) -> None:
    """Run a commit's server from the history of git, and save what it stores and answers as its fixtures."""
    try:
        commit = Commit.of(revision)
    except subprocess.CalledProcessError:
        sys.exit(f"{revision!r} names no commit; use `make fixtures COMMIT=main`")
    if commit.folder.exists():
        sys.exit(f"{commit.folder} exists, and fixtures are never rewritten")
    isolated = without_proxies(without_credentials(os.environ))
    os.environ.clear()
    os.environ.update({name: value for name, value in isolated.items() if not name.startswith("AMBERIO_")})
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or each node would compile the commit again
    with tempfile.TemporaryDirectory(prefix="amberio-") as scratch:
        (folder := Path(scratch, "fixtures")).mkdir()
        for name in SITES:
            print(f"recording the site {name} with {commit.name}", flush=True)
            record_site(name, commit, Path(scratch, name), folder / f"{name}.tar.xz")
        if commit.has(Capability.STABLE_INTERFACES):
            script = Path(__file__).with_name("record_interfaces.py")
            command = [sys.executable, "-P", str(script), str(folder / "interfaces"), *names.LISTS]
            subprocess.run(command, cwd=commit.tree(), env=os.environ | {"PYTHONPATH": str(commit.tree())}, check=True)
        shutil.copytree(folder, commit.folder)
    digests.add_new_files()


def record_site(name: str, commit: Commit, root: Path, file: Path) -> None:
    """Run one of the `SITES` in the new directory `root` with a commit's code, fill it, and save it as `file`."""
    port = origin.port_of(commit)
    recording = Recording(settings=settings_of(name, commit, f"http://127.0.0.1:{port}"))
    (root / "archive" if name == "single" else root).mkdir(parents=True)
    with ExitStack() as stack:
        server = stack.enter_context(origin.serving(port, [])) if name == "tiered" else None
        site = stack.enter_context(running(site_of(root, recording.settings, code=commit)))
        filler = Filler(site, commit, recording)
        if server:
            filler.tiered(server)
        elif name == "cluster":
            filler.cluster()
        else:
            filler.single()
        for node in site.names:
            if node == "n3":  # a disk as a crash leaves it must open too
                site.kill(node)
            else:
                assert site.stop(node) == 0, site.log(node)
        objects = origin.contents() if server else []
    recording.keys, recording.origin_port = site.keys, port if server else None
    recording.origin_objects = [saved for saved, _ in objects]
    assert not {*recording.unshipped} & {(saved.bucket, saved.key) for saved in recording.origin_objects}
    pack(recording, [body for _, body in objects], root, file)


if __name__ == "__main__":
    typer.run(record)
