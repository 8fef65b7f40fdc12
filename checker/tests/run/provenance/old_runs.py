"""Runs that earlier commits have recorded and accepted, and a way to see whether a folder has changed.

Each archive in recorded/ is named after the commit that wrote it, and never changes. It has the result of
`tracegen run --backend sim` and `checker verify` for the scenario.toml in it, without the large report.html.
"""

import hashlib
import tarfile
from pathlib import Path
from typing import Final

DIGESTS: Final = {
    "2d04ddb": "12ac76a7ef1d0d2e9a16523fe9d1fd41b69852ddca163942a0a9237ea8256437",
    "49f4e993": "868cfacdc8f3e6abbfe5d2acd63089cd700e297b6036977754e84223e8fd7f75",
    "5e121704": "e9b10a662d6855a6839840cf5b25ec62297777c239b9e4d0fcbfb1d4caa28a6c",
    "6a8c72c2": "502430e910b8d3ec84bb78a6e8698b2a93a496d245e7c8cd3c54ff3ce29b4d64",
    "66f85f9b": "5a5b0c1f786287f8b5f417130027a420d1c26b2268c0be99ced7746c6e085c41",
    "2ea47b6b": "b36cb1f272fbe9cea2a5a60ba08643a38c0968716ec8ad93c28732648a65826d",
}
"""The SHA-256 of each archive, by its commit."""
COMMITS: Final = tuple(DIGESTS)


def unpack(commit: str, run: Path) -> Path:
    """Unpack the run of a commit into the folder `run`, and return that folder."""
    file = Path(__file__).with_name("recorded") / f"{commit}.tar.xz"
    assert hashlib.sha256(file.read_bytes()).hexdigest() == DIGESTS[commit], f"{file} has changed"
    with tarfile.open(file) as archive:
        archive.extractall(run, filter="data")
    return run


def contents(folder: Path) -> dict[Path, bytes | None]:
    """Return the content of each file below a folder, and None for each subfolder."""
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}
