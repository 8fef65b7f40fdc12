"""The erasure codes that scenarios can name, and the rules of spec/striping/Codes.tla in Python.

This module uses none of the server's code.
"""

import re
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from tracegen.core.reading import TableReader

_SPELLED: Final = re.compile(r"replication (\d+)|rs (\d+)\+(\d+)|lrc (\d+)\+(\d+)\+(\d+)")

Copy = tuple[str, int]
"""A stored shard, as the name of its node and the shard's index."""


class Shape(msgspec.Struct, frozen=True):
    """An erasure code with `k` data shards, `local` local parity shards and `m` global parity shards.

    Each local parity covers an equal group of the data shards. Shards are indexed from 0 in the order above.
    """

    k: int
    local: int
    m: int

    @property
    def width(self) -> int:
        return self.k + self.local + self.m

    @property
    def tolerance(self) -> int:
        """The number of shards that a complete stripe may lose, whichever they are (`Tolerance` in Codes.tla)."""
        return self.m + min(self.local, 1)

    def locally_recoverable(self, indexes: Iterable[int]) -> set[int]:
        """Return the given shard indexes, plus those of the shards that local parity alone can rebuild from them.

        A shard can be rebuilt if it is the only one missing from its group.
        """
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
        """Return whether shards, given as (node, index) pairs, stay decodable if any `losses` nodes are lost."""
        return self.is_decodable(index for _, index in copies) and all(
            self.survives([copy for copy in copies if copy[0] != node], losses - 1)
            for node in {node for node, _ in copies if losses > 0}
        )

    def is_whole(self, copies: Collection[Copy], nodes: int) -> bool:
        """Return whether each shard is stored exactly once, and the shards are spread over as many nodes as possible.

        `copies` are (node, shard index) pairs, and `nodes` is the number of available nodes.
        """
        is_spread = len({node for node, _ in copies}) >= min(self.width, nodes)
        return is_spread and sorted(index for _, index in copies) == list(range(self.width))


def shape_of(spelled: str) -> Shape | None:
    """Parse the name of an erasure code, such as "rs 4+2", "lrc 6+2+2" or "replication 3". Return None for "none".

    Raises:
        ValueError: The name has none of these forms.
    """
    if spelled == "none":
        return None
    if (found := _SPELLED.fullmatch(spelled)) is None:
        raise ValueError(spelled)
    first, *rest = (int(number) for number in found.groups() if number)
    return Shape(first, *[0, *rest][-2:]) if rest else Shape(1, 0, first - 1)


def read_code(reader: TableReader, key: str, default: str) -> str:
    """Return the name of an erasure code from a scenario's table, and record an error in `reader` if it is invalid."""
    spelled = reader.text(key, default)
    if spelled not in (default, "none") and not _SPELLED.fullmatch(spelled):
        reader.error(key, f"is {spelled!r}", 'use "none", or a code like "rs 4+2", "lrc 6+2+2" or "replication 1"')
    return spelled


def node_config(spelled: str) -> dict[str, object]:
    """Return the section `bodies` of a node's configuration for a code such as "rs 4+2". It is empty for "none"."""
    shape = shape_of(spelled)
    if shape is None:
        return {}
    if shape.k == 1:
        return {"replication": shape.width}
    if shape.local:
        return {"lrc": {"k": shape.k, "local": shape.local, "global": shape.m}}
    return {"rs": {"k": shape.k, "m": shape.m}}
