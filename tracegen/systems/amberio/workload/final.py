"""The final reads: when all faults are healed, every node is asked for every key, and for a listing of all keys.

Each version in a listing is read from one of the nodes.

They show whether the cluster holds what clients were answered, also for writes with an unknown outcome.
"""

import asyncio
import itertools
from collections.abc import Sequence
from typing import Final

from checker.history.amberio.operations import ListedVersion, OperationKind
from tracegen.core.cluster import Connection
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.workload.asked import Read, Version
from tracegen.systems.amberio.workload.client import Shared
from tracegen.systems.amberio.workload.reads import execute
from tracegen.systems.amberio.workload.shapes import Result

TIMEOUT_S: Final = 25.0
"""A node gives up on a silent link for parts only after 20 s, and all of those may have become half-open."""
PAUSE_S: Final = 0.1
LIST_TRIES: Final = 3


def final_reader(node: str) -> str:
    """The client that reads from this node, as the history names it."""
    return f"final-{node}"


async def read_everything(shared: Shared) -> list[str]:
    """Read all keys from all nodes concurrently. Returns one line for each node that does not answer."""
    problems = await asyncio.gather(*(_read_from(node, shared) for node in shared.cluster.nodes))
    return [problem for problem in problems if problem is not None]


class _Silent(Exception):
    """A node does not answer, although all faults are healed."""


async def _read_from(node: str, shared: Shared) -> str | None:
    connection = shared.cluster.connection(node)
    clock = asyncio.get_running_loop().time
    numbers = itertools.count(1)

    async def answer(kind: OperationKind, path: str, version: Version | None = None) -> Result:
        end_s = clock() + TIMEOUT_S
        while True:
            client, deadline_s = final_reader(node), shared.workload.deadline_s
            read = Read(client, next(numbers), kind, path, node, deadline_s, version=version)
            result = await execute(read, shared.api, connection, shared.recorder)
            if result is not None and result.outcome == "ok":
                return result
            if clock() >= end_s:
                status = "no answer" if result is None else f"status {result.status}"
                raise _Silent(f"{node} does not answer after all faults are healed: {kind} {path}: {status}")
            await asyncio.sleep(PAUSE_S)

    try:
        for key in shared.keys:
            await answer("get", key)
        for kind in shared.api.lists:
            versions = (await answer(kind, shared.prefix)).versions or ()
            for each in _share_of(node, shared, [each for each in versions if not each.deleted]):
                await answer("get", each.path, Version(each.version))
        return await _check_lists(node, connection, shared)
    except _Silent as error:
        return str(error)
    finally:
        connection.close()


def _share_of(node: str, shared: Shared, versions: Sequence[ListedVersion]) -> Sequence[ListedVersion]:
    """The versions that this node is asked for, so that each is read once."""
    nodes = shared.cluster.nodes
    return versions[nodes.index(node) :: len(nodes)]


async def _check_lists(node: str, connection: Connection, shared: Shared) -> str | None:
    """A write whose client has given up may still take effect, so an error counts only if it occurs repeatedly."""
    wrong = ""
    for _ in range(LIST_TRIES):
        try:
            wrong = await shared.api.check_lists(connection, shared.prefix, TIMEOUT_S)
        except (Lost, NotSent) as error:
            wrong = wrong or f"lists are not answered after all faults are healed: {error}"
            continue
        if not wrong:
            return None
        await asyncio.sleep(PAUSE_S)
    return f"{node}: {wrong}"
