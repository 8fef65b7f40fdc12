"""After a lost disk, fetches the parts of unfinished uploads. No head in their slot names them, so nothing else does.

Stripes need none of this: they are repaired whatever names them.
"""

from contextlib import suppress
from typing import Final

import structlog

from impl.errors import AmberioError
from impl.model import PartRef
from impl.node.maintenance.garbage_collector import of_uploads
from impl.node.membership.calls import Calls, ListParts
from impl.node.startup.wiring import Common, Serving
from impl.storage.uses import Part

SLOT_CONCURRENCY: Final = 64

log = structlog.get_logger(__name__)


async def fetch_uploaded(common: Common, serving: Serving, calls: Calls) -> None:
    """Call this once the heads are taken over, with their parts. What cannot be had does not keep the node out."""
    missing = await _only_elsewhere(common, calls)
    wanted = {digest for _, digest in missing}
    if wanted:
        with suppress(AmberioError):  # without a quorum for the list, any of them may be needed
            wanted = await of_uploads(serving.lister, wanted)
    for slot, digest in sorted(part for part in missing if part[1] in wanted):
        try:
            await serving.uploads.have(slot, common.topology.groups[slot], [PartRef(digest, 0)])
        except AmberioError as error:
            log.warning("a part of an upload is not fetched", slot=slot, digest=digest, reason=str(error))


async def _only_elsewhere(common: Common, calls: Calls) -> set[Part]:
    """The parts of the lost slots that another replica has, and this one lacks."""
    topology = common.topology
    lost = sorted(common.store.disks.behind.intersection(topology.slots))
    missing: set[Part] = set()
    for node in tuple(topology.others):
        shared = [slot for slot in lost if node in topology.groups[slot].nodes]
        with suppress(AmberioError):  # the other replicas have most of its parts, too
            for first in range(0, len(shared), SLOT_CONCURRENCY):
                slots = shared[first : first + SLOT_CONCURRENCY]
                listed = await calls.ask(node, ListParts(frozenset(slots)), list[Part])
                missing |= set(listed).difference(await common.parts.names(slots))
    return missing
