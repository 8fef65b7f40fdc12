"""The origins of buckets as one node sees them: their definitions, credentials, clients and traffic."""

import asyncio
import dataclasses
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace
from prometheus_client import Metric

from impl.base.background import Job
from impl.base.errors import AmberioError, KeyUnavailable, NegativeResponse, OriginRefused, OriginUnavailable
from impl.base.model import BUCKETS_START, attribute
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter
from impl.origin.definition.configured import configured_key, default_origin
from impl.origin.definition.origin import (
    ALL_BUCKETS,
    SEALED_KEY,
    SITE_START,
    AccessKey,
    Location,
    Origin,
    StoredKey,
    origin_of,
)
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.link import PROBE, OriginLink, link_metrics
from impl.origin.remote.client.probe import write_denial
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.connector import Connector
from impl.origin.remote.environment import OriginEnvironment

PROBE_S: Final = 5.0
PROBE_SUFFIX: Final = ".amberio-probe"

Unseal = Callable[[str, str], bytes]
"""A function that decrypts a sealed secret, given the sealed text and its context; see `ClusterKeys.open`."""


class Origins(Job):
    """A node's access to the records, credentials, clients and health of all origins.

    Methods name an origin by the bucket that it is attached to, and the default origin by ALL_BUCKETS.
    """

    def __init__(
        self,
        context: NodeContext,
        environment: OriginEnvironment,
        registers: ObjectWriter,
        unseal: Unseal,
    ) -> None:
        self._clock = context.clock
        self.connector = Connector(environment, context.clock, context.random)
        self.default = default_origin(context.settings)
        self._configured_key = configured_key(context.settings)
        self._registers = registers
        self._unseal = unseal
        self._directories = context.directories
        self.links: dict[str, OriginLink] = {}
        self._followers: list[Callable[[OriginLink], None]] = []
        self.event_queues: dict[str, str] = {}
        """The URL of each bucket's event queue, as of the last call of `note`."""
        self.pinned: set[str] = set()
        """The buckets that have pins, as of the last call of `note`."""
        self.is_any_attached = asyncio.Event()

    def taken_locations(self) -> Iterator[tuple[str, Location]]:
        """Yield (description, location) for the default origin and each disk, to check new origins for overlaps."""
        if self.default is not None:
            yield "the default origin", without_links(self.default.location)
        for disk in self._directories.by_number.values():
            yield f"disk {disk.number} of this node", without_links(Location(directory=str(disk.path)))

    def follow_links(self, on_link: Callable[[OriginLink], None]) -> None:
        """Call a function with each link that exists, and with each later one."""
        self._followers.append(on_link)
        for link in self.links.values():
            on_link(link)

    def link(self, bucket: str) -> OriginLink:
        """Return the breaker and the counters of a bucket's origin."""
        if bucket not in self.links:
            self.links[bucket] = OriginLink(self._clock, bucket)
            for on_link in self._followers:
                on_link(self.links[bucket])
        return self.links[bucket]

    async def of(self, bucket: str) -> Origin | None:
        """Return a bucket's own origin, or None if it has none. ALL_BUCKETS gives the default origin.

        The bucket is usually read from memory. Raises NoQuorum if it cannot be read.
        """
        if bucket == ALL_BUCKETS:
            return self.default
        self.note(bucket, origin := origin_of(await self._registers.head(BUCKETS_START + bucket)))
        return origin

    def note(self, bucket: str, origin: Origin | None) -> None:
        """Record the origin that a bucket's register has just shown, or None if it has none, for background jobs."""
        if origin is not None:
            self.is_any_attached.set()
        (self.pinned.add if origin and origin.pins else self.pinned.discard)(bucket)
        if origin is not None and origin.event_queue_url:
            self.event_queues[bucket] = origin.event_queue_url
        else:
            self.event_queues.pop(bucket, None)

    async def current_client(self, bucket: str, origin_id: str) -> OriginClient:
        """Return a client for a bucket's origin, provided that the origin still has the id `origin_id`.

        Raises OriginUnavailable if the bucket has been detached from that origin, and the errors of `of` and `client`.
        """
        if (origin := await self.of(bucket)) is None or origin.id != origin_id:
            raise OriginUnavailable(f"the bucket {bucket} has just been detached from its origin; try again")
        return await self.client(bucket, origin)

    async def client(self, bucket: str, origin: Origin) -> OriginClient:
        """Return a client with an origin's current credentials, to be used for the next few requests.

        Raises OriginUnavailable, KeyUnavailable or NoQuorum if the credentials cannot be obtained.
        """
        try:
            return await self.connector.client(origin, await self.key_of(origin), self.link(bucket))
        except (OriginUnavailable, KeyUnavailable) as error:
            self.link(bucket).note_outage(str(error))
            raise

    def open(self, bucket: str, current: Callable[[], Origin], *, was_there: bool = True) -> RemoteBucket:
        """Return an exclusive origin as a bucket of objects, which the caller must close. This sends no request.

        `current` returns the origin's latest record, from which each request takes its credentials. If `was_there` is
        true, an empty directory counts as a missing mount, and is not made into an origin.
        """
        return self.connector.open_with(
            current, self.link(bucket), lambda: self.client(bucket, current()), was_there=was_there
        )

    async def open_former(self, origin: Origin) -> RemoteBucket:
        """Return an exclusive origin that this cluster is leaving, as a bucket which the caller must close.

        A former default origin gets the key of the present one, but only at the same endpoint. Raises the errors of
        `key_of`.
        """
        if origin.credentials != "configuration" or origin.location.directory:
            return self.connector.open(origin, await self.key_of(origin))
        if (
            not (self._configured_key and self.default)
            or self.default.location.endpoint_url != origin.location.endpoint_url
        ):
            raise OriginUnavailable("the configuration no longer has the origin's key")
        return self.connector.open(origin, self._configured_key)

    async def key_of(self, origin: Origin) -> AccessKey | None:
        """Return an origin's stored or configured access key, or None if it is anonymous or uses the machine's.

        Raises:
            OriginUnavailable: The stored key has been replaced.
            KeyUnavailable: The stored key cannot be decrypted.
            NoQuorum: The key's register cannot be read.
        """
        if not isinstance(origin.credentials, StoredKey):
            is_default = self.default and (origin.id, origin.location) == (self.default.id, self.default.location)
            return self._configured_key if is_default else None
        head = await self._registers.head(origin.credentials.path)
        if head is None or head.deleted:
            raise OriginUnavailable("the origin's credentials have been replaced; try again, or set them again")
        opened = self._unseal(attribute(head.attributes, SEALED_KEY), origin.credentials.path)
        return msgspec.json.decode(opened, type=AccessKey)

    def trouble(self) -> str | None:
        """Return a message that names one unusable origin and the reason, or None if all origins can be used."""
        troubled = (link for link in self.links.values() if link.traffic.trouble)
        return next((f"{link.traffic.trouble} (bucket {link.name})" for link in troubled), None)

    async def probe(self, bucket: str, origin: Origin) -> None:
        """Test an origin, so that its link shows whether it can be used now."""
        link = self.link(bucket)
        try:
            async with asyncio.timeout(PROBE_S):
                if origin.location.directory:
                    await self._list_once(bucket, origin)
                else:
                    client = await self.client(bucket, origin)
                    await _probe_writes(client)
                    await _probe_store(client)
        except OriginRefused:
            link.note_probes_denied()
        except NegativeResponse:
            pass
        except (AmberioError, TimeoutError) as error:
            link.note_outage(str(error) or f"it has not answered within {PROBE_S:g} s")

    async def probe_failed(self) -> None:
        """Probe each S3 origin whose last request has failed. `OriginMonitor` does that for directories."""

        async def probe(bucket: str) -> None:
            with suppress(AmberioError):  # the bucket cannot be read now
                if (origin := await self.of(bucket)) is None:
                    self.links.pop(bucket, None)
                elif self.link(bucket).needs_probe and origin.in_use and not origin.location.directory:
                    await self.probe(bucket, origin)

        if failed := [bucket for bucket, link in self.links.items() if link.needs_probe or link.traffic.trouble]:
            await asyncio.gather(*map(probe, failed))

    async def close(self) -> None:
        for link in self.links.values():
            link.breaker.cancel_probes()
        await self.connector.close()

    def collect(self) -> Iterator[Metric]:
        return link_metrics(list(self.links.values()))

    async def _list_once(self, bucket: str, origin: Origin) -> None:
        origin_bucket = self.open(bucket, lambda: origin)
        try:
            await origin_bucket.sample(origin.location.prefix)
        finally:
            await origin_bucket.close()


def without_links(location: Location) -> Location:
    """Return a location whose directory, if it has one, is named without symbolic links."""
    return replace(location, directory=os.path.realpath(location.directory)) if location.directory else location


async def _probe_writes(client: OriginClient) -> None:
    """After a client's write was denied, find out whether the origin denies all writes or only some keys.

    A policy may deny the usual key of test writes too. The second test is therefore beside a key that was written.
    """
    if not client.link.is_write_denied:
        return
    denial = await write_denial(client) if client.origin.is_shared and not client.origin.is_read_only else None
    if denial and (written := client.link.last_written) and written[0].id == client.origin.id:
        denial = await write_denial(client, written[1] + PROBE_SUFFIX)
    client.link.note_writes(denial)


async def _probe_store(client: OriginClient) -> None:
    """Read a key that has no object. If the cluster may not do that, read an object that it was allowed to use."""
    try:
        (await client.send(OriginRequest("GET", SITE_START + "absent", operation=PROBE), is_streamed=True)).close()
    except OriginRefused:
        if (allowed := client.link.last_allowed) is None or allowed[0].id != client.origin.id:
            raise
        origin, key = allowed
        await dataclasses.replace(client, origin=origin).send(OriginRequest("HEAD", key, operation=PROBE))
