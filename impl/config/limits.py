"""The sections that bound what a node holds and waits for."""

from typing import Annotated, Final, Self

import msgspec

from impl.config.schema import GIB, KIB, MIB, Derived, Positive, Range, Seconds, Section
from impl.config.source import Source
from impl.model import INLINE_BODY_BYTES_MAX

LAME_DUCK_S: Final = 7.0
"""More than HAProxy's three failed checks, 2 s apart, and less than the 10 s after which Docker kills a container."""


class HttpLimits(Section, frozen=True):
    """The limits that the HTTP layer enforces."""

    header_bytes_max: Positive = 32 * KIB
    """The size of a request's headers."""
    request_line_bytes_max: Positive = 8 * KIB
    """The size of a request's first line."""
    object_bytes_max: Positive = 5 * 1024 * GIB
    """The size of an object."""
    connections_max: Positive = 4096
    """Open connections. Beyond it, the longest idle one is closed; if none is idle, the new one gets 503 SlowDown."""
    connections_per_address_max: Positive = 512
    """The same for one address. Raise it behind a proxy."""
    requests_max: Positive = 1024
    """Concurrent requests. Beyond it, the address with the most loses its slowest, or the new one gets 503 SlowDown."""
    idle_s: Seconds = 75.0
    """The time after which an idle connection is closed."""
    header_s: Seconds = 20.0
    """The timeout for the headers of a request, and for a TLS handshake."""
    body_stall_s: Seconds = 30.0
    """The time in which a client that uploads must send `slow_bytes_min`."""
    write_stall_s: Seconds = 60.0
    """The time in which a client that downloads must read `slow_bytes_min`."""
    slow_bytes_min: Positive = 16 * KIB
    """A client that transfers less in that time is disconnected."""
    unread_bytes_max: Positive = 128 * MIB
    """Memory for request bodies that have arrived but are not read yet."""


class Limits(HttpLimits, frozen=True):
    """Bounds on what clients can make a node hold or wait for."""

    lame_duck_s: Annotated[float, Range(0), Derived(f"`{LAME_DUCK_S:g}`; `0` for a cluster of one")] = 0.0
    """How long a node still serves after SIGTERM, while its health check returns 503."""
    drain_s: Seconds = 10.0
    """How long it then waits for requests to finish."""
    request_s: Seconds = 5.0
    """How long a request may wait for its quorum, or for memory."""
    read_leases: bool = True
    """Read buckets, identities and uploads from memory under a lease. `false` costs round trips, but assumes nothing
    about the rate of this node's clock (docs/internals/decisions.md)."""
    cache_bytes: Positive = 64 * MIB
    """Memory for cached registers."""
    uploads_bytes_max: Annotated[Positive, Derived("128 MiB, or more for a higher `requests_max`")] = 128 * MIB
    """Memory for uploads in progress."""
    downloads_bytes_max: Positive = 128 * MIB
    """Memory for downloads in progress."""
    documents_bytes_max: Annotated[int, Range(32 * MIB, 2**50)] = 128 * MIB  # S3's largest documents need the minimum
    """Memory for what requests hold whole: JSON, XML, gRPC messages and listings. An account gets a quarter.
    Requests to volumes have as much again."""
    documents_wait_s: Seconds = 20.0
    """How long a request may wait for that memory."""
    workers_max: Positive = 4
    """Worker processes for Select, the catalog and sharing. An account gets half."""
    worker_bytes_max: Annotated[int, Range(384 * MIB, 2**50)] = 512 * MIB  # its libraries need the minimum
    """Memory of each worker process."""
    worker_s: Seconds = 50.0  # SDKs wait 60 s for a response
    """The timeout of a job in a worker; ten times as much to compact or filter a table."""

    @property
    def http(self) -> HttpLimits:
        """Those of the HTTP layer alone."""
        return msgspec.convert(msgspec.structs.asdict(self), HttpLimits)

    def validated(self, source: Source) -> Self:
        least = 2 * INLINE_BODY_BYTES_MAX * self.requests_max
        if source.has("uploads_bytes_max") and self.uploads_bytes_max < least:
            remedy = f"slow clients could use it up: for requests_max {self.requests_max} use {least} or more"
            source.error("uploads_bytes_max", self.uploads_bytes_max, remedy)
        return msgspec.structs.replace(self, uploads_bytes_max=max(least, self.uploads_bytes_max))
