"""The origins of buckets as one node sees them: their definitions, credentials, clients and traffic."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final

import msgspec
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import Job
from impl.base.errors import AmberioError, OriginUnavailable
from impl.base.model import BUCKETS_START, attribute
from impl.base.s3_errors import OriginRefusal
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter
from impl.origin.client.client import OriginClient, OriginLink
from impl.origin.client.requests import OriginRequest
from impl.origin.client.transport import Transport, TransportError
from impl.origin.definition import SEALED_KEY, AccessKey, Origin, StoredKey, origin_of
from impl.origin.disk.store import CacheStore
from impl.origin.environment import OriginEnvironment

PROBE_S: Final = 5.0

Unseal = Callable[[str, str], bytes]
"""See `ClusterKeys.open`."""


class Origins(Job):
    """`links` has what the requests for each bucket share, by its name."""

    def __init__(
        self,
        context: NodeContext,
        environment: OriginEnvironment,
        registers: ObjectWriter,
        unseal: Unseal,
        store: CacheStore,
    ) -> None:
        self._clock = context.clock
        self._open_transport = environment.open_transport
        self._registers = registers
        self._unseal = unseal
        self._store = store
        self._transport: Transport | None = None
        self._opening = asyncio.Lock()
        self.links = defaultdict[str, OriginLink](lambda: OriginLink(self._clock))

    async def of(self, bucket: str) -> Origin | None:
        """The current origin of a bucket, usually from memory. Raises NoQuorum."""
        if (origin := origin_of(await self._registers.head(BUCKETS_START + bucket))) is not None:
            self._store.pin(origin.id, origin.pins)
        return origin

    async def current_client(self, bucket: str, origin_id: str) -> OriginClient:
        """The client for a bucket, provided that it still has this origin. Raises what `of` and `client` do."""
        if (origin := await self.of(bucket)) is None or origin.id != origin_id:
            raise OriginUnavailable(f"the bucket {bucket} has just been detached from its origin; try again")
        return await self.client(bucket, origin)

    async def client(self, bucket: str, origin: Origin) -> OriginClient:
        """A client for the next few requests. Raises what `credentials` does."""
        return await self.client_with(origin, await self.credentials(origin), self.links[bucket])

    async def client_with(self, origin: Origin, key: AccessKey | None, link: OriginLink) -> OriginClient:
        """The same for an origin that is not recorded yet. Raises OriginUnavailable."""
        return OriginClient(origin, key, link, self._transport or await self._opened(), self._clock)

    async def credentials(self, origin: Origin) -> AccessKey | None:
        """The key to sign with now; None if anonymous. Raises OriginUnavailable, KeyUnavailable, NoQuorum."""
        if origin.credentials == "anonymous":
            return None
        if isinstance(origin.credentials, StoredKey):
            head = await self._registers.head(origin.credentials.path)
            if head is None or head.deleted:
                raise OriginUnavailable("the origin's credentials have been replaced; try again, or set them again")
            opened = self._unseal(attribute(head.attributes, SEALED_KEY), origin.credentials.path)
            return msgspec.json.decode(opened, type=AccessKey)
        try:
            key = await (await self._opened()).default_key()
        except TransportError as error:
            raise OriginUnavailable(str(error)) from None
        if key is None:
            raise OriginUnavailable(
                "the node has no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, "
                "or make the origin anonymous"
            )
        return key

    async def probe(self, bucket: str, origin: Origin) -> None:
        """Bring `Traffic.trouble` up to date. A refusal is an answer: the key may be limited to a prefix."""
        traffic = self.links[bucket].traffic
        try:
            async with asyncio.timeout(PROBE_S):
                await (await self.client(bucket, origin)).call(OriginRequest("HEAD"))
        except OriginRefusal:
            pass
        except (AmberioError, TimeoutError) as error:
            traffic.trouble = traffic.trouble or str(error) or f"it has not answered within {PROBE_S:g} s"

    async def close(self) -> None:
        if self._transport is not None:
            await self._transport.close()

    def collect(self) -> Iterator[Metric]:
        traffic = {(bucket,): link.traffic for bucket, link in self.links.items()}.items()
        yield metrics.CACHE_READS.by({labels: its.reads for labels, its in traffic})
        yield metrics.CACHE_READ_BYTES.by({labels: its.read_bytes for labels, its in traffic})
        yield metrics.CACHE_MISSES.by({labels: its.misses for labels, its in traffic})
        yield metrics.CACHE_MISSED_BYTES.by({labels: its.missed_bytes for labels, its in traffic})
        yield metrics.CACHE_STALE_READS.by({labels: its.stale_reads for labels, its in traffic})
        yield metrics.CACHE_FETCHES.by({labels: its.fetches for labels, its in traffic})
        yield metrics.CACHE_FETCHED_BYTES.by({labels: its.fetched_bytes for labels, its in traffic})
        yield metrics.ORIGIN_UP.by({labels: its.trouble is None for labels, its in traffic})
        yield metrics.ORIGIN_REQUESTS.by({labels: its.requests for labels, its in traffic})
        yield metrics.ORIGIN_SENT_BYTES.by({labels: its.sent_bytes for labels, its in traffic})

    async def _opened(self) -> Transport:
        async with self._opening:
            try:
                self._transport = self._transport or await self._open_transport()
            except TransportError as error:
                raise OriginUnavailable(str(error)) from None
        return self._transport
