"""The file `needs-archive`, which says that the default origin may have the only copy of some bodies."""

import asyncio
import itertools
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from impl.base.background import BackgroundTask, Job
from impl.base.environment import RealDisk
from impl.base.errors import ConfigError
from impl.base.model import SYSTEM_START
from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.origin.access import OriginAccess
from impl.origin.definition.configured import default_origin
from impl.protocol.operations import Condition
from impl.storage.layout import NEEDS_ORIGIN
from impl.storage.records import FIRST

NEEDED_START: Final = SYSTEM_START + "needs-origin/"
"""The path prefix of the registers which record that a default origin may have the only copy of some bodies.

The origin's id follows the prefix.
"""
WAIT_S_MAX: Final = 300
_UNNAMED: Final = b"This node was told to evict or to import, so some bodies may be in the archive only.\n"
"""The marker of the early formats, which does not name its origin. A start replaces it with one that does."""


class OriginMarker(Job):
    """A guard against starting a node without a default origin that may hold the only copy of some bodies.

    Without the origin, reads of such objects would fail. Worse, writing a new version would not fetch the old body
    first, and would overwrite that body once the origin is configured again.

    Raises:
        ConfigError: A disk has the marker file, but the default origin has been removed or changed.
    """

    def __init__(self, settings: Settings, me: NodeSettings) -> None:
        origin = default_origin(settings)
        self._is_needed = origin is not None and (settings.shipping.is_cache(origin.id) or origin.lookups != "none")
        self._files = [disk.path / NEEDS_ORIGIN for disk in me.disks]
        self._was_marked = any(map(os.path.exists, self._files))
        if origin is None and (found := [str(file) for file in self._files if file.exists()]):
            raise ConfigError(
                "no default origin is configured, but this node has run with eviction or init_scan, "
                "so one may have the only "
                "copy of some bodies: put the section `archive` back (with `mode: none`, no new objects go there); or, "
                f"if you need none of those bodies, remove {' and '.join(found)}"
            )
        self._content = f"Some bodies of this node may be in {origin and origin.id} only.\n".encode()
        if found := [str(file) for file in self._files if self._names_another(file)]:
            raise ConfigError(
                "the default origin's bucket, directory or key_prefix has changed, "
                "but the former one may have the only copy "
                "of some bodies: put it back; or copy it to the new one with its metadata, or restore its bodies "
                f"(docs/operate/origins.md), and then remove {' and '.join(found)}"
            )

    def _names_another(self, file: Path) -> bool:
        try:
            return file.read_bytes() not in (self._content, _UNNAMED)
        except OSError:
            return False

    def start(self) -> None:
        """Write the marker file to every disk, if this node may evict or import bodies or already has a marker.

        A full or failed disk is tried again at the next start.
        """
        if self._is_needed or self._was_marked:
            self._mark()

    def sharing(self, origins: OriginAccess) -> Job | None:
        """Return the job that spreads the marker to nodes with new disks, or None if this node needs no such job.

        Once eviction and `init_scan` are switched off, the settings no longer show that the origin is needed. Nodes
        that have the marker then create a register. Nodes that were added or replaced poll for that register, and mark
        their own disks when it appears.
        """
        context, node, default = origins.context, origins.node, origins.resolver.default
        is_new = context.store.records.disk_generation > FIRST or context.settings.node(node.node_id).is_added
        if default is None or self._is_needed or not (self._was_marked or is_new):
            return None
        path, is_done = NEEDED_START + default.id, False

        async def share() -> None:
            nonlocal is_done
            if is_done or node.not_ready() or node.no_quorum():
                return
            if self._was_marked:
                await node.put(path, b"", condition=Condition("absent"), write_id=None, content_type="")
                is_done = True
            elif await node.head(path):
                await asyncio.to_thread(self._mark)
                is_done = True

        waits_s = (min(passes, WAIT_S_MAX) for passes in itertools.count(1))
        return BackgroundTask("origin marker", share, lambda: context.clock.sleep(next(waits_s)), waits_first=False)

    def _mark(self) -> None:
        for file in self._files:
            with suppress(OSError):
                if not file.exists() or file.read_bytes() == _UNNAMED:
                    RealDisk().write_durably(file, [self._content])
