"""Restores the objects of volumes after a recovered site has opened, because they are too large to wait for."""

from functools import partial

import structlog
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.errors import (
    CheckpointDamaged,
)
from impl.base.model import (
    VOLUME_OBJECTS_START,
)
from impl.origin.interface import RoutedNode
from impl.services.recovery.layout import VOLUMES
from impl.services.recovery.publisher import Publisher
from impl.services.recovery.record import change_record, read_record
from impl.services.recovery.restore import restore_register

log = structlog.get_logger(__name__)


class Extents:
    """Copies the objects of volumes from the checkpoint into registers. `epoch` is the setting `site.epoch`."""

    def __init__(self, node: RoutedNode, publisher: Publisher, epoch: int) -> None:
        self._node = node
        self._publisher = publisher
        self._epoch = epoch

    async def fetch(self, path: str) -> None:
        """Restore an object of a volume if only the checkpoint has it. Raises AmberioError."""
        if self._epoch and (await read_record(self._node)).lacks_extents:
            try:
                await self._restore_extent(path, may_be_cached=True)
            except CheckpointDamaged:
                await self._restore_extent(path, may_be_cached=False)

    async def restore_all(self) -> None:
        """Restore all objects that only the checkpoint has. Raises AmberioError."""
        if not (await read_record(self._node)).lacks_extents:
            return
        if (reader := await self._publisher.reader(VOLUMES, may_be_cached=False)) is None:
            return

        async def restore(path: str) -> None:
            if await self._node.head(path) is None:
                await self._restore_extent(path, may_be_cached=True)

        await each(restore, [path for path in reader.registers if path.startswith(VOLUME_OBJECTS_START)])
        await change_record(self._node, partial(replace, lacks_extents=False))
        log.info("volumes restored")

    async def _restore_extent(self, path: str, *, may_be_cached: bool) -> None:
        reader = await self._publisher.reader(VOLUMES, may_be_cached=may_be_cached)
        if reader is not None and (saved := reader.registers.get(path)) is not None:
            await restore_register(self._node, saved, await reader.content(saved.body))
