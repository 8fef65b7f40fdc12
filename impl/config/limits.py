"""The configuration sections that limit a node's memory, concurrency, queues and waiting times."""

from typing import Annotated, Final, Self

import msgspec

from impl.base.model import INLINE_BODY_BYTES_MAX, PART_BYTES
from impl.config.schema import GIB, KIB, MIB, Agreed, Derived, Positive, Range, Seconds, Section
from impl.config.source import Source

LAME_DUCK_S: Final = 7.0
"""The default time for which a node of a larger cluster keeps serving after SIGTERM.

The time covers three failed health checks of HAProxy, 2 s apart, and is less than the 10 s after which Docker kills a
container.
"""

_PageSize = Annotated[int, Range(2, 1000)]
_Concurrency = Annotated[int, Range(1, 1024)]


class HttpLimits(Section, frozen=True):
    """The limits that the HTTP layer enforces."""

    header_bytes_max: Positive = 32 * KIB
    """The maximum total size of a request's headers."""
    request_line_bytes_max: Positive = 8 * KIB
    """The maximum size of a request's first line, which contains the URL."""
    object_bytes_max: Positive = 5 * 1024 * GIB
    """The maximum size of an object."""
    connections_max: Positive = 4096
    """The maximum number of open connections to a node.

    At the limit, a new connection replaces the one that has been idle longest. If none is idle, the new connection gets
    503 SlowDown.
    """
    connections_per_address_max: Positive = 512
    """The maximum number of open connections from one client address, enforced like `connections_max`.

    Raise it if clients connect through a proxy.
    """
    requests_max: Positive = 1024
    """The maximum number of requests that a node serves concurrently.

    At the limit, the node either ends the slowest request of the address that has the most, or refuses the new request
    with 503 SlowDown.
    """
    idle_s: Seconds = 75.0
    """The time after which an idle connection is closed."""
    header_s: Seconds = 20.0
    """The timeout for receiving the headers of a request, and for completing a TLS handshake."""
    body_stall_s: Seconds = 30.0
    """The period in which an uploading client must send at least `slow_bytes_min`, or be disconnected."""
    write_stall_s: Seconds = 60.0
    """The period in which a downloading client must read at least `slow_bytes_min`, or be disconnected."""
    slow_bytes_min: Positive = 16 * KIB
    """The minimum that a client must upload per `body_stall_s`, or download per `write_stall_s`, to stay connected."""
    unread_bytes_max: Positive = 128 * MIB
    """The maximum memory for request bodies that the node has received but not yet processed."""


