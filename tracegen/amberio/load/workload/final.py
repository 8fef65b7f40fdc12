"""The reads and writes that follow the load, once all faults are healed.

Every node is asked for every key and for a listing of all keys, and each listed version is read from one node. These
final reads show whether the cluster holds what clients were told, and what became of writes with an unknown outcome.

The liveness checks require that pending requests are answered in time, and that every node accepts a new write. Their
bounds are in seconds on the run's own clock, so they are applied only to simulated runs.
"""

import asyncio
import hashlib
import itertools
from collections.abc import Callable, Sequence
from typing import Final

from checker.operations import Outcome
from checker.systems.amberio.operations import ListedVersion, ObjectOperation, OperationKind
from tracegen.amberio.cluster.client.retrying import retried
from tracegen.amberio.cluster.client.sender import Unavailable
from tracegen.amberio.load.workload.client import Shared
from tracegen.amberio.load.workload.exchange import (
    UNCONDITIONAL,
    Read,
    Result,
    TaggedConnection,
    Version,
    Write,
    request_id,
)
from tracegen.amberio.load.workload.mix import body
from tracegen.amberio.load.workload.recording import execute_read
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.cluster import Connection
from tracegen.core.errors import Lost, NotSent

TIMEOUT_S: Final = 25.0
"""The time for which a final read is retried.

A node gives up on a silent link for parts only after 20 s, and all such links may have become half-open.
"""
ATTEMPT_S_MIN: Final = 2.0
"""The shortest timeout of one final read or write.

A load may have shorter timeouts, to provoke unknown outcomes. A healthy node need not meet those, for example if it
fetches an evicted object from the origin page by page.
"""
PAUSE_S: Final = 0.1
LIST_TRIES: Final = 3
RESPONSE_TIMEOUT_S: Final = 30.0
"""The time within which nodes must answer their pending requests once all faults are healed.

A node may wait for a part from a silent peer, for at most `part_s` in impl/node/limits.py.
"""
SUCCEEDS_S: Final = 10.0
BACKLOG_S: Final = 25.0
"""The extra time allowed for a final write if a full write-back backlog may refuse it.

Without healing, the node that should ship an object may lack its head, and another node takes over only after this long
(impl/origin/exclusive/shipping/write_back.py).
"""
POLL_S: Final = 0.1
SIZE_BYTES: Final = 24
FINAL_WRITERS: Final = "final-alive-"
"""The name prefix of the clients that make the final writes. It begins like the names of the final readers."""


def final_reader(node: str) -> str:
    """Return the history's name for the client that reads everything from this node after the load."""
    return f"final-{node}"


async def read_everything(shared: Shared) -> list[str]:
    """Read and list all keys at all nodes concurrently, and record the reads in the history.

    Returns:
        A message for each node that does not answer in time, or whose listings are wrong.
    """
    problems = await asyncio.gather(*(_read_from(node, shared) for node in shared.cluster.nodes))
    return [problem for problem in problems if problem is not None]


async def _read_from(node: str, shared: Shared) -> str | None:
    connection = shared.cluster.connection(node)
    numbers = itertools.count(1)

    async def insist(kind: OperationKind, path: str, version: Version | None = None) -> Result:
        async def attempt() -> Result:
            client, deadline_s = final_reader(node), max(shared.workload.deadline_s, ATTEMPT_S_MIN)
            read = Read(client, next(numbers), kind, path, node, deadline_s, version=version)
            result = await execute_read(read, shared.api, connection, shared.recorder)
            if result is not None and result.outcome == "ok":
                return result
            status = "no answer" if result is None else f"status {result.status}"
            raise Unavailable(f"{node} does not answer after all faults are healed: {kind} {path}: {status}")

        return await retried(attempt, TIMEOUT_S, PAUSE_S)

    try:
        for key in shared.keys:
            await insist("get", key)
        for kind in shared.api.lists:
            versions = (await insist(kind, shared.prefix)).versions or ()
            for each in _share_of(node, shared, [each for each in versions if not each.deleted]):
                await insist("get", each.path, Version(each.version))
        return await _check_lists(node, connection, shared)
    except Unavailable as error:
        return str(error)
    finally:
        connection.close()


