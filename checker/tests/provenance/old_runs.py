"""Runs that earlier commits have recorded and accepted, and a way to see whether a folder has changed.

Each archive in runs/ is named after the commit that wrote it, and never changes. It has the result of
`tracegen run --backend sim` and `checker verify` for the scenario.toml in it, without the large report.html.
"""

import io
import subprocess
import tarfile
from pathlib import Path
from typing import Final

COMMITS: Final = ("2d04ddb", "49f4e993", "5e121704", "6a8c72c2", "66f85f9b", "2ea47b6b")


def unpack(commit: str, run: Path) -> Path:
    """Unpack the run of a commit into the folder `run`, and return that folder."""
    with tarfile.open(Path(__file__).with_name("runs") / f"{commit}.tar.xz") as archive:
        archive.extractall(run, filter="data")
    return run


def check_out(commit: str, folder: Path) -> tuple[str, ...]:
    """Put the files of a commit from the history of git into a folder. Return the words that make Python use them."""
    command = ["git", "-C", str(Path(__file__).parents[3]), "archive", commit]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(command))) as archive:
        archive.extractall(folder, filter="tar")
    for name in ("spec", "examples"):  # or the commit would find the installed ones
        (folder / f"amberio_{name}").symlink_to(name)
    return "env", f"PYTHONPATH={folder}"


def contents(folder: Path) -> dict[Path, bytes | None]:
    """Return the content of each file below a folder, and None for each subfolder."""
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}
