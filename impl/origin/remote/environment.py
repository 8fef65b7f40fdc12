"""The means by which a node reaches origins. The program passes the real ones, and the simulator its own."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from impl.base.environment import RealDisk, RealRandom
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tree import DirectoryTree
from impl.origin.remote.client.endpoints import Variant, endpoint_rules
from impl.origin.remote.client.transport import Transport


@dataclass(frozen=True, kw_only=True)
class OriginEnvironment:
    """The functions by which a node reaches origins, and the limits of its requests. The simulator has its own."""

    open_transport: Callable[[], Awaitable[Transport]]
    """The function that opens the HTTP client before the first request to an S3 origin. Raises TransportError."""
    open_tree: Callable[[Path, bool], DirectoryTree]
    """Returns the files of an origin in a directory. If the flag is true, an empty directory is a missing mount."""
    variant: Callable[[], Variant] = Variant
    """Returns the kind of AWS's endpoints to use. It is called only once the transport is open."""
    limits: OriginLimits = field(default_factory=OriginLimits)
    """The time-outs, retries and part sizes of requests to exclusive origins. The simulator draws smaller ones."""


def origin_environment() -> OriginEnvironment:
    """Return the `OriginEnvironment` that uses this machine's real network and file system."""
    return OriginEnvironment(
        open_transport=partial(asyncio.to_thread, _load_transport),
        open_tree=lambda root, was_there: DirectoryTree(root, RealDisk(), RealRandom(), was_there),
        variant=_machine_variant,
    )


def _load_transport() -> Transport:
    from impl.origin.remote.bucket.s3 import service_model  # lazy imports: they are slow, and a node may have no origin
    from impl.origin.remote.client.http import HttpTransport

    service_model()
    endpoint_rules()
    _machine_variant()
    return HttpTransport()


def _machine_variant() -> Variant:
    from impl.origin.remote.client.http import machine_variant

    return machine_variant()
