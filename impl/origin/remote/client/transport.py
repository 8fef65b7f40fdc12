"""The interface through which requests reach origins: `http.py` in the program, and the simulator's own."""

from collections.abc import AsyncIterator, Mapping
from typing import Protocol

import msgspec

from impl.origin.definition.origin import AccessKey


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
        """The maximum time for which the origin may neither accept nor send a byte."""
        return 2 * self.read_timeout_s

    @property
    def response_timeout_s(self) -> float:
        """The maximum time that the origin may take to begin its response, once it has the request."""
        return self.read_timeout_s if self.method in ("GET", "HEAD") else self.silence_s


class HttpResponse(Protocol):
    """A response whose body is still arriving. It must be closed."""

    @property
    def status(self) -> int: ...
    @property
    def headers(self) -> Mapping[str, str]:
        """The response's headers, with names in lower case and values decoded as Latin-1."""

    async def read(self) -> bytes:
        """Return the next bytes of the body, or b"" at its end. Raises TransportError if the connection fails."""

    def close(self) -> None: ...


class TransportError(Exception):
    """A request got no complete response. If `was_sent` is false, the request has certainly had no effect."""

    def __init__(self, text: str, *, was_sent: bool) -> None:
        super().__init__(text)
        self.was_sent = was_sent


class Transport(Protocol):
    """The HTTP client through which a node reaches S3 origins.

    An implementation must send each request at most once. A hidden retry of a conditional write would fail with 412
    because of the effect of its own first attempt.
    """

    async def send(self, request: HttpRequest) -> HttpResponse:
        """Send a request, and return its response once the headers have arrived. The caller must close it.

        Raises TransportError if there is no response, or if reading the request's own body fails.
        """

    async def default_key(self) -> AccessKey | None:
        """Return the credentials that any AWS client would now use on this machine, or None if there are none.

        Raises TransportError if their provider fails or hangs, and the last key has expired.
        """

    async def close(self) -> None: ...
