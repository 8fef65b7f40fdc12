"""The final reads: when all faults are healed, every node is asked for every key, and for a listing of all keys.

Each version in a listing is read from one of the nodes.

They show whether the cluster holds what clients were told, also for writes with an unknown outcome.

Liveness: once all faults are healed, pending requests are answered in time, and every node accepts a new write.

The bounds are in seconds on the run's own clock, so they are applied only to simulated runs.
"""

import asyncio
import hashlib
import itertools
from collections.abc import Callable, Sequence
from typing import Final

from checker.history.amberio.operations import ListedVersion, ObjectOperation, OperationKind
from checker.operations import Outcome
from tracegen.core.cluster import Connection
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.client.retrying import retried
from tracegen.systems.amberio.client.sender import Unavailable
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.workload.client import Shared
from tracegen.systems.amberio.workload.exchange import (
    UNCONDITIONAL,
    Read,
    Result,
    TaggedConnection,
    Version,
    Write,
    request_id,
)
from tracegen.systems.amberio.workload.mix import body
from tracegen.systems.amberio.workload.recording import execute_read

TIMEOUT_S: Final = 25.0
"""A node gives up on a silent link for parts only after 20 s, and all of those may have become half-open."""
ATTEMPT_S_MIN: Final = 2.0
"""The shortest time-out of one final read or write. A load may have shorter time-outs, to provoke unknown outcomes.
A healthy node need not meet those, for example if it fetches an evicted object from the origin page by page."""
PAUSE_S: Final = 0.1
LIST_TRIES: Final = 3
RESPONSE_TIMEOUT_S: Final = 30.0
"""A node may wait for a part from a silent peer, for at most `part_s` in impl/node/limits.py."""
SUCCEEDS_S: Final = 10.0
BACKLOG_S: Final = 25.0
"""A full write-back backlog refuses writes. Without healing, the node that should ship may lack the head, and another
one takes over only after this long (impl/origin/exclusive/write_back.py)."""
POLL_S: Final = 0.1
SIZE_BYTES: Final = 24
FINAL_WRITERS: Final = "final-alive-"
"""The clients' name prefix, which puts them among those of the final reads."""


def final_reader(node: str) -> str:
    """The client that reads from this node, as the history names it."""
    return f"final-{node}"


async def read_everything(shared: Shared) -> list[str]:
    """Read all keys from all nodes concurrently. Returns one line for each node that does not answer."""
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


async def await_responses(under_way: Callable[[], list[str]]) -> list[str]:
    """One line for each request that a node still works on although all faults are healed. `under_way` lists them."""
    loop = asyncio.get_running_loop()
    end_s = loop.time() + RESPONSE_TIMEOUT_S
    while under_way() and loop.time() < end_s:  # noqa: ASYNC110 # the simulated nodes know nothing of us
        await asyncio.sleep(POLL_S)
    return [
        f"{request} is not answered {RESPONSE_TIMEOUT_S:g} s after all faults are healed" for request in under_way()
    ]


async def write_everywhere(shared: Shared, scenario: AmberioScenario) -> list[str]:
    """One line for each node at which no new write succeeds although all faults are healed."""
    nodes = shared.cluster.nodes
    may_lag = scenario.origin.lag_bytes_max and not scenario.cluster.heal_every_s
    # Healing does not end a sync that already hangs, so the time counts from the end of that sync.
    hangs_s = max((fault.delay_ms / 1000 for fault in scenario.faults if fault.slows == "syncs"), default=0)
    within_s = SUCCEEDS_S + (BACKLOG_S if may_lag else 0) + hangs_s
    written = await asyncio.gather(*(_write_at(node, at, shared, within_s) for at, node in enumerate(nodes)))
    return [problem for problem in written if problem is not None]


async def _write_at(node: str, at: int, shared: Shared, within_s: float) -> str | None:
    """Write a new value at this node until that succeeds, or the time is up."""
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
    """One write by this node's own client, recorded in the history. Returns None if there was no response."""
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
