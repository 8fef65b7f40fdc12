"""Converts bodies to their configured erasure code, or to replication, while clients use them.

A body needs this if it was written before a rule changed, or was replicated because too few nodes were up. Each part is
read, and stored in its new form with all of its shards. Then a round of the register replaces the old form by the new
one, in whichever versions have these bytes by then. The register treats that round as a read, so generations, etags and
locks stay as they are. The old form is collected once no head refers to it.
"""

from collections.abc import Callable, Sequence
from typing import Final

import structlog

from impl.base.errors import AmberioError, ChecksumMismatch
from impl.base.model import UPLOAD_PARTS_START, Code, Head, PartRef, Register
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.erasure.holder import StripeTotals
from impl.node.erasure.holders import Holders
from impl.node.erasure.homes import Homes
from impl.node.maintenance.stripe_repairer import RepairPacer
from impl.node.parts.uploads import Uploads
from impl.protocol.operations import Recode
from impl.protocol.tiering import may_evict

REGISTER_BYTES: Final = 512
"""The cost charged to the rate limit for reading a register."""

log = structlog.get_logger(__name__)


class ConversionHints:
    """A queue of the paths whose new heads have parts that are not in the configured erasure code.

    Paths beyond `advanced.hints_max` are dropped, and left to the converter's next pass.
    """

    def __init__(self, context: NodeContext, homes: Homes) -> None:
        self._advanced = context.settings.advanced
        self._locate = context.topology.locate
        self._homes = homes
        self._paths: dict[str, None] = {}

    def add(self, path: str, head: Head) -> None:
        """Queue a path for conversion if its newly accepted head has parts that are not in the configured code."""
        if len(self._paths) < self._advanced.hints_max and _others(self._homes, path, self._locate(path)[0], head):
            self._paths[path] = None

    def take(self) -> list[str]:
        """Return the paths that are queued for conversion, and empty the queue."""
        paths, self._paths = self._paths, {}
        return list(paths)


class Converter:
    """Rewrites bodies that are not stored in the erasure code, or the replication, configured for their paths.

    A node converts only the slots of which it is the first live replica.
    """

    def __init__(
        self,
        context: NodeContext,
        coordinator: Coordinator,
        uploads: Uploads,
        holders: Holders,
        homes: Homes,
        totals: StripeTotals,
        *,
        hints: ConversionHints,
        pace: RepairPacer,
        grace_s: Callable[[], float],
    ) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
        self._store = context.store
        self._is_cache = context.settings.shipping.is_cache
        self._coordinator = coordinator
        self._uploads = uploads
        self._holders = holders
        self._homes = homes
        self._totals = totals
        self._epochs = context.epochs
        self._pace = pace
        self._liveness = context.liveness
        self._grace_s = grace_s
        self._hints = hints

    async def follow_hints(self) -> None:
        """Convert the bodies of the queued paths to their configured codes, and empty the queue.

        Nothing is converted while the membership changes. Raises AmberioError if a register cannot be read.
        """
        hints = self._hints.take()
        for path in hints if self._epochs.current.is_stable else ():
            await self._try(
                path,
                self._topology.locate(path)[0],
                await self._store.registers.inspect(path, lambda found: found.head),
            )

    async def convert(self) -> bool:
        """Scan this node's registers once, and convert the bodies that are not in their configured codes.

        Return False if a conversion failed. The scan stops when the membership begins to change. Raises InternalError
        if the disk fails.
        """
        is_done = True
        after: str | None = ""
        while after is not None and self._epochs.current.is_stable:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            for path, slot, register in page.registers:
                is_done &= await self._try(path, slot, register.head)
            await self._pace.spend(REGISTER_BYTES * (1 + len(page.registers)))
        return is_done

    async def _try(self, path: str, slot: int, head: Head | None) -> bool:
        """Convert the parts of a head if this node is responsible for it. Return False if an attempt failed.

        Nothing is attempted while a node that would store the parts is down, because its return triggers a pass.
        """
        others, group = _others(self._homes, path, slot, head), self._topology.groups[slot]
        if not others or self._liveness.first_live(group.nodes) != self._topology.node_id:
            return True
        code = self._homes.code_of(path, slot)
        if not all(map(self._holders.is_up, group.nodes if code is None else self._homes.of(slot, code).nodes)):
            return True
        concurrency = max(
            1,
            min(
                self._advanced.conversion_batch,
                int(self._pace.bytes_per_s * self._grace_s() / 8) // self._advanced.part_bytes,
            ),
        )
        is_done = True
        try:
            for first in range(0, len(others), concurrency):
                is_done &= await self._recode(path, slot, others[first : first + concurrency], code)
        except AmberioError as error:
            log.warning("could not convert a body", path=path, reason=str(error))
            return False
        return is_done

    async def _recode(self, path: str, slot: int, refs: Sequence[PartRef], code: Code | None) -> bool:
        """Convert parts to `code`, and update the head. Return False if a part was skipped because it is lost.

        A part that has been evicted to an origin is left there.
        """
        recoded, is_done = [], True
        for ref in refs:
            await self._pace.spend(ref.size_bytes)
            try:
                recoded.append(await self._uploads.recode(slot, self._topology.groups[slot], ref, code))
            except ChecksumMismatch as error:
                is_replicated = ref.code is None  # Shards are never evicted.
                if not (is_replicated and await self._store.registers.inspect(path, self._may_be_evicted)):
                    log.warning("could not convert a body", path=path, reason=str(error))
                    is_done = False
        if recoded:
            await self._coordinator.run(path, Recode(tuple(recoded)))
        self._totals.stripes["converted"] += len(recoded)
        return is_done

    def _may_be_evicted(self, register: Register) -> bool:
        return self._is_cache(register.origin) and may_evict(register)


def _others(homes: Homes, path: str, slot: int, head: Head | None) -> list[PartRef]:
    """Return the parts of a head that are not stored in the code configured for its path."""
    if head is None or path.startswith(UPLOAD_PARTS_START):
        return []
    code = homes.code_of(path, slot)
    return list({ref.digest: ref for each in head.bodies for ref in each.parts if ref.code != code}.values())
