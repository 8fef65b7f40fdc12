"""The actions that must wait for the checkpoint, because a recovery from an older one would be wrong after them.

Each part of the server that takes such an action gets the matching method as a constructor argument. Every method
returns once the action is safe, and raises an AmberioError if that takes too long.
"""

from collections.abc import Collection
from typing import Protocol

from impl.base.model import Head


class CheckpointGuards(Protocol):
    """Implemented by `Checkpoints` (service.py), and by `NoCheckpoint` if `recovery.enabled` is false."""

    async def before_response(self, path: str, head: Head) -> None:
        """Wait until the write that has left this head may be acknowledged."""

    async def before_removal(self, path: str, head: Head) -> None:
        """Wait until this deletion may be shipped (spec: ShipRemoval of Checkpoint.tla)."""

    async def before_logged_removal(self, path: str) -> None:
        """Wait until a deletion of this path may go into the log."""

    async def release_name(self, bucket: str) -> None:
        """Wait until no recovery would bring back what was deleted under the name of a former bucket."""

    async def release_keys(self, key_ids: Collection[str]) -> None:
        """Wait until no recovery needs these master keys."""

    async def release_origin(self, bucket: str) -> None:
        """Wait until no recovery needs the origin that this bucket is leaving."""


class NoCheckpoint:
    """The guards of a cluster that saves no checkpoint. They permit every action at once."""

    async def before_response(self, path: str, head: Head) -> None: ...
    async def before_removal(self, path: str, head: Head) -> None: ...
    async def before_logged_removal(self, path: str) -> None: ...
    async def release_name(self, bucket: str) -> None: ...
    async def release_keys(self, key_ids: Collection[str]) -> None: ...
    async def release_origin(self, bucket: str) -> None: ...
