"""Parses seeds on the command line: `7`, `1..50`, or `@FILE`."""

import re
from pathlib import Path
from typing import Final

from tracegen.core.errors import HarnessError

SEEDS_MAX: Final = 100_000


def parse_seeds(text: str) -> tuple[int, ...]:
    """The seeds of `7`, `1..50` or `@FILE`; none for an empty string. Raises HarnessError if the text is invalid."""
    if not text:
        return ()
    if text.startswith("@"):
        return read_seeds(Path(text[1:]))
    found = re.fullmatch(r"(\d{1,9})(?:\.\.(\d{1,9}))?", text)
    if found is None:
        raise HarnessError(f"--seeds is {text!r}; use a number such as 7, or a range such as 1..50")
    first, last = int(found[1]), int(found[2] or found[1])
    if not first <= last < first + SEEDS_MAX:
        raise HarnessError(f"--seeds is {text!r}; use a range that goes up, with {SEEDS_MAX:,} seeds at most")
    return tuple(range(first, last + 1))


def read_seeds(file: Path) -> tuple[int, ...]:
    """The seeds in a file, one on each line, in that order. Raises HarnessError."""
    try:
        words = file.read_bytes().split()
    except OSError as error:
        raise HarnessError(f"{file} cannot be read: {error.strerror}; `tracegen sim --rank FILE` writes one") from None
    if not 0 < len(words) <= SEEDS_MAX or not all(re.fullmatch(rb"\d{1,9}", word) for word in words):
        raise HarnessError(f"{file} is not a list of seeds; write 1 to {SEEDS_MAX:,} numbers, one on each line")
    return tuple(dict.fromkeys(map(int, words)))
