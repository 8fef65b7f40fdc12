"""A checkpoint: what the check of one piece of a run leaves for the next, so that the piece can be deleted.

For each key it has the spec's state, and the latest events, which later ones may name as causes. Its size is bounded:
older events are dropped, with the entries of the state that only they name (`checkpoint.prune` in the manifest), and
so are the keys that were idle longest. A later event that needs what was dropped is not checked (`piece.py`).
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, Literal, Self

import msgspec

from checker.errors import CannotCheck
from checker.tla.tla_value import Shape
from checker.trace.states import State, with_nodes

BYTES_MAX: Final = 32 * 2**20
"""Of the states and events of all keys."""


class Followed(msgspec.Struct, frozen=True, array_like=True):
    """A key. `state` is None before its first replay. Of its lines, `replayed` led there and `pending` are next.

    If it `is_whole`, it has certainly been followed since its first event.
    """

    is_whole: bool
    state: State | None = None
    replayed: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()


class End(msgspec.Struct):
    """A node's last event, and the `numbers` of the last durable events of its disks."""

    incarnation: int
    seq: int
    numbers: dict[int, int] = {}


class Checkpoint(msgspec.Struct, kw_only=True):
    """`keys` are in the order of their last use. `everywhere` has the lines of all events that belong to every key.

    While it `is_whole`, a key that it lacks has had no event since the system's first start. `agreed` has the fields
    that must be the same at every start.
    """

    version: Literal[1] = 1
    nodes: tuple[str, ...]
    is_whole: bool
    agreed: dict[str, Any] = {}
    ends: dict[str, End] = {}
    everywhere: list[str] = []
    keys: dict[str, Followed] = {}

    @classmethod
    def read(cls, file: Path) -> Self:
        """Raises CannotCheck."""
        try:
            return msgspec.json.decode(file.read_bytes(), type=cls)
        except (OSError, msgspec.DecodeError) as error:
            raise CannotCheck(f"{file}: is no checkpoint: {error}") from error

    def write(self, file: Path) -> None:
        """Write it, without the keys that exceed BYTES_MAX. Raises OSError."""
        size_bytes = 0
        for key in reversed(list(self.keys)):
            size_bytes += len(key) + len(msgspec.json.encode(self.keys[key]))
            if size_bytes > BYTES_MAX:
                self.forget(key)
        file.write_bytes(msgspec.json.encode(self))

    def admit(self, nodes: Iterable[str], shape: Shape) -> None:
        """Add the nodes that are new. Ordinals follow the order of names, so this may renumber those in each state."""
        before, self.nodes = self.nodes, tuple(sorted({*self.nodes, *nodes}))
        if self.nodes[: len(before)] == before:
            return
        ordinals = {old: self.nodes.index(node) + 1 for old, node in enumerate(before, start=1)}
        for key, followed in self.keys.items():
            if followed.state is not None:
                self.keys[key] = msgspec.structs.replace(followed, state=with_nodes(followed.state, shape, ordinals))

    def forget(self, key: str) -> None:
        """Stop following a key."""
        self.keys.pop(key, None)
        self.is_whole = False
