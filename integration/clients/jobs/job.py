"""The shared code of the jobs, which are functions that exercise a third-party client in a separate process.

For example, `python minio_jobs.py FUNCTION ARGUMENTS` calls a function with a JSON object of keyword arguments, and
prints its result as JSON. Jobs run in an environment that has the clients and none of our code (see `library` in
`integration/support/clients.py`).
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
    """Call the function that the command line names, with its JSON arguments, and print the result as JSON."""
    _, name, arguments = sys.argv
    print(json.dumps(functions[name](**json.loads(arguments))))


def files(root: str) -> Iterator[tuple[str, Path]]:
    """Yield (name relative to `root`, path) for each file below `root`, in sorted order."""
    for path in sorted(Path(root).rglob("*")):
        if path.is_file():
            yield path.relative_to(root).as_posix(), path


def md5(body: bytes) -> str:
    return hashlib.md5(body).hexdigest()


def pieces(path: str, size_bytes: int = MIB) -> Iterator[bytes]:
    """Yield the contents of a file in chunks of at most `size_bytes`."""
    with Path(path).open("rb") as file:
        while piece := file.read(size_bytes):
            yield piece
