"""The interface of the jobs in this folder: `python minio_jobs.py FUNCTION ARGUMENTS` prints the result as JSON.

Jobs run in an environment that has the clients and none of our code (`integration/support/clients.py: library`).
"""

import hashlib
import json
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

MIB = 1024 * 1024
KEY_ID, SECRET = "AKIAALICE", "alice-secret-0123456789"


def respond(functions: Mapping[str, Any]) -> None:
    """Run the function that the command line names, and print its result."""
    _, name, arguments = sys.argv
    print(json.dumps(functions[name](**json.loads(arguments))))


def files(root: str) -> Iterator[tuple[str, Path]]:
    """The files below `root`: their names relative to it, and their paths."""
    for path in sorted(Path(root).rglob("*")):
        if path.is_file():
            yield path.relative_to(root).as_posix(), path


def md5(body: bytes) -> str:
    return hashlib.md5(body).hexdigest()


def pieces(path: str, size_bytes: int = MIB) -> Iterator[bytes]:
    """The bytes of a file, in pieces."""
    with Path(path).open("rb") as file:
        while piece := file.read(size_bytes):
            yield piece
