"""Marks the values that the checker has TLC print, so that no data can be taken for a result.

TLC has a single output, in which a spec may print values from a log. Each result is therefore a tuple that begins with
a secret of this process. A log is complete before the secret is used, so it cannot contain the secret.
"""

import re
import secrets
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

_SECRET: Final = secrets.token_hex(12)


@dataclass(frozen=True, slots=True)
class Mark:
    """A kind of result, which consists of a number and a value. `name` must be a word."""

    name: str

    def print(self, number: str, value: str = "0") -> str:
        """Return a TLA+ formula that is true, and prints a result with the values of these two expressions."""
        return f'PrintT(<<"{self.name}-{_SECRET}", {number}, {value}>>)'

    def found_in(self, printed: Iterable[str]) -> Iterator[tuple[int, str]]:
        """Yield the number and the printed value of each such result in `TlcResult.printed`, in order."""
        pattern = re.compile(rf'<<\s*"{self.name}-{_SECRET}",\s*(-?\d+),\s*(.*)>>', re.DOTALL)
        return ((int(found[1]), found[2].rstrip()) for found in map(pattern.fullmatch, printed) if found)
