"""The interface through which jobs reach the operator's targets. The server and the simulator each implement it."""

from collections.abc import AsyncGenerator, Callable, Mapping
from typing import NamedTuple, Protocol

from impl.config.rules import Target


class Body(NamedTuple):
    """Bytes that can be read several times."""

    size_bytes: int
    pieces: Callable[[], AsyncGenerator[bytes | memoryview, None]]

    @classmethod
    def of(cls, whole: bytes) -> "Body":
        """A body that is in memory."""

        async def pieces() -> AsyncGenerator[bytes | memoryview, None]:
            yield whole

        return cls(len(whole), pieces)


class Reply(NamedTuple):
    """The answer of an S3 store; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class DeliveryClient(Protocol):
    """Both methods take a bounded time. After TargetUnavailable, what was sent may have arrived, or still may."""

    async def notify(self, target: Target, message: bytes) -> None:
        """Return once a webhook has accepted one line of JSON, or a file has it durably."""

    async def request(self, target: Target, method: str, url: str, headers: Mapping[str, str], body: Body) -> Reply:
        """Send a signed request to an S3 store. `url` is the path and the query, percent-encoded."""
