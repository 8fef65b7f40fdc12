"""Saves the state of a check between the pieces of a long run, so that a checked piece can be deleted.

For each key, a checkpoint has the spec's state and the latest events, which later events may name as causes. The size
of a checkpoint is bounded. Older events are dropped, together with the entries of the state that only they name
(`checkpoint.prune` in the manifest). The keys that were idle longest are dropped too. A later event that needs anything
that was dropped is not checked (`piece.py`).
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from checker.errors import CannotCheck
from checker.support.untrusted import require_format
from checker.tla.tla_value import Shape
from checker.trace.states import State, with_nodes

CHECKPOINT_FORMAT: Final = 2
"""The format number of a checkpoint's file, which `ReplayCheckpoint` defines."""
BYTES_MAX: Final = 32 * 2**20
"""The maximum total size of the states and events of all keys in a checkpoint."""


class Followed(msgspec.Struct, frozen=True, array_like=True):
    """A checkpoint's record of one key, from which the check of that key continues in the next piece of the run.

    Attributes:
        is_whole: Whether the key has certainly been followed since its first event.
        state: The spec's state after the last replay, or None before the first.
        replayed: The JSON lines of the latest events that led to `state`.
        pending: The JSON lines of events that have yet to be replayed.
    """

    is_whole: bool
    state: State | None = None
    replayed: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()


class End(msgspec.Struct):
    """The position of the last event that has been read from a node's trace.

    `numbers` maps each of the node's disks to the number of its last durable event.
    """

    incarnation: int
    seq: int
    numbers: dict[int, int] = {}


class ReplayCheckpoint(msgspec.Struct, kw_only=True):
    """The saved state from which the check of a long run continues with the next piece of its traces.

    Attributes:
        is_whole: Whether a key that is missing from `keys` has certainly had no event since the system first started.
        agreed: The fields of the start event that must have the same value at every start of every node.
        ends: The position of each node's last event, by the node's name.
        everywhere: The JSON lines of the events that apply to all keys.
        keys: The state and latest events of each key, least recently used first.
    """

    version: int = CHECKPOINT_FORMAT
    nodes: tuple[str, ...]
    is_whole: bool
    agreed: dict[str, Any] = {}
    ends: dict[str, End] = {}
    everywhere: list[str] = []
    keys: dict[str, Followed] = {}

    @classmethod
    def read(cls, file: Path) -> Self:
        """Read a checkpoint from a JSON file. Raises CannotCheck if the file is unreadable, malformed or newer."""
        require_format(file, "version", CHECKPOINT_FORMAT)
        try:
            return msgspec.json.decode(file.read_bytes(), type=cls)
        except (OSError, msgspec.DecodeError) as error:
            raise CannotCheck(f"{file}: is no checkpoint: {error}") from error

    def write(self, file: Path) -> None:
        """Write the checkpoint to a JSON file. Raises OSError if the write fails.

        If the keys exceed BYTES_MAX, the least recently used ones are first removed, also from this object.
        """
        size_bytes = 0
        for key in reversed(list(self.keys)):
            size_bytes += len(key) + len(msgspec.json.encode(self.keys[key]))
            if size_bytes > BYTES_MAX:
                self.forget(key)
        file.write_bytes(msgspec.json.encode(self))

    def admit(self, nodes: Iterable[str], shape: Shape) -> None:
        """Add to the checkpoint any of these nodes that it does not yet have.

        TLC numbers nodes in the order of their names, so the nodes in each saved state may have to be renumbered.
        `shape` says which numbers in a state are nodes.
        """
        before, self.nodes = self.nodes, tuple(sorted({*self.nodes, *nodes}))
        if self.nodes[: len(before)] == before:
            return
        ordinals = {old: self.nodes.index(node) + 1 for old, node in enumerate(before, start=1)}
        for key, followed in self.keys.items():
            if followed.state is not None:
                self.keys[key] = msgspec.structs.replace(followed, state=with_nodes(followed.state, shape, ordinals))

    def forget(self, key: str) -> None:
        """Drop a key's state and events, and record that the checkpoint no longer covers all keys."""
        self.keys.pop(key, None)
        self.is_whole = False
