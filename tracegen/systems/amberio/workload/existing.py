"""Objects that the archive holds from before the cluster, which imports them while clients already use them.

For clients, they have been there since the start: each is the first generation of its path, and is found by every read
and every condition, whether it is imported yet or not. Only lists need not have it before the import is done.
"""

import asyncio
import hashlib
from typing import Final

import msgspec

from checker.history.amberio.operations import ObjectOperation
from tracegen.core.cluster import Connection, Existing
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.scenario import KEY_PREFIX
from tracegen.systems.amberio.workload.bodies import body
from tracegen.systems.amberio.workload.client import Shared
from tracegen.systems.amberio.workload.shapes import content_type

BEFORE: Final = "before"
"""The client that is recorded as their author."""
SIZES_BYTES: Final = (40, 2_000, 70_000, 0, 132_000)
"""The last is a whole number of small parts."""
STATE: Final = "/_/api/v1/archive"
IMPORTED_S: Final = 60.0
LOOK_AGAIN_S: Final = 0.1
ASK_S: Final = 5.0


class _State(msgspec.Struct):
    is_import_done: bool


def existing(shared: Shared, count: int) -> list[Existing]:
    """An object for each of the first `count` keys. They are recorded as written at the start."""
    objects = []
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
        objects.append(Existing(KEY_PREFIX + path, content, media_type))
    return objects


async def await_import(shared: Shared) -> list[str]:
    """Wait until all nodes know that the import is done. Returns one line for each that does not."""
    problems = await asyncio.gather(*(_await_import(shared.cluster.connection(node)) for node in shared.cluster.nodes))
    return [
        f"{node} has not finished the import: {problem}"
        for node, problem in zip(shared.cluster.nodes, problems, strict=True)
        if problem
    ]


async def _await_import(connection: Connection) -> str:
    clock = asyncio.get_running_loop().time
    end_s = clock() + IMPORTED_S
    result = ""
    try:
        while clock() < end_s:
            try:
                response = await connection.request("GET", STATE, (), None, ASK_S)
            except (Lost, NotSent) as error:
                result = str(error)
            else:
                result = f"{response.status} {response.body[:200].decode('utf-8', 'replace')}"
                if response.status == 200 and msgspec.json.decode(response.body, type=_State).is_import_done:
                    return ""
            await asyncio.sleep(LOOK_AGAIN_S)
        return result
    finally:
        connection.close()
