"""Splits a body for a multipart upload, with parts out of order, replaced or unused. Pure."""

import random
from dataclasses import dataclass
from typing import Final

GAP_MAX: Final = 3
"""The largest step between consecutive part numbers."""


@dataclass(frozen=True)
class Parts:
    """`sent` has the number and bytes of each part, in sending order; a later part replaces one with the same number.

    `named` has the numbers of the parts that make up the object.
    """

    sent: tuple[tuple[int, bytes], ...]
    named: tuple[int, ...]


def cut(body: bytes, count: int, name: str) -> Parts:
    """Split a body into this many parts, or fewer if it is shorter. The result depends only on the arguments.

    Half of the uploads have a part that is first sent with other bytes, and half have an additional part that is not
    used.
    """
    rng = random.Random(f"{name}/parts")
    count = max(1, min(count, len(body)))
    size_bytes = -(-len(body) // count) or 1
    pieces = [body[at : at + size_bytes] for at in range(0, len(body), size_bytes)] or [b""]
    numbers: list[int] = []
    for _ in pieces:
        numbers.append((numbers[-1] if numbers else 0) + rng.randint(1, GAP_MAX))
    sent = list(zip(numbers, pieces, strict=True))
    rng.shuffle(sent)
    if rng.random() < 0.5:
        sent.insert(0, (rng.choice(numbers), b"replaced"))
    if rng.random() < 0.5:
        unused = [number for number in range(1, numbers[-1] + 2) if number not in numbers]
        sent.insert(rng.randint(0, len(sent)), (rng.choice(unused), b"left out"))
    return Parts(tuple(sent), tuple(numbers))
