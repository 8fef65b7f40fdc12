"""Asks Amberio's nodes what backends and faults need to know: whether one is ready, and which coordinates a path."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from tracegen.backend.connection import HttpConnection
from tracegen.backend.face import Answer, Cluster
from tracegen.errors import HarnessError, Lost, NotSent
from tracegen.places import last_lines

HEALTH: Final = "/_/api/v1/healthz"
READY_S: Final = 30.0
POLL_S: Final = 0.02
IS_OUT: Final = (b"is not a member", b"leaving: ")
"""What a node says that has yet to be added, or is being removed."""


def says_ready(answer: Answer) -> bool:
    """Does this answer to a health check report that the node is healthy, or only lacks a quorum, or a place?

    One that is catching up counts, too: it serves, and faults must be able to meet it then.
    """
    return answer.status == 200 or any(reason in answer.body for reason in (b'"NoQuorum"', b"catching up: ", *IS_OUT))


async def until_ready(node: str, address: tuple[str, int], death: Callable[[], str | None], log: Path) -> None:
    """Wait until a node is ready. Raises HarnessError if that takes too long, or if the node dies."""
    clock = asyncio.get_running_loop().time
    end_s = clock() + READY_S
    connection = HttpConnection(*address)
    result = "nothing"
    try:
        while clock() < end_s:
            died = death()
            if died is not None:
                raise HarnessError(died)
            try:
                answer = await connection.request("GET", HEALTH, (), None, 1.0)
            except (NotSent, Lost) as error:
                result = str(error)
            else:
                if says_ready(answer):
                    return
                result = f"{answer.status} {answer.body[:200].decode('utf-8', 'replace')}"
            await asyncio.sleep(POLL_S)
    finally:
        connection.close()
    raise HarnessError(f"{node} is not ready after {READY_S:g} s; it says: {result}{last_lines(log)}")


async def coordinator_of(path: str, cluster: Cluster) -> str:
    """The preferred replica of a path, according to the cluster. Raises HarnessError if no node answers."""
    reasons = []
    for node in cluster.nodes:
        connection = cluster.connection(node)
        try:
            answer = await connection.request("GET", f"/_/api/v1/slots/resolve?path={path}", (), None, 1.0)
            return msgspec.json.decode(answer.body, type=_Resolved).replicas[0]
        except (NotSent, Lost, msgspec.MsgspecError, IndexError) as error:
            reasons.append(f"{node}: {error}")
        finally:
            connection.close()
    raise HarnessError(f"no node says who coordinates {path}: {'; '.join(reasons)}")


class _Resolved(msgspec.Struct):
    replicas: list[str]
