"""The sections that bound what a node holds and waits for."""

from typing import Annotated, Final, Self

import msgspec

from impl.base.model import INLINE_BODY_BYTES_MAX, PART_BYTES
from impl.config.schema import GIB, KIB, MIB, Agreed, Derived, Positive, Range, Seconds, Section
from impl.config.source import Source

LAME_DUCK_S: Final = 7.0
"""More than HAProxy's three failed checks, 2 s apart, and less than the 10 s after which Docker kills a container."""

_PageSize = Annotated[int, Range(2, 1000)]
_Concurrency = Annotated[int, Range(1, 1024)]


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
    http_workers: Annotated[int, Range(1, 64)] = 1
    """Processes that serve S3's clients; with 1, the node's own (docs/operate/workers.md). `--workers` overrides it."""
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


class AdvancedSettings(Section, frozen=True):
    """Internal page sizes, batch sizes, concurrency and queue lengths. They rarely need a change.

    With other values a node is slower, uses more memory, or sheds load sooner. The simulator runs with very small ones.
    """

    part_bytes: Annotated[int, Range(INLINE_BODY_BYTES_MAX + 1, PART_BYTES), Agreed()] = PART_BYTES
    """The size of the parts of a large body. Its ETag depends on this, so a retry at another node needs the same."""
    piece_bytes: Annotated[int, Range(16 * KIB, 256 * KIB)] = 256 * KIB
    """How much of a part is sent at a time. A slow client's piece does not count against `limits`."""
    write_buffer_bytes: Annotated[int, Range(1, 256 * KIB)] = 256 * KIB
    """How much is combined into one write, to a link between nodes or to the trace."""
    scan_bytes_max: Annotated[int, Range(256, 8 * MIB)] = 8 * MIB
    """The encoded heads in one node's response to a scan; a quarter of it during a move."""
    scan_deletions_max: Annotated[int, Range(2, 10_000)] = 10_000
    """The deletions in one scan that are not known to be on a write quorum. So many exist only after an outage."""
    long_head_bytes: Annotated[int, Range(1, MIB)] = 8 * KIB
    """SQLite reads a page with a longer head row by row. From half this size, unneeded versions are not decoded."""
    list_page_paths: _PageSize = 1000
    """The page size of the lists that the server makes for itself."""
    seek_page_paths: _PageSize = 64
    """The page size while a list skips common prefixes. Reading this many costs about as much as one more request."""
    head_versions_max: Annotated[int, Range(1, 1000)] = 8
    """The versions in a head. With more, the older ones move to registers of their own."""
    versions_page_paths: _PageSize = 100
    """The page size of a list of versions, since a head with many versions is large."""
    scan_page_rows: _PageSize = 500
    """Rows read at a time by garbage collection, eviction and conversion, which act on few of them."""
    job_page_rows: _PageSize = 256
    """Rows read at a time by write-back, lifecycle and other jobs that may act on each."""
    verify_page_rows: _PageSize = 64
    """Rows read at a time with their bodies, by scrubbing and moves. A client's uncached read waits behind them."""
    repair_batch: _PageSize = 1000
    """Paths that replicas compare or recover at a time, and missing parts that one pass fetches."""
    local_slots_batch: _Concurrency = 64
    """Slots whose files a node lists at a time on its own disks."""
    remote_slots_batch: _Concurrency = 16
    """Slots whose files a node lists at a time on other nodes."""
    parts_batch: Positive = 100_000
    """Parts that garbage collection and eviction consider for each scan of all registers."""
    stripes_batch: Annotated[int, Range(1, 50_000)] = 50_000
    """Stripes in one request, for which a replica scans all its registers."""
    conversion_batch: _Concurrency = 128
    """Parts converted for each write of the head; fewer at a low rate, as only the grace period protects them."""
    delivery_batch: Positive = 200
    """Changes of one key that a pass delivers, so that a busy key does not delay the others."""
    commit_batch: Positive = 1024
    """Steps in one group commit."""
    checkpoint_batch: Positive = 64
    """Records or commits in the journal at which the engine `files` makes a checkpoint. Commits wait for it."""
    rounds_batch: Annotated[int, Range(2, 2**20)] = 100_000
    """Ballot rounds that are reserved with one durable write."""
    read_concurrency: _Concurrency = 32
    """Paths read concurrently from a quorum, by a move or by a list whose replicas disagree."""
    job_concurrency: _Concurrency = 16
    """Concurrent operations of a rebuild, an import, an eviction, and the removal of tombstones or uploads."""
    heal_concurrency: _Concurrency = 8
    """Paths healed concurrently. More would hardly heal faster, and would slow down clients."""
    part_concurrency: _Concurrency = 4
    """Parts in progress on one link between nodes, and stripes repaired concurrently."""
    delivery_concurrency: _Concurrency = 8
    """Keys delivered concurrently to one target. After as many failures, a bucket waits for the next pass."""
    lifecycle_concurrency: _Concurrency = 4
    """Objects that lifecycle rules change concurrently."""
    path_queue_max: Positive = 256
    """Requests that may wait for one path. Like all queues, it refuses further ones."""
    peer_queue_max: Positive = 8192
    """Requests to one other node that may wait for a response."""
    accept_queue_max: Positive = 1024
    """Heads that may wait at a replica for their parts."""
    commit_queue_max: Positive = 8192
    """Steps that may wait for a commit on one disk."""
    read_queue_max: Positive = 8192
    """Uncached paths that may wait to be read from one disk; more than `job_concurrency`."""
    replica_lag_bytes_max: Positive = 32 * MIB
    """Parts in flight to one replica. Once a quorum has a part, a replica above this is skipped."""
    leases_max: Positive = 16_384
    """Paths for which a node keeps the fast path of writes, and paths on which it grants read leases."""
    lease_bytes_max: Positive = 32 * MIB
    """Memory for the inline bodies of paths on the fast path."""
    read_leases_max: Positive = 1024
    """Read leases that a node holds. Each may keep an inline body in memory."""
    read_repairs_max: Positive = 256
    """Read repairs in progress. Anti-entropy finds the paths of any others."""
    hints_max: Positive = 10_000
    """Queued hints about damaged stripes, bodies to convert, or chosen deletions. Scans find any others."""
    shipment_timers_max: Positive = 10_000
    """Paths for which write-back tracks a delay or a retry."""
    grace_timers_max: Positive = 200_000
    """Tombstones, unreferenced parts and unfinalized shipments, each, whose grace period runs. Others wait."""
    shard_timers_max: Positive = 100_000
    """The same for unreferenced shards."""
    recent_parts_max: Positive = 100_000
    """Parts whose last use is tracked for eviction. Others count as unused since the start."""
    checksum_block_bytes: Annotated[int, Range(512, MIB)] = 64 * KIB
    """The blocks by which a range of a part is verified, once the whole part has been."""
    checksum_parts_max: Positive = 8192
    """Parts whose block checksums are cached: by default about 10 MiB for 64 GiB."""
    hot_pieces_bytes_max: Annotated[int, Range(0, 2**50)] = 64 * MIB
    """Memory for verified pieces of parts that are read repeatedly. With 0, every read goes to the disk."""
    shard_lookups_max: Annotated[int, Range(0, 2**20)] = 32
    """To find more stripes than this, a node lists their directory first."""
    eviction_failures_max: Positive = 64
    """An eviction pass ends once the origin has failed to confirm this many paths."""
    cache_page_bytes: Annotated[int, Range(256, 64 * KIB), Agreed()] = 64 * KIB
    """The unit in which objects at an origin are fetched and cached."""
    cache_block_pages: Annotated[int, Range(1, 64), Agreed()] = 64
    """The pages in a block: what one node caches of an object, and the most that one request fetches."""
    cache_row_bytes_max: Positive = 128 * KIB
    """A longer run of cached pages gets a file. In a row of SQLite it is written twice, and synced."""
    cache_read_ahead_blocks: _Concurrency = 8
    """Blocks that are fetched concurrently for one sequential reader."""
    cache_memory_bytes: Positive = 16 * MIB
    """Memory for recently used cache entries and single pages."""
    cache_metadata_bytes_min: Positive = 256 * 1024
    """Metadata of objects at exclusive origins that a node may keep, however low `cache.size_bytes` is."""
    cache_generations_max: Positive = 10_000
    """Keys of shared buckets whose generation a node tracks. All others have that of the last one dropped."""
    receiver_wait_s: Annotated[float, Range(0)] = 30.0
    """How long a dead node's slots wait for a receiver that is down. With a substitute, they are copied twice."""
    scrub_checkpoint_s: Seconds = 10.0
    """The interval at which the scrubber records its position."""

    def validated(self, source: Source) -> Self:
        if self.read_queue_max <= self.job_concurrency:
            remedy = f"a node would refuse its own rebuild; use more than job_concurrency, {self.job_concurrency}"
            source.error("read_queue_max", self.read_queue_max, remedy)
        return self


ADVANCED_DEFAULTS: Final = AdvancedSettings()
