"""Finishes the flushes of versions that a crash has interrupted, and shrinks large heads that no write visits."""

from collections.abc import AsyncIterator, Sequence
from typing import Final

import structlog

from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError
from impl.base.model import NULL_VERSION, VERSIONS_START, Head, object_of, version_path
from impl.node.context import NodeContext
from impl.node.node import Node
from impl.node.store import ExternalCopies
from impl.node.versions.flusher import Flusher
from impl.protocol.versions import is_flushed

PAGE_PAUSE_S: Final = 0.01
BATCHES_MAX: Final = 1000
"""The maximum number of batches of versions that one pass flushes for one path."""

log = structlog.get_logger(__name__)


class VersionFlusher(Job):
    """The background job that moves versions from heads to their own registers where writes have not done so.

    A node handles the paths of which it is the first live replica. `views` has one `Node` for each store that has
    heads, and the first must be that of the register store.
    """

    def __init__(self, context: NodeContext, views: Sequence[Node], copies: ExternalCopies) -> None:
        self._copies = copies
        self._context = context
        self._node, *self._other_views = views
        self._of_registers = self._node.flusher
        wait = every(context.clock, context.settings.healing.parts_every_s)
        self.tasks = (BackgroundTask("versions", self.run_pass, wait, waits_first=True),)

    async def run_pass(self) -> None:
        """Scan all heads once, and flush the versions that are due to their own registers.

        Raises AmberioError if the scan fails. The failure of a single path is only logged.
        """
        async for path in self._due_here():
            await _flush(self._of_registers, path, self._copies)
        for view in self._other_views if self._is_ours(VERSIONS_START) else ():
            after, flusher = None, view.flusher
            while found := (await view.list(VERSIONS_START, 1, after, False, with_older=True)).items:
                if _is_half_removed(*found[0]):
                    await _flush(flusher, found[0][0])
                await _flush(flusher, path := object_of(found[0][0]))
                after = version_path(path, NULL_VERSION)

    async def _due_here(self) -> AsyncIterator[str]:
        after, has_more = None, True
        while has_more:
            rows = await self._context.store.queries.scan("", after, self._node.advanced.scan_page_rows, True)
            for path, register in rows.registers:
                is_unqueued = register.head and not is_flushed(register.head) and self._copies.may_have_copy(path)
                is_due = self._of_registers.is_due(register.head) or _is_half_removed(path, register.head)
                if (is_due or is_unqueued) and self._is_ours(path):
                    yield path
            after, has_more = rows.end, rows.has_more
            await self._context.clock.sleep(PAGE_PAUSE_S)

    def _is_ours(self, path: str) -> bool:
        return self._context.liveness.first_live(self._node.locate(path)[1].nodes) == self._node.node_id


def _is_half_removed(path: str, head: Head | None) -> bool:
    return path.startswith(VERSIONS_START) and head is not None and head.marker


async def _flush(flusher: Flusher, path: str, copies: ExternalCopies | None = None) -> None:
    try:
        if copies is not None and (head := await flusher.node.head(path)) is not None:
            await copies.queue_versions(path, head)
        head = await flusher.node.head(path)
        if head is not None and _is_half_removed(path, head):
            await flusher.sweep(path, head)
        for _ in range(BATCHES_MAX):
            if head is None or not flusher.is_due(head):
                return
            head = await flusher.flush(path, head)
    except AmberioError as error:  # a failure of one path must not block the others
        log.warning("versions stay in their head for now", path=path, reason=str(error))
