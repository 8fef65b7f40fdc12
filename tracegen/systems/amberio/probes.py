"""Asks Amberio's nodes what backends and faults need to know: whether one is ready, and which coordinates a path."""

import asyncio
from contextlib import suppress
from itertools import product
from typing import Final

import msgspec

from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.client.sender import Sender, Unavailable, send_once

HEALTH: Final = "/_/api/v1/healthz"
CONNECTED_S: Final = 30.0
RESPONSE_S: Final = 1.0
"""How long a node may take to respond on an idle machine."""
POLL_S: Final = 0.02
NO_QUORUM: Final = b'"NoQuorum"'
IS_OUT: Final = (b"is not a member", b"leaving: ")
"""The status of a node that has yet to be added, or is being removed."""


def reports_ready(response: Response) -> bool:
    """Does this response to a health check report that the node is healthy, or only lacks a quorum, or a place?

    One that is catching up counts, too: it serves, and faults must be able to hit it then.
    """
    return response.status == 200 or any(reason in response.body for reason in (NO_QUORUM, b"catching up: ", *IS_OUT))


async def until_connected(cluster: Cluster) -> None:
    """Wait until each node responds and reaches a quorum. Gives up after CONNECTED_S, or if a node is not running."""
    with suppress(TimeoutError):
        async with asyncio.timeout(CONNECTED_S):
            while all(cluster.state(node) == "running" for node in cluster.nodes):
                if all(await asyncio.gather(*(is_connected(cluster, node) for node in cluster.nodes))):
                    return
                await asyncio.sleep(5 * POLL_S)


async def is_connected(cluster: Cluster, node: str) -> bool:
    """Does the node respond, and reach a quorum?"""
    response = await send_once(cluster, node, "GET", HEALTH, None, {}, CONNECTED_S)
    return response is not None and NO_QUORUM not in response.body


async def coordinator_of(path: str, cluster: Cluster, timeout_s: float = RESPONSE_S) -> str:
    """The preferred replica of a path, according to the cluster. Raises HarnessError if no node answers."""
    reasons = []
    # short timeout first, so that a paused node does not use up the time
    for limit_s, node in product(sorted({RESPONSE_S, timeout_s}), cluster.nodes):
        try:
            response = await Sender(cluster, node, timeout_s=limit_s).send(
                "GET", f"/_/api/v1/slots/resolve?path={path}", {}
            )
            return msgspec.json.decode(response.body, type=_Resolved).replicas[0]
        except (Unavailable, msgspec.MsgspecError, IndexError) as error:
            reasons.append(f"{node}: {error}")
    raise HarnessError(f"no node says who coordinates {path}: {'; '.join(reasons)}")


class _Resolved(msgspec.Struct):
    replicas: list[str]
