"""The final audit of the archive: once everything is shipped, it holds exactly what clients can read.

It also checks that the archive never went back to an older object, and that no write was acknowledged as archived too
early (`judge.py`).
"""

import asyncio
import hashlib
from collections.abc import Collection, Sequence
from typing import Final
from urllib.parse import quote

import msgspec

from checker.history.amberio.archive import ArchiveKeys
from checker.history.amberio.operations import ObjectOperation
from tracegen.core.cluster import ArchiveBehind, Connection, Response
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.archive.judge import Current, Past, acknowledged_too_early, compare
from tracegen.systems.amberio.scenario import KEY_PREFIX, AmberioScenario
from tracegen.systems.amberio.workload.client import Shared

SETTLED_S: Final = 60.0
"""Covers a node's longest wait before it retries an archive that was down (half a minute), its later check of objects
that it left to another node, and one more check after the longest life of a request.
"""
LOOK_AGAIN_S: Final = 0.2
ASK_S: Final = 5.0
LINES_MAX: Final = 20
STATE: Final = "/_/api/v1/archive"
BLOBS: Final = "/_/api/v1/blobs"


class _State(msgspec.Struct):
    pending: int
    pending_bytes: int


class _Item(msgspec.Struct):
    path: str
    generation: int
    deleted: bool


class _Listing(msgspec.Struct):
    items: list[_Item]
    next_cursor: str | None


class _NoResponse(Exception):
    """A node does not answer although there is no fault."""


async def audit(shared: Shared, scenario: AmberioScenario, operations: Sequence[ObjectOperation]) -> list[str]:
    """One line for each problem in the archive. Call it once all faults are healed and clients have stopped writing."""
    archive = shared.cluster.archive
    if archive is None:
        return []
    shape = scenario.archive
    try:
        problems = await _settle(shared, archive, scenario, {each.path for each in operations if each.kind == "tag"})
    except _NoResponse as error:
        problems = [f"the archive cannot be audited: {error}"]
    zero_s = asyncio.get_running_loop().time() - shared.recorder.clock.now_us() / 1e6
    past = Past(archive.changes(), KEY_PREFIX, zero_s)
    problems += past.steps_back() + acknowledged_too_early(operations, past, shape)
    if len(problems) > LINES_MAX:
        problems = [*problems[:LINES_MAX], f"... and {len(problems) - LINES_MAX} more of the archive"]
    return problems


async def _settle(
    shared: Shared, archive: ArchiveBehind, scenario: AmberioScenario, tagged: Collection[str]
) -> list[str]:
    """Wait until everything is shipped and the archive matches. Returns what is still wrong at the deadline.

    The archive may differ for a while after the nodes report that everything is shipped: a late write may have put an
    old object back, which they notice at their next check, when no request can still be in flight.
    """
    clock = asyncio.get_running_loop().time
    end_s = clock() + SETTLED_S
    keys = ArchiveKeys(KEY_PREFIX, scenario.key_prefix)
    while True:
        wrong = await _unshipped(shared, archive)
        if not wrong:
            current = await _read_everything(shared, scenario.key_prefix)
            held = await archive.contents()
            if scenario.cluster.feature != "none":  # it judges its own buckets
                held = {key: each for key, each in held.items() if key.startswith(keys.prefix + keys.paths)}
            wrong = compare(current, held, scenario.archive, keys, tagged)
        if not wrong:
            return []
        if clock() > end_s:
            return [f"{line}, {SETTLED_S:g} s after all faults are healed" for line in wrong]
        await asyncio.sleep(LOOK_AGAIN_S)


async def _unshipped(shared: Shared, archive: ArchiveBehind) -> list[str]:
    states = {node: await _state(shared, node) for node in shared.cluster.nodes}
    left = [
        f"{node} has {state.pending} objects of {state.pending_bytes} bytes left to ship"
        for node, state in states.items()
        if state.pending or state.pending_bytes
    ]
    return [*left, f"{archive.late} requests are held back"] if archive.late else left


async def _state(shared: Shared, node: str) -> _State:
    response = await _ask(shared.cluster.connection(node), node, STATE)
    return msgspec.json.decode(response.body, type=_State)


async def _read_everything(shared: Shared, prefix: str) -> dict[str, Current]:
    """What clients can read from the first node, for each path that was ever written."""
    node = shared.cluster.nodes[0]
    connection = shared.cluster.connection(node)
    try:
        items: list[_Item] = []
        first = target = f"{BLOBS}?prefix={quote(prefix, safe='')}&limit=1000&include_deleted=true"
        while True:
            listing = msgspec.json.decode((await _ask(connection, node, target)).body, type=_Listing)
            items += listing.items
            if listing.next_cursor is None:
                break
            target = f"{first}&cursor={quote(listing.next_cursor, safe='')}"
        return {item.path: await _current(connection, node, item) for item in items}
    finally:
        connection.close()


async def _current(connection: Connection, node: str, item: _Item) -> Current:
    if item.deleted:
        return Current(item.generation, None)
    response = await _ask(connection, node, f"{BLOBS}/{quote(item.path)}")
    generation = int(response.headers.get(b"x-amberio-generation", b"0"))
    return Current(generation, hashlib.sha256(response.body).hexdigest(), len(response.body))


async def _ask(connection: Connection, node: str, target: str) -> Response:
    """Repeat a GET until the answer is 200. Raises _NoResponse."""
    clock = asyncio.get_running_loop().time
    end_s = clock() + SETTLED_S
    while True:
        try:
            response = await connection.request("GET", target, (), None, ASK_S)
        except (Lost, NotSent) as error:
            result = str(error)
        else:
            if response.status == 200:
                return response
            result = f"{response.status} {response.body[:200].decode('utf-8', 'replace')}"
            if response.status < 500:
                raise _NoResponse(f"{node} answers GET {target} with {result}")
        if clock() > end_s:
            raise _NoResponse(f"{node} does not answer GET {target}: {result}")
        await asyncio.sleep(LOOK_AGAIN_S)
