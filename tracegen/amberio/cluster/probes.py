"""Asks Amberio's nodes what backends and faults need to know: whether one is ready, and which coordinates a path."""

import asyncio
from contextlib import suppress
from itertools import product
from typing import Final

import msgspec

from tracegen.amberio.cluster.client.sender import Sender, Unavailable, send_once
from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import HarnessError

HEALTH: Final = "/_/api/v1/healthz"
CONNECTED_S: Final = 30.0
RESPONSE_S: Final = 1.0
"""The time within which a node should answer a probe on an idle machine."""
POLL_S: Final = 0.02
NO_QUORUM: Final = b'"NoQuorum"'
IS_OUT: Final = (b"is not a member", b"leaving: ")
"""The texts in a health response which show that a node has yet to be added, or is being removed."""


def reports_ready(response: Response) -> bool:
    """Return whether the response to a health check shows that a node has finished starting.

    This is so if the node is healthy, or reports that it lacks a quorum, is not a member or is leaving. A node that is
    catching up counts too, because it serves requests and faults must be able to hit it then.
    """
    return response.status == 200 or any(reason in response.body for reason in (NO_QUORUM, b"catching up: ", *IS_OUT))


async def until_connected(cluster: Cluster) -> None:
    """Wait until every node responds and can reach a quorum.

    The wait also ends, without an error, after `CONNECTED_S` or as soon as a node is not running.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(CONNECTED_S):
            while all(cluster.state(node) == "running" for node in cluster.nodes):
                if all(await asyncio.gather(*(is_connected(cluster, node) for node in cluster.nodes))):
                    return
                await asyncio.sleep(5 * POLL_S)


async def is_connected(cluster: Cluster, node: str) -> bool:
    """Return whether a node answers its health check without reporting that it lacks a quorum."""
    response = await send_once(cluster, node, "GET", HEALTH, None, {}, CONNECTED_S)
    return response is not None and NO_QUORUM not in response.body


async def coordinator_of(path: str, cluster: Cluster, timeout_s: float = RESPONSE_S) -> str:
    """Ask the cluster for the preferred (first) replica of an object's path, and return that node's name.

    Raises:
        HarnessError: No node answered.
    """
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
