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
from impl.origin.definition.interface import RoutedNode
from impl.services.recovery.layout import VOLUMES
from impl.services.recovery.publisher import Publisher
from impl.services.recovery.record import change_record, read_record
from impl.services.recovery.restore import restore_register

log = structlog.get_logger(__name__)


class Extents:
    """The service that copies the data objects of volumes from the checkpoint into a recovered cluster.

    `epoch` is the setting `site.epoch`, which is 0 if the site was never recovered.
    """

    def __init__(self, node: RoutedNode, publisher: Publisher, epoch: int) -> None:
        self._node = node
        self._publisher = publisher
        self._epoch = epoch

    async def fetch(self, path: str) -> None:
        """Restore one data object of a volume now, if it exists only in the checkpoint.

        Raises:
            AmberioError: The checkpoint cannot be read, or the object cannot be written.
        """
        if self._epoch and (await read_record(self._node)).lacks_extents:
            try:
                await self._restore_extent(path, may_be_cached=True)
            except CheckpointDamaged:
                await self._restore_extent(path, may_be_cached=False)

    async def restore_all(self) -> None:
        """Restore all data objects of volumes that exist only in the checkpoint, and record that none is left.

        Raises:
            AmberioError: The checkpoint cannot be read, or an object cannot be written. The call may be repeated.
        """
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
