"""Ends the index's term when the default origin's settings change. Spec: ForgetWithoutIndex of IndexedLookup.tla.

The default origin's id is a hash of its location, so the id outlasts a period in which nothing was published. For
example, `init_scan` is switched off, a listed object is deleted, and its tombstone is collected. When `init_scan` is
switched on again, the index must no longer have that object.

A register records the settings with which the index was last used. It does not exist until the default origin is first
indexed, so neither an upgrade nor a cluster without lookups ends a term, which would invalidate all pins.
"""

import hashlib
from functools import cached_property
from typing import Final

import msgspec

from impl.base.errors import NotReady, OutcomeUnknown
from impl.base.model import SYSTEM_START
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.origin.cache.index.index import Index
from impl.origin.definition.origin import Origin
from impl.protocol.operations import NO_CONDITION, Put

PATH: Final = SYSTEM_START + "index-settings"
"""The path of the register whose ETag is a digest of the default origin's settings."""


class IndexSettings:
    """A node's check that the index was filled under the current settings of the default origin, which may be None.

    These settings change only when all nodes restart together, so one successful check lasts as long as the process.
    """

    def __init__(
        self, context: NodeContext, default: Origin | None, index: Index, reader: Reader, coordinator: Coordinator
    ) -> None:
        self._context = context
        self._index = index
        self._reader = reader
        self._coordinator = coordinator
        self._default = default
        self._is_indexed = default is not None and default.lookups != "none"
        self._is_confirmed = False

    @cached_property
    def _digest(self) -> str:
        agreed = self._default and (self._default.id, self._default.lookups, self._default.mode, self._default.rules)
        return hashlib.sha256(msgspec.json.encode(agreed)).hexdigest()[:32]

    async def confirm(self) -> None:
        """End the index's term if the settings have changed, and record them. Raises AmberioError if that fails.

        Call this before the default origin's entries are used, and before a register is forgotten without them.
        """
        if self._is_confirmed:
            return
        if (head := await self._reader.head(PATH)) is None:
            if self._is_indexed:
                await self._record()
        elif head.etag != self._digest:
            await self._index.overrule((await self._index.term()).replicas)
            await self._record()
        self._is_confirmed = True

    async def _record(self) -> None:
        write_id, now_ms = self._context.random.token(), self._context.clock.now_ms()
        try:
            await self._coordinator.run(
                PATH, Put(write_id, NO_CONDITION, etag=self._digest, updated_at_ms=now_ms, body=b"")
            )
        except OutcomeUnknown as error:  # This is not the outcome of the client's request.
            raise NotReady(f"the settings of the default origin cannot be recorded: {error}") from error
