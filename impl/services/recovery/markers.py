"""The list of origins whose outdated checkpoint still lacks its marker (impl/origin/remote/bucket/outdated.py).

A site must be able to leave an origin that does not answer. But a recovery from there would bring back revoked keys, so
the site remembers the origin until it has written the marker, or until an operator has taken that duty over.
"""

from typing import Final

import msgspec
import structlog

from impl.base.model import SYSTEM_START, WholeBody
from impl.node.interface import ObjectNode
from impl.origin.definition.origin import SITE_START, Origin
from impl.origin.exclusive.resolver import Resolver
from impl.protocol.operations import NO_CONDITION
from impl.services.recovery.record import read_record
from impl.services.registers import live_head, walk, whole_body

UNMARKED_START: Final = SYSTEM_START + "unmarked/"
"""The path prefix of the registers that each hold the record of one such origin. The origin's id follows the prefix."""

log = structlog.get_logger(__name__)


class Markers:
    """The writer of the markers of outdated checkpoints. Its methods raise AmberioError only if the cluster fails."""

    def __init__(self, node: ObjectNode, resolver: Resolver) -> None:
        self._node = node
        self._resolver = resolver

    async def mark(self, origin: Origin) -> None:
        """Mark any checkpoint at an origin to which this site stops writing, or remember to do so later."""
        if not (reason := await self._resolver.mark_outdated(origin)):
            return
        record = await read_record(self._node)
        if any(home and home.origin_id == origin.id for home in (record.home, *(old.home for old in record.outdated))):
            log.warning(
                f"an origin keeps a checkpoint that is no longer updated; delete {SITE_START} there",
                url=origin.location.url,
                reason=reason,
            )
            path, body = UNMARKED_START + origin.id, WholeBody(msgspec.json.encode(origin))
            await self._node.put(path, body, condition=NO_CONDITION, write_id=None, content_type="")

    async def pending(self) -> list[Origin]:
        """Return the origins whose checkpoint is outdated, but has not been marked as such yet."""
        origins = []
        async for path, _ in walk(self._node, UNMARKED_START):
            if head := await live_head(self._node, path):
                origins.append(msgspec.json.decode(await whole_body(self._node, path, head), type=Origin))
        home = (await read_record(self._node)).home if origins else None
        return [origin for origin in origins if home is None or home.origin_id != origin.id]

    async def retry(self, *, gives_up: bool = False) -> None:
        """Try to write the pending markers. If `gives_up` is true, also forget those that cannot be written."""
        for origin in await self.pending():
            if not await self._resolver.mark_outdated(origin) or gives_up:
                await self._node.delete(UNMARKED_START + origin.id, condition=NO_CONDITION, write_id=None)
