"""The means by which a node reaches origins. The program passes the real ones, and the simulator its own."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from impl.config.tiers import ArchiveSettings
from impl.origin.bucket.interface import Archive
from impl.origin.bucket.retries import ArchiveLimits
from impl.origin.client.transport import Transport


@dataclass(frozen=True, kw_only=True)
class OriginEnvironment:
    """The functions that open origins, and the limits of requests to them."""

    open_archive: Callable[[ArchiveSettings, bool], Awaitable[Archive]]
    """The flag says whether this origin has responded before."""
    open_transport: Callable[[], Awaitable[Transport]]
    """Called before the first request to an origin."""
    limits: ArchiveLimits = field(default_factory=ArchiveLimits)
    """The time-outs, retries and part sizes of requests to exclusive origins. The simulator draws smaller ones."""
