"""Erasure codes as scenarios name them, and the rules of spec/striping/Codes.tla in Python. No code of the server."""

import re
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from tracegen.core.reading import TableReader

_SPELLED: Final = re.compile(r"replication (\d+)|rs (\d+)\+(\d+)|lrc (\d+)\+(\d+)\+(\d+)")

Copy = tuple[str, int]
"""A node, and the index of a shard that it has."""


class Shape(msgspec.Struct, frozen=True):
    """`k` data shards, `local` parities of equal groups of them, and `m` global parities."""

    k: int
    local: int
    m: int

    @property
    def width(self) -> int:
        return self.k + self.local + self.m

    @property
    def tolerance(self) -> int:
        return self.m + min(self.local, 1)

    def locally_recoverable(self, indexes: Iterable[int]) -> set[int]:
        """These shards, and each one that is the only one missing in its group."""
        known = set(indexes)
        for group in range(self.local):
            members = {index for index in range(self.k) if index // (self.k // self.local) == group} | {self.k + group}
            if len(members - known) == 1:
                known |= members
        return known

    def is_decodable(self, indexes: Iterable[int]) -> bool:
        known, local = self.locally_recoverable(indexes), set(range(self.k, self.k + self.local))
        return len(known - local) + (bool(local) and local <= known) >= self.k

    def survives(self, copies: Collection[Copy], losses: int) -> bool:
        """Do these copies stay decodable, whichever `losses` nodes are lost?"""
        return self.is_decodable(index for _, index in copies) and all(
            self.survives([copy for copy in copies if copy[0] != node], losses - 1)
            for node in {node for node, _ in copies if losses > 0}
        )

    def is_whole(self, copies: Collection[Copy], nodes: int) -> bool:
        """Is each shard there once, on as many of this many nodes as can be used?"""
        is_spread = len({node for node, _ in copies}) >= min(self.width, nodes)
        return is_spread and sorted(index for _, index in copies) == list(range(self.width))


def shape_of(spelled: str) -> Shape | None:
    """The code that a scenario names; None for "none". Raises ValueError."""
    if spelled == "none":
        return None
    if (found := _SPELLED.fullmatch(spelled)) is None:
        raise ValueError(spelled)
    first, *rest = (int(number) for number in found.groups() if number)
    return Shape(first, *[0, *rest][-2:]) if rest else Shape(1, 0, first - 1)


def read_code(reader: TableReader, key: str, default: str) -> str:
    """A scenario's name of a code."""
    spelled = reader.text(key, default)
    if spelled not in (default, "none") and not _SPELLED.fullmatch(spelled):
        reader.error(key, f"is {spelled!r}", 'use "none", or a code like "rs 4+2", "lrc 6+2+2" or "replication 1"')
    return spelled


def node_config(spelled: str) -> dict[str, object]:
    """The section `bodies` of a node's configuration."""
    shape = shape_of(spelled)
    if shape is None:
        return {}
    if shape.k == 1:
        return {"replication": shape.width}
    if shape.local:
        return {"lrc": {"k": shape.k, "local": shape.local, "global": shape.m}}
    return {"rs": {"k": shape.k, "m": shape.m}}
