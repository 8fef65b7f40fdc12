"""The list of the SHA-256 digests of all fixtures, in the format of `sha256sum`.

`python -m integration.stability.digests` adds the files that the list lacks. It never changes or removes a line.
"""

import hashlib
from pathlib import Path
from typing import Final

from integration.stability.commits import FIXTURES

LIST: Final = Path(__file__).with_name("fixtures.sha256")


def listed() -> dict[str, str]:
    """Return the digests in the list, by the file's path below the folder of fixtures."""
    return {path: digest for digest, path in (line.split("  ", 1) for line in LIST.read_text().splitlines())}


def found() -> dict[str, str]:
    """Return the digests of the files that are there, by their paths below the folder of fixtures."""
    files = filter(Path.is_file, FIXTURES.rglob("*"))
    return {file.relative_to(FIXTURES).as_posix(): hashlib.sha256(file.read_bytes()).hexdigest() for file in files}


def add_new_files() -> None:
    LIST.write_text("".join(f"{digest}  {path}\n" for path, digest in sorted((found() | listed()).items())))


if __name__ == "__main__":
    add_new_files()
