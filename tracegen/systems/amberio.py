"""Amberio's adapter: answers what faults need to know about the system, so that no nemesis knows its URLs."""

import msgspec

from tracegen.backend.face import Cluster
from tracegen.errors import HarnessError, Lost, NotSent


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
