"""The actions that must wait for the checkpoint, because a recovery from an older one would be wrong after them.

Each part of the server that takes such an action gets the matching method as a constructor argument. Every method
returns once the action is safe, and raises an AmberioError if that takes too long.
"""

from collections.abc import Collection
from typing import Protocol

from impl.base.model import Head


class CheckpointGuards(Protocol):
    """The hooks that delay an action until the checkpoint, the cluster's saved state, is recent enough for it.

    Each method returns once the action is safe for a later recovery. If it raises `AmberioError`, the caller must not
    take the action. `Checkpoints` (service.py) is the implementation, or `NoCheckpoint` if `recovery.enabled` is false.
    """

    async def before_response(self, path: str, head: Head) -> None:
        """Wait until the checkpoint is recent enough to acknowledge the write that produced `head`."""

    async def before_removal(self, path: str, head: Head) -> None:
        """Wait until no saved table refers to a deleted object, so that the deletion may be sent to the origin.

        This is `ShipRemoval` in Checkpoint.tla.
        """

    async def before_logged_removal(self, path: str) -> None:
        """Wait until the tables of the path's bucket are saved, so that its deletion may go into the external log."""

    async def before_attachment(self, bucket: str) -> None:
        """Wait until later checkpoints will show that the default origin may have stale copies of a bucket."""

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
    async def before_attachment(self, bucket: str) -> None: ...
    async def release_name(self, bucket: str) -> None: ...
    async def release_keys(self, key_ids: Collection[str]) -> None: ...
    async def release_origin(self, bucket: str) -> None: ...
