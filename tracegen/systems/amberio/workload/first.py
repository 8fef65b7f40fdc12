"""Writes made before versioning is enabled or suspended, so that the load finds versions of the other kind."""

import asyncio
from typing import Final

from tracegen.systems.amberio.operations import Listed
from tracegen.systems.amberio.scenario import ArchiveShape
from tracegen.systems.amberio.workload.client import Client, Shared
from tracegen.systems.amberio.workload.mix import Script
from tracegen.systems.amberio.workload.pace import think

FIRST: Final = "first"
"""The client that makes them."""
KEYS_MAX: Final = 6
SIZE_BYTES: Final = 24
OF_PARTS_BYTES: Final = 66_000
"""The size of a body that is stored in parts although it has no version of its own: only such a body can be evicted."""
EVICTED_S: Final = 3.0
"""How long nodes take to evict what is in the archive, beside the lives of two requests."""
FOREVER_US: Final = 1 << 62


async def write_first(shared: Shared, archive: ArchiveShape) -> None:
    """Write every second key once, or only the first ones if there are many. With an archive, wait for evictions."""
    node = shared.cluster.nodes[0]
    size_bytes = SIZE_BYTES if shared.api.is_versioned or not archive.is_there else OF_PARTS_BYTES
    keys = [key.removeprefix(shared.prefix) for key in shared.keys[::2][:KEYS_MAX]]
    listed = [Listed(0.0, FIRST, node, "put", key, at, size_bytes) for at, key in enumerate(keys, start=1)]
    await Client(FIRST, node, shared, Script(listed, shared.prefix)).run(FOREVER_US, think)
    if archive.evict_above_bytes:
        await asyncio.sleep(2 * archive.request_lifetime_s + EVICTED_S)
