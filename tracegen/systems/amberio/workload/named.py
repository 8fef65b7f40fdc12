"""Sends each request of an operation under that operation's id, which nodes put into their traces."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tracegen.core.cluster import Connection, Response

REQUEST_ID: Final = "x-amberio-client-request-id"


def request_id(client: str, op: int) -> str:
    """What the history has as `request`."""
    return f"{client}/{op}"


@dataclass(frozen=True)
class Named:
    """See `face.Connection`."""

    connection: Connection
    id: str

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        return await self.connection.request(method, target, (*headers, (REQUEST_ID, self.id)), body, deadline_s)

    def close(self) -> None:
        self.connection.close()
