"""The data that exists before the load: objects at the origin, and writes from before versioning was changed.

For clients, the origin's objects exist from the start. Every read, condition and list must find them, whether or not
the cluster has imported them yet.
"""

import asyncio
import hashlib
import random
from typing import Final

from checker.systems.amberio.operations import ObjectOperation
from tracegen.amberio.cluster import foreign
from tracegen.amberio.load.workload.client import ObjectClient, Shared
from tracegen.amberio.load.workload.exchange import content_type
from tracegen.amberio.load.workload.mix import Script, body, think
from tracegen.amberio.scenarios.operations import Listed
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.core.cluster import ExistingObject

BEFORE: Final = "before"
"""The client that the history names as the author of the origin's initial objects."""
SIZES_BYTES: Final = (40, 2_000, 70_000, 0, 132_000)
"""The sizes of the origin's initial objects. The last is a whole number of small parts."""
FIRST: Final = "first"
"""The name of the client that writes before the load."""
KEYS_MAX: Final = 6
SIZE_BYTES: Final = 24
OF_PARTS_BYTES: Final = 66_000
"""The size of a body that is stored in parts although it has no version of its own: only such a body can be evicted."""
EVICTED_S: Final = 3.0
"""The time that nodes take to evict a body which the origin has, in addition to two request lifetimes."""
FOREVER_US: Final = 1 << 62


def existing(shared: Shared, count: int) -> list[ExistingObject]:
    """Return the objects to place at the origin before the run, one for each of the first `count` keys.

    The objects are also recorded in `shared`, and in the history as writes at time 0.
    """
    objects, rng = [], random.Random(f"{shared.seed}/foreign")
    for number, path in enumerate(shared.keys[:count], 1):
        size_bytes = SIZES_BYTES[number % len(SIZES_BYTES)]
        content = body(shared.seed, BEFORE, number, size_bytes)
        sha256 = hashlib.sha256(content).hexdigest()
        etag = hashlib.md5(content, usedforsecurity=False).hexdigest()
        shared.recorder.record(
            ObjectOperation(
                client=BEFORE,
                op=number,
                kind="put",
                path=path,
                node="",  # no node answered it, so it is not looked up in a trace
                invoke_us=0,
                return_us=0,
                outcome="ok",
                write_id=f"import-{etag}",  # as the traces have it
                generation=1,
                etag=etag,
                deleted=False,
                size_bytes=size_bytes,
                sha256=sha256,
            )
        )
        shared.etags[path], shared.generations[path] = etag, 1
        shared.bodies[etag] = BEFORE, number, size_bytes
        # S3 clients expect the type that belongs to the note in its metadata, and these have no note
        media_type = content_type("" if shared.workload.api == "s3" else sha256)
        headers = foreign.draw_headers(rng, has_versions=shared.workload.versioning != "off")
        objects.append(ExistingObject(KEY_PREFIX + path, content, media_type, headers))
    return objects


async def write_first(shared: Shared, origin: OriginShape) -> None:
    """Write every second key before the load, up to `KEYS_MAX` keys, and wait for their eviction if that is on."""
    node = shared.cluster.nodes[0]
    size_bytes = SIZE_BYTES if shared.api.is_versioned or not origin.is_there else OF_PARTS_BYTES
    keys = [key.removeprefix(shared.prefix) for key in shared.keys[::2][:KEYS_MAX]]
    listed = [Listed(0.0, FIRST, node, "put", key, at, size_bytes) for at, key in enumerate(keys, start=1)]
    await ObjectClient(FIRST, node, shared, Script(listed, shared.prefix)).run(FOREVER_US, think)
    if origin.evict_above_bytes:
        await asyncio.sleep(2 * origin.request_lifetime_s + EVICTED_S)
