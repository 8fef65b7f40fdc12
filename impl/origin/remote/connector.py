"""Turns the record of an origin into a client or a bucket. Nodes and commands open all origins here."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from impl.base.environment import Clock, Random, RealClock, RealRandom
from impl.base.errors import OriginUnavailable
from impl.config.settings import Settings
from impl.origin.definition.configured import configured_key, default_origin
from impl.origin.definition.origin import AccessKey, Origin
from impl.origin.remote.bucket.directory import DirectoryBucket
from impl.origin.remote.bucket.interface import BucketBackend
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.endpoints import bucket_url
from impl.origin.remote.client.link import OriginLink
from impl.origin.remote.client.transport import Transport, TransportError
from impl.origin.remote.environment import OriginEnvironment, origin_environment

USUAL_READ_TIMEOUT_S: Final = 30.0
"""The default of `--read-timeout`, which `OriginLimits.attempt_s` allows for."""


class Connector:
    """A factory for the clients and buckets of origins, which all share one HTTP transport.

    The transport is opened at its first use. Close the buckets before the connector.
    """

    def __init__(self, environment: OriginEnvironment, clock: Clock, random: Random) -> None:
        self._environment = environment
        self._clock = clock
        self._random = random
        self._transport: Transport | None = None
        self._opening = asyncio.Lock()

    async def client(self, origin: Origin, key: AccessKey | None, link: OriginLink | None = None) -> OriginClient:
        """Return a client for the next few requests to an S3 origin.

        Args:
            key: The origin's access key. It is None if the origin is anonymous, or uses this machine's credentials.
            link: The link on which the requests are counted. By default they get one of their own.

        Raises:
            OriginUnavailable: The machine has no credentials, its certificates cannot be read, or AWS does not
                have the endpoint that it asks for.
        """
        try:
            transport = self._transport or await self._open_transport()
            if origin.credentials == "environment" and (key := await transport.default_key()) is None:
                raise OriginUnavailable(
                    "there are no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, "
                    "or make the origin anonymous"
                )
        except TransportError as error:
            raise OriginUnavailable(str(error)) from None
        bucket_url(origin.location, variant := self._environment.variant())
        return OriginClient(origin, key, link or OriginLink(self._clock), transport, self._clock, variant)

    def open(self, origin: Origin, key: AccessKey | None, *, was_there: bool = True) -> RemoteBucket:
        """Return an origin as a bucket with a fixed access key and its own counters. This sends no request.

        `key` is None if the origin is anonymous, or uses this machine's credentials. If `was_there` is true, an empty
        directory counts as a missing mount, and is not made into an origin.
        """
        link = OriginLink(self._clock)
        return self.open_with(lambda: origin, link, partial(self.client, origin, key, link), was_there=was_there)

    def open_with(
        self,
        current: Callable[[], Origin],
        link: OriginLink,
        connect: Callable[[], Awaitable[OriginClient]],
        *,
        was_there: bool,
    ) -> RemoteBucket:
        """Return an origin as a bucket whose keys include the origin's prefix. This sends no request.

        `current` returns the origin's latest record, and `connect` the client for each request to an S3 origin. An
        empty directory is made into an origin only if `was_there` is false. Otherwise it counts as a missing mount.
        """
        origin, limits = current(), self._environment.limits
        backend: BucketBackend
        if directory := origin.location.directory:
            backend = DirectoryBucket(self._environment.open_tree(Path(directory), was_there), link, self._clock)
        else:
            from impl.origin.remote.bucket.s3 import (
                S3Bucket,
            )  # lazy import: botocore is slow, and a node may have no origin

            backend = S3Bucket(origin, connect)
        if origin.read_timeout_s > USUAL_READ_TIMEOUT_S:
            limits = dataclasses.replace(limits, attempt_s=max(limits.attempt_s, 2 * origin.read_timeout_s))
        return RemoteBucket(backend, link, limits, self._clock, self._random, current)

    async def close(self) -> None:
        """Close the connections to all origins."""
        if self._transport is not None:
            await self._transport.close()

    async def _open_transport(self) -> Transport:
        async with self._opening:
            self._transport = self._transport or await self._environment.open_transport()
        return self._transport


@asynccontextmanager
async def machine_connector() -> AsyncIterator[Connector]:
    """Yield a connector for a command that reaches origins without a node."""
    connector = Connector(origin_environment(), RealClock(), RealRandom())
    try:
        yield connector
    finally:
        await connector.close()


@asynccontextmanager
async def open_default_origin(settings: Settings) -> AsyncIterator[tuple[RemoteBucket, str]]:
    """Open the default origin for a command that runs without a node, and yield its bucket and key prefix.

    The settings must define a default origin.
    """
    origin = default_origin(settings)
    assert origin is not None
    async with machine_connector() as connector:
        origin_bucket = connector.open(origin, configured_key(settings))
        try:
            yield origin_bucket, origin.location.prefix
        finally:
            await origin_bucket.close()
