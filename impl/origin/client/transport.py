"""The interface through which requests reach origins: `http.py` in the program, and the simulator's own."""

from collections.abc import AsyncIterator, Mapping
from typing import Protocol

import msgspec

from impl.origin.definition import AccessKey


class HttpRequest(msgspec.Struct, frozen=True):
    """A request as it is sent. `url` is percent-encoded already, and names of `headers` are in lower case."""

    method: str
    url: str
    headers: Mapping[str, str]
    body: bytes | AsyncIterator[bytes]
    connect_timeout_s: float = 5.0
    read_timeout_s: float = 30.0

    @property
    def silence_s(self) -> float:
        """How long the origin may neither take nor send a byte."""
        return 2 * self.read_timeout_s

    @property
    def response_timeout_s(self) -> float:
        """How long the origin may take to begin its response, once it has the request."""
        return self.read_timeout_s if self.method in ("GET", "HEAD") else self.silence_s


class HttpResponse(Protocol):
    """A response whose body is still arriving. It must be closed."""

    @property
    def status(self) -> int: ...
    @property
    def headers(self) -> Mapping[str, str]:
        """With names in lower case, and one character for each byte."""

    async def read(self) -> bytes:
        """The next bytes; b"" at the end. Raises TransportError."""

    def close(self) -> None: ...


class TransportError(Exception):
    """There is no complete response. Unless the request `was_sent`, it has certainly had no effect."""

    def __init__(self, text: str, *, was_sent: bool) -> None:
        super().__init__(text)
        self.was_sent = was_sent


class Transport(Protocol):
    """Sends each request at most once: a hidden retry of a conditional write would report 412 for its own effect."""

    async def send(self, request: HttpRequest) -> HttpResponse:
        """Returns once the headers have arrived. Raises TransportError, also if reading the request's body fails."""

    async def default_key(self) -> AccessKey | None:
        """The credentials that any AWS client would use on this machine now. Raises TransportError."""

    async def close(self) -> None: ...