def _share_of(node: str, shared: Shared, versions: Sequence[ListedVersion]) -> Sequence[ListedVersion]:
    """Return the versions that this node is asked for, so that each version is read at only one node."""
    nodes = shared.cluster.nodes
    return versions[nodes.index(node) :: len(nodes)]


async def _check_lists(node: str, connection: Connection, shared: Shared) -> str | None:
    """Run the API's check of listings at a node, and return an error message only if every try fails.

    A single failure is not enough, because a write whose client has given up may still take effect.
    """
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


async def await_responses(under_way: Callable[[], list[str]]) -> list[str]:
    """Wait up to `RESPONSE_TIMEOUT_S` for nodes to finish their requests, and return a message for each one left.

    Args:
        under_way: A function that describes the requests on which nodes are still working.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + RESPONSE_TIMEOUT_S
    while under_way() and loop.time() < end_s:  # noqa: ASYNC110 # the simulated nodes know nothing of us
        await asyncio.sleep(POLL_S)
    return [
        f"{request} is not answered {RESPONSE_TIMEOUT_S:g} s after all faults are healed" for request in under_way()
    ]


async def write_everywhere(shared: Shared, scenario: AmberioScenario) -> list[str]:
    """Write through every node after faults are healed, and return a message for each where retries keep failing."""
    nodes = shared.cluster.nodes
    may_lag = scenario.origin.lag_bytes_max and not scenario.cluster.heal_every_s
    # Healing does not end a sync that already hangs, so the time counts from the end of that sync.
    hangs_s = max((fault.delay_ms / 1000 for fault in scenario.faults if fault.slows == "syncs"), default=0)
    within_s = SUCCEEDS_S + (BACKLOG_S if may_lag else 0) + hangs_s
    written = await asyncio.gather(*(_write_at(node, at, shared, within_s) for at, node in enumerate(nodes)))
    return [problem for problem in written if problem is not None]


async def _write_at(node: str, at: int, shared: Shared, within_s: float) -> str | None:
    """Write new values at a node until one succeeds. Return None, or an error message after `within_s`."""
    numbers = itertools.count(1)
    connection = shared.cluster.connection(node)
    path = shared.keys[at % len(shared.keys)]
    if shared.window.is_full(path):
        path = f"{shared.prefix}alive-{node}"

    async def attempt() -> None:
        result = await _put(shared, node, connection, path, next(numbers))
        if result is None or result.outcome != "ok":
            raise Unavailable("no answer" if result is None else f"status {result.status}")

    try:
        await retried(attempt, within_s, POLL_S)
    except Unavailable as error:
        return f"no write succeeds at {node} {within_s:g} s after all faults are healed: put {path}: {error}"
    finally:
        connection.close()
    return None


async def _put(shared: Shared, node: str, connection: Connection, path: str, number: int) -> Result | None:
    """Send one final write to a node, and record it. Return its result, or None if there was no response."""
    client = f"{FINAL_WRITERS}{node}"
    content = body(shared.seed, client, number, SIZE_BYTES)
    now_us = shared.recorder.clock.now_us
    write = Write(
        op=number,
        kind="put",
        path=path,
        write_id=f"s{shared.seed}-{client}-{number}",
        body=content,
        condition=UNCONDITIONAL,
        bound=shared.window.begin(path),
        sha256=hashlib.sha256(content).hexdigest(),
    )
    named = TaggedConnection(connection, request_id(client, number))
    invoke_us = now_us()
    result: Result | None = None
    outcome: Outcome
    try:
        result = await shared.api.write(named, write, max(shared.workload.deadline_s, ATTEMPT_S_MIN))
        outcome = result.outcome
    except NotSent:
        outcome = "failed"
    except Lost:
        outcome = "unknown"
    if outcome != "unknown":
        shared.window.resolve(path)
    shared.recorder.record(
        ObjectOperation(
            client=client,
            op=number,
            kind="put",
            path=path,
            node=node,
            request=named.id,
            invoke_us=invoke_us,
            return_us=now_us() if outcome != "unknown" else None,
            outcome=outcome,
            status=(result.status or None) if result else None,
            write_id=write.write_id,
            generation=result.generation if result else None,
            etag=result.etag if result else None,
            deleted=result.deleted if result else None,
            size_bytes=len(content),
            sha256=write.sha256,
            version=result.version if result else None,
            versioned=shared.api.is_versioned,
            is_id_traced=shared.api.is_id_traced,
        )
    )
    return result