class Limits(HttpLimits, frozen=True):
    """The limits on the connections, memory and time that clients can use on each node."""

    lame_duck_s: Annotated[float, Range(0), Derived(f"`{LAME_DUCK_S:g}`; `0` for a cluster of one")] = 0.0
    """The time for which a node keeps serving after SIGTERM.

    Its health check returns 503 meanwhile, so that load balancers can move clients to other nodes.
    """
    drain_s: Seconds = 10.0
    """The time for which a stopping node, after `lame_duck_s`, lets requests finish before it cuts connections."""
    request_s: Seconds = 5.0
    """The maximum time for which a request waits for a quorum of replicas, or for memory to transfer a body."""
    read_leases: bool = True
    """Whether the node caches the metadata of buckets, identities and uploads under short leases.

    With `false`, requests need more round trips to other nodes, but nothing depends on the rate of this node's clock
    (docs/internals/architecture.md#design-decisions).
    """
    cache_bytes: Positive = 64 * MIB
    """The memory for caching the metadata and small bodies that are stored on this node's disks.

    For the cache of origins, see `cache.size_bytes`.
    """
    uploads_bytes_max: Annotated[Positive, Derived("128 MiB, or more for a higher `requests_max`")] = 128 * MIB
    """The maximum memory for all uploads in progress. It must be at least 128 KiB times `requests_max`."""
    downloads_bytes_max: Positive = 128 * MIB
    """The maximum memory for all downloads in progress."""
    documents_bytes_max: Annotated[int, Range(32 * MIB, 2**50)] = 128 * MIB  # S3's largest documents need the minimum
    """The maximum memory for data that cannot be streamed: JSON, XML, gRPC messages and listings.

    An account's share is a quarter. Requests to block volumes have a separate budget of the same size.
    """
    documents_wait_s: Seconds = 20.0
    """The maximum time for which a request waits for memory under `documents_bytes_max`."""
    http_workers: Annotated[int, Range(1, 64)] = 1
    """The number of processes that serve a node's S3 clients (docs/operate/deploy.md#use-more-cores).

    With 1, the node's own process serves them. The option `--workers` overrides this setting.
    """
    workers_max: Positive = 4
    """The maximum number of processes that run jobs for S3 Select, the Iceberg catalog and Delta Sharing.

    An account may use half of them.
    """
    worker_bytes_max: Annotated[int, Range(384 * MIB, 2**50)] = 512 * MIB  # its libraries need the minimum
    """The memory limit of each process that runs queries and table jobs (see `workers_max`)."""
    worker_s: Seconds = 50.0  # SDKs wait 60 s for a response
    """The time limit of a query or table job. Compacting or filtering a table may take ten times as long."""

    @property
    def http(self) -> HttpLimits:
        """The subset of these limits that the HTTP layer enforces."""
        return msgspec.convert(msgspec.structs.asdict(self), HttpLimits)

    def validated(self, source: Source) -> Self:
        least = 2 * INLINE_BODY_BYTES_MAX * self.requests_max
        if source.has("uploads_bytes_max") and self.uploads_bytes_max < least:
            remedy = f"slow clients could use it up: for requests_max {self.requests_max} use {least} or more"
            source.error("uploads_bytes_max", self.uploads_bytes_max, remedy)
        return msgspec.structs.replace(self, uploads_bytes_max=max(least, self.uploads_bytes_max))


