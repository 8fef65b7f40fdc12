"""The file `master-keys.json`, in which a node notes which master keys its cluster needs.

The cluster's own list, the canary, can be read only by a running node with the right secret. This copy lets
`amberio doctor` check a changed configuration before the node uses it. The node itself never relies on the file, which
has only the names and fingerprints of the keys.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError
from impl.keys.cluster_keys import Canary, ClusterKeys, needed
from impl.node.context import NodeContext
from impl.storage.layout import MASTER_KEYS

REFRESH_S: Final = 60.0
"""The interval at which a node reads the canary, to learn of the changes that other nodes have made."""


def recorded_keys(directories: Iterable[Path]) -> Mapping[str, str]:
    """Return the name of each needed master key by its id, from the first of these data directories with a record."""
    for directory in directories:
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.json.decode((directory / MASTER_KEYS).read_bytes(), type=dict[str, str])
    return {}


class KeyRecord(Job):
    """The job that updates the file on all disks of a node, whenever the node has read or changed the canary."""

    def __init__(self, context: NodeContext, keys: ClusterKeys) -> None:
        self._directories = context.directories
        self._keys = keys
        self._needed: Mapping[str, str] | None = None
        self._writing = asyncio.Lock()
        self.tasks = (BackgroundTask("key record", self._refresh, every(context.clock, REFRESH_S), waits_first=True),)
        keys.on_canary = self._record

    async def _refresh(self) -> None:
        self._needed = None  # so that a disk which was full gets another try
        with suppress(AmberioError):  # the health check reports a missing quorum
            await self._keys.canary()

    async def _record(self, canary: Canary) -> None:
        if (names := needed(canary)) != self._needed:
            self._needed = names
            async with self._writing:
                await asyncio.to_thread(self._write, names)

    def _write(self, names: Mapping[str, str]) -> None:
        for directory in self._directories.serving.values():
            if recorded_keys([directory.path]) != names:
                with suppress(OSError):  # a request must not fail for the sake of a diagnosis
                    directory.check()
                    directory.disk.write_durably(directory.path / MASTER_KEYS, [msgspec.json.encode(names)])