class AdvancedSettings(Section, frozen=True):
    """Internal page sizes, batch sizes, concurrency limits and queue lengths, which rarely need to be changed.

    Other values can make a node slower, use more memory, or refuse requests sooner. The simulator runs with very small
    values. Terms such as head, part and slot are explained in docs/reference/glossary.md.
    """

    part_bytes: Annotated[int, Range(INLINE_BODY_BYTES_MAX + 1, PART_BYTES), Agreed()] = PART_BYTES
    """The size of the parts into which a large body is split for storage.

    The body's ETag depends on this size, so a write that is retried at another node needs the same value there.
    """
    piece_bytes: Annotated[int, Range(16 * KIB, 256 * KIB)] = 256 * KIB
    """The amount of a part that is sent at a time.

    The piece that a slow client is reading does not count against the memory limits in `limits`.
    """
    write_buffer_bytes: Annotated[int, Range(1, 256 * KIB)] = 256 * KIB
    """The maximum amount of data that is combined into one write to a link between nodes or to the trace."""
    scan_bytes_max: Annotated[int, Range(256, 8 * MIB)] = 8 * MIB
    """The maximum size of the encoded heads that one node returns for a page of a listing.

    Scans for moving slots use a quarter of this size.
    """
    scan_deletions_max: Annotated[int, Range(2, 10_000)] = 10_000
    """The maximum number of unconfirmed deletions in one scan for a listing.

    A deletion is unconfirmed until it is known to be on a write quorum, so large numbers occur only after an outage.
    """
    long_head_bytes: Annotated[int, Range(1, MIB)] = 8 * KIB
    """The size of a head above which the `sqlite` engine reads a listing's page row by row instead of in bulk.

    In heads of at least half this size, versions that are not needed are not decoded.
    """
    list_page_paths: _PageSize = 1000
    """The number of paths per page in the listings that the server makes for its own work."""
    seek_page_paths: _PageSize = 64
    """The number of paths per page while a listing skips over common prefixes.

    Reading the default number costs about as much as one more request.
    """
    head_versions_max: Annotated[int, Range(1, 1000)] = 8
    """The number of an object's versions that its head may hold before older ones move to registers of their own."""
    versions_page_paths: _PageSize = 100
    """The number of paths per page in a listing of versions. It is low because a head with many versions is large."""
    scan_page_rows: _PageSize = 500
    """The number of database rows that garbage collection, eviction and erasure-code conversion read at a time.

    These jobs act on only a few of the rows.
    """
    job_page_rows: _PageSize = 256
    """The number of database rows read at a time by jobs that may act on each, such as write-back and lifecycle.

    It is also the number of listed keys that enter the cache's index in one step.
    """
    verify_page_rows: _PageSize = 64
    """The number of database rows, with their bodies, that scrubbing and slot moves read at a time.

    A client's uncached read may have to wait behind such a page.
    """
    repair_batch: _PageSize = 1000
    """The number of paths that replicas compare or recover at a time, and of missing parts that one pass fetches."""
    local_slots_batch: _Concurrency = 64
    """The number of slots whose files a node lists at a time on its own disks."""
    remote_slots_batch: _Concurrency = 16
    """The number of slots whose files a node lists at a time on other nodes."""
    parts_batch: Positive = 100_000
    """The number of parts that garbage collection and eviction check with each scan of all registers."""
    stripes_batch: Annotated[int, Range(1, 50_000)] = 50_000
    """The maximum number of stripes (erasure-coded parts) that maintenance checks with one request.

    A replica scans all its registers for each such request.
    """
    conversion_batch: _Concurrency = 128
    """The maximum number of an object's parts that are converted to another code before its head is updated.

    At a low repair rate the batch is smaller, because only the grace period protects the new parts from garbage
    collection until then.
    """
    delivery_batch: Positive = 200
    """The maximum number of one key's changes that a pass delivers to a notification or replication target.

    The limit keeps a busy key from delaying the others.
    """
    commit_batch: Positive = 1024
    """The maximum number of register updates that are written to disk in one commit."""
    checkpoint_batch: Positive = 64
    """The number of records or commits in the journal at which the `files` engine makes a checkpoint.

    Further commits wait until the checkpoint is complete.
    """
    rounds_batch: Annotated[int, Range(2, 2**20)] = 100_000
    """The number of ballot rounds (Paxos proposal numbers) that a node reserves with one durable write."""
    read_concurrency: _Concurrency = 32
    """The number of paths that a slot move, or a listing whose replicas disagree, reads concurrently from a quorum."""
    job_concurrency: _Concurrency = 16
    """The number of concurrent operations in a rebuild, import or eviction, or in removing tombstones or uploads."""
    heal_concurrency: _Concurrency = 8
    """The number of paths whose missed writes a node fetches concurrently.

    A value above the default hardly speeds up healing, and slows down clients.
    """
    part_concurrency: _Concurrency = 4
    """The number of parts that are transferred concurrently on one link between nodes.

    It is also the number of erasure-coded parts that are repaired concurrently.
    """
    delivery_concurrency: _Concurrency = 8
    """The number of keys whose changes are delivered concurrently to one notification or replication target.

    After the same number of failures, the bucket waits for the next pass.
    """
    lifecycle_concurrency: _Concurrency = 4
    """The number of objects that lifecycle rules change concurrently."""
    path_queue_max: Positive = 256
    """The maximum number of requests that may wait for the same path. Like every queue, a full one refuses more."""
    peer_queue_max: Positive = 8192
    """The maximum number of unanswered requests on one link to another node."""
    accept_queue_max: Positive = 1024
    """The maximum number of proposed heads that may wait at a replica for the parts of their bodies to arrive."""
    commit_queue_max: Positive = 8192
    """The maximum number of register updates that may wait for a commit on one disk."""
    read_queue_max: Positive = 8192
    """The maximum number of uncached paths that may wait to be read from one disk.

    The value must be greater than `job_concurrency`.
    """
    replica_lag_bytes_max: Positive = 32 * MIB
    """The maximum total size of the parts in flight to one replica.

    Once a quorum has stored a part, a replica that is above this limit is skipped.
    """
    leases_max: Positive = 16_384
    """The maximum number of paths that a node keeps on the fast path, where a write skips the Prepare round.

    It also limits the paths on which the node grants read leases.
    """
    lease_bytes_max: Positive = 32 * MIB
    """The maximum memory for the small bodies of the paths on the fast path of writes (see `leases_max`)."""
    read_leases_max: Positive = 1024
    """The maximum number of read leases that a node holds. Each may keep a body of up to 64 KiB in memory."""
    read_repairs_max: Positive = 256
    """The maximum number of concurrent repairs of stale replicas that reads have noticed.

    Background healing repairs any others later.
    """
    hints_max: Positive = 10_000
    """The maximum length of the work queues for damaged stripes, bodies to convert, and confirmed deletions.

    Periodic scans find any work that did not fit.
    """
    shipment_timers_max: Positive = 10_000
    """The maximum number of paths for which write-back tracks a delayed or retried upload to the origin."""
    grace_timers_max: Positive = 200_000
    """The maximum number of items whose grace period a node tracks at a time.

    The limit applies separately to tombstones, unreferenced parts, and shipments that are not yet finalized. Further
    items wait.
    """
    shard_timers_max: Positive = 100_000
    """The maximum number of unreferenced shards whose grace period a node tracks at a time. Further shards wait."""
    recent_parts_max: Positive = 100_000
    """The maximum number of parts whose last use is tracked for eviction.

    All other parts count as unused since the node started.
    """
    checksum_block_bytes: Annotated[int, Range(512, MIB)] = 64 * KIB
    """The size of the blocks in which ranged reads are verified, after the whole part has been verified once."""
    checksum_parts_max: Positive = 8192
    """The maximum number of parts whose block checksums are kept in memory.

    With the defaults, about 10 MiB of memory cover 64 GiB of data.
    """
    hot_pieces_bytes_max: Annotated[int, Range(0, 2**50)] = 64 * MIB
    """The memory for caching verified pieces of parts that are read repeatedly. With 0, every read uses the disk."""
    shard_lookups_max: Annotated[int, Range(0, 2**20)] = 32
    """The maximum number of stripes whose shards a node looks up individually.

    For more, the node lists their directory first.
    """
    eviction_failures_max: Positive = 64
    """The number of objects whose copy at the origin cannot be confirmed, after which an eviction pass gives up."""
    cache_page_bytes: Annotated[int, Range(256, 64 * KIB), Agreed()] = 64 * KIB
    """The size of a page, which is the unit in which objects at an origin are fetched and cached."""
    cache_block_pages: Annotated[int, Range(1, 64), Agreed()] = 64
    """The number of cache pages in a block.

    Each block of an object is cached on one node, and one request to the origin fetches at most one block.
    """
    cache_row_bytes_max: Positive = 128 * KIB
    """The maximum size of a run of cached pages that is stored in a row of SQLite.

    A longer run gets its own file, because SQLite would write it twice and sync it.
    """
    cache_read_ahead_blocks: _Concurrency = 8
    """The maximum number of blocks that are fetched concurrently for one client that reads sequentially."""
    cache_memory_bytes: Positive = 16 * MIB
    """The memory in which the cache of origins keeps recently used pages. Its index takes up to as much again."""
    cache_metadata_bytes_min: Positive = 256 * 1024
    """The space that a node may use for metadata of objects at exclusive origins, even with a tiny cache.

    It applies however low `cache.size_bytes` is.
    """
    cache_generations_max: Positive = 10_000
    """The number of recent changes to the cache's index that a node remembers.

    Older changes are merged with those of neighbouring keys, which may keep a late page of a list out of the cache.
    """
    receiver_wait_s: Annotated[float, Range(0)] = 30.0
    """The time for which rebuilding a dead node's slots waits for an intended recipient that is down.

    After that time a substitute receives the slots, so they are eventually copied twice.
    """
    scrub_checkpoint_s: Seconds = 10.0
    """The interval at which the scrubber records its position."""

    def validated(self, source: Source) -> Self:
        if self.read_queue_max <= self.job_concurrency:
            remedy = f"a node would refuse its own rebuild; use more than job_concurrency, {self.job_concurrency}"
            source.error("read_queue_max", self.read_queue_max, remedy)
        return self


ADVANCED_DEFAULTS: Final = AdvancedSettings()
