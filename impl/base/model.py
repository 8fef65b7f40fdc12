"""The values that all parts of the server share: ballots, heads, registers, parts, slots, paths.

They are immutable, comparable, and encodable with msgspec. No rules of the protocol (`impl/protocol`), no I/O. The
terms are those of `spec/register/Register.tla`.
"""

import posixpath
import unicodedata
from collections.abc import AsyncIterator, Callable, Container, Iterable
from enum import IntEnum
from typing import Final, Literal

import msgspec
import xxhash

from impl.base.text_limits import nfc

DiskStatus = Literal["healthy", "full", "failed"]
TOTAL_SLOTS: Final = 2048
PATH_BYTES_MAX: Final = 1024
INLINE_BODY_BYTES_MAX: Final = 64 * 1024
RECORD_HEADER_BYTES: Final = 8 * 1024
"""The space for the header of a volume's journal record. It suffices even if each sector is a separate range."""
PART_BYTES: Final = 8 * 1024 * 1024
"""The maximum size of a part of a body, and the default of `advanced.part_bytes`."""
RECENT_WRITES_MAX: Final = 16
SYSTEM_START: Final = "/"
"""The prefix of internal registers, which are not objects; no client's path begins with it."""
BUCKETS_START: Final = SYSTEM_START + "b/"
"""The prefix of the buckets' registers."""
BUCKET_OWNER: Final = "owner"
"""The attribute of a bucket's register that names the account which owns the bucket."""
CONTROL_START: Final = SYSTEM_START + "c/"
"""The prefix of the registers that many requests read and few change, such as identities and encryption keys."""
UPLOADS_START: Final = SYSTEM_START + "u/"
"""The prefix of registers of unfinished uploads."""
UPLOAD_PARTS_START: Final = SYSTEM_START + "p/"
"""The prefix of registers that name the parts of an upload, in the slot of its object."""
QUOTAS_START: Final = SYSTEM_START + "q/"
"""The prefix of the registers through which the nodes divide the free quotas of buckets."""
STAGED_START: Final = SYSTEM_START + "staged/"
"""The prefix of registers that record unfinished uploads to origins."""
VOLUMES_START: Final = SYSTEM_START + "v/"
"""The prefix of the journals, maps and extents of volumes."""
JOURNALS_START: Final = VOLUMES_START + "j/"
"""The prefix of the registers of volumes' journals. One node at a time writes to each journal."""
VOLUME_OBJECTS_START: Final = VOLUMES_START + "o/"
"""The prefix of the immutable objects of volumes: their extents, and the pages of their maps."""
VOLUME_CATALOG: Final = CONTROL_START + "volumes"
"""The register that lists all volumes."""
CATALOGS_START: Final = SYSTEM_START + "i/"
"""The prefix of the Iceberg catalogs. The name of a bucket follows it."""
TRANSACTIONS_START: Final = CATALOGS_START + "_transactions/"
"""The prefix of the records of the catalogs' transactions."""
SHARES_START: Final = SYSTEM_START + "sharing/"
"""The prefix of the shares and recipients of Delta Sharing."""
VERSIONS_START: Final = SYSTEM_START + "n/"
"""The prefix of the registers of single versions, each in the slot of its object (impl/protocol/versions.py)."""
KEPT_START: Final = SYSTEM_START + "k/"
"""The prefix of the registers of spilled kept heads, each in the slot of its object (impl/protocol/order.py)."""
LOGS_START: Final = SYSTEM_START + "logs/"
"""The prefix of registers that record the `log.name` of each log in which the cluster has had a bucket."""


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """A Paxos proposal number, ordered by round and then by node id. No two proposals of a register share one.

    Round 0 is special. `Ballot(0, "")` means no ballot, and is false in a condition. `Ballot(0, node)` is a claim: the
    first proposal of a register, which its preferred node makes without asking for promises.
    """

    round: int
    node: str

    def __bool__(self) -> bool:
        return self.node != ""


NO_BALLOT: Final = Ballot(0, "")

Attributes = tuple[tuple[str, str], ...]
"""The (name, value) pairs that an API stores with an object. Lower layers interpret only the names defined here."""
STATE_START: Final = ":"
"""The prefix of attributes that hold a version's internal state, such as its lock.

No request header can set such an attribute, and a copy of the object does not inherit it.
"""
ENVELOPE: Final = STATE_START + "envelope"
"""The attribute with the metadata that is needed to decrypt a body. An origin must therefore store it too."""
STORED_BYTES: Final = STATE_START + "stored-bytes"
"""The attribute with the size of an encrypted body; a head's `size_bytes` is that of the plaintext."""
ORIGIN_ETAG: Final = STATE_START + "archived-etag"
"""The attribute with the origin's ETag of an imported body that is encrypted or a copy. Clients see `etag`."""
ORIGIN_SHA256: Final = STATE_START + "archived-sha256"
"""The attribute with the digest of an imported body, if the origin has one."""
ORIGIN_PARTS: Final = STATE_START + "origin-parts"
"""The attribute with the size and digest of each part, as JSON, of an imported version that has several parts."""
ORIGIN_ENCRYPTION: Final = STATE_START + "origin-encryption"
"""The attribute with the origin's encryption method for an imported body, followed by a space and any KMS key."""
HIDES: Final = STATE_START + "hides"
"""The attribute of a tombstone with the id of the origin that was attached at the deletion, but does not receive it."""
FOREIGN: Final = STATE_START + "foreign"
"""The attribute that marks an imported object which another writer put into an exclusive origin.

Only the register records that the cluster may replace such an object, so the register is never evicted.
"""
ORIGINAL_MS: Final = STATE_START + "original-ms"
"""The attribute with the time at which the source of an S3 replica was written. `updated_at_ms` is its arrival."""
PART_SIZES: Final = "part-sizes"
"""The attribute with the sizes of the parts of a multipart upload, run-length encoded."""
PART_CHECKSUMS: Final = STATE_START + "part-checksums"
"""The attribute with the checksums of the parts of a multipart upload."""
BODY_SLOT: Final = STATE_START + "body-slot"
"""The attribute with the slot that stores an uploaded part's bytes. That is the slot of the upload's object."""


def attribute(attributes: Attributes, name: str) -> str:
    """Return the value of the named attribute, or "" if it is absent."""
    for other, value in attributes:
        if other == name:
            return value
    return ""


def with_attribute(attributes: Attributes, name: str, value: str) -> Attributes:
    """Return a copy of the attributes in which one is set, or is removed if `value` is empty."""
    others = tuple(pair for pair in attributes if pair[0] != name)
    return (*others, (name, value)) if value else others


def part_sizes(attributes: Attributes) -> list[int]:
    """Return the size in bytes of each part of a multipart object, or an empty list for any other object."""
    sizes: list[int] = []
    for run in filter(None, dict(attributes).get(PART_SIZES, "").split(",")):
        size, _, count = run.partition("*")
        sizes += [int(size)] * int(count)
    return sizes


class Code(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The parameters of an erasure code (spec: Codes.tla).

    Attributes:
        k: The number of data shards. 1 means plain replication.
        local: The number of local parity shards, each for an equal group of data shards. 0 for Reed-Solomon.
        m: The number of global parity shards.
        backend: The library that computes the parities, or "" for replication.
    """

    k: int
    local: int
    m: int
    backend: str

    @property
    def width(self) -> int:
        """The total number of data and parity shards."""
        return self.k + self.local + self.m

    def __str__(self) -> str:
        if self.k == 1:
            return f"replication {self.width}"
        return f"lrc {self.k}+{self.local}+{self.m}" if self.local else f"rs {self.k}+{self.m}"


class PartRef(msgspec.Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    """A reference to one part of a large body, by its SHA-256 in lower-case hexadecimal and its length.

    If `code` is None, each replica of the slot stores the whole part. Otherwise the part is a *stripe*: it is
    erasure-coded, and only its shards are stored.
    """

    digest: str
    size_bytes: int
    code: Code | None = None


def replicated(parts: Iterable[PartRef]) -> list[PartRef]:
    """Return the parts that are stored whole on each replica, leaving out the erasure-coded ones."""
    return [ref for ref in parts if ref.code is None]


NULL_VERSION: Final = 0
"""The id of S3's "null" version, which an unversioned write creates or replaces."""
WHOLE_OBJECT: Final = -1
"""A special version id that makes a delete apply to the object as a whole.

The delete removes the null version. If that would expose other versions, a delete marker takes its place.
"""
VERSION_ID_MAX: Final = 10**18 - 1
_VERSION_DIGITS: Final = 18
_VERSION_FOLLOWS: Final = "/@version/"


class Applied(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The outcome of a write, which the head keeps so that a retry with the same write id gets the same result.

    Attributes:
        version: The id of the version that the write created, removed or amended.
        marker: Whether that version is a delete marker.
        content_type_crc32: A checksum of the content type of a put, or 0 for other operations.
        at_ms: The time of the write, raised if necessary to that of the previous write, so that it never decreases.
            It is 0 for writes of the earliest releases, which did not record it.
        staged: The name of the write in the label at its origin, if a release before 1.1 sent the body there while it
            was still arriving. It is empty for all other writes.
    """

    write_id: str
    generation: int
    etag: str | None
    size_bytes: int
    deleted: bool
    version: int = NULL_VERSION
    marker: bool = False
    content_type_crc32: int = 0
    at_ms: int = 0
    staged: str = ""

    @property
    def is_put(self) -> bool:
        """Whether the write is known to have been a put."""
        return self.content_type_crc32 != 0


class WriteIds(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The fingerprints of the write ids that clients recently used for a path (impl/protocol/write_ids.py).

    They keep a delayed duplicate of a write from being applied again.

    Attributes:
        fingerprints: The concatenated fingerprints, oldest first.
        count: The total number of such writes, including those whose fingerprints have been dropped.
        complete_since_ms: The list has every id that was among the head's recent writes after this time.
    """

    fingerprints: bytes = b""
    count: int = 0
    checkpoint_ms: int = 0
    complete_since_ms: int = 0


class Version(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A single version of an object, or a delete marker, which has no body.

    `id` is the generation that created the version, or NULL_VERSION. If `is_indexed` is true, the body is in the
    version's own register.
    """

    id: int
    marker: bool
    etag: str | None
    size_bytes: int
    content_type: str
    updated_at_ms: int
    body: bytes | None
    parts: tuple[PartRef, ...]
    attributes: Attributes
    is_imported: bool = False
    is_indexed: bool = False

    @property
    def modified_ms(self) -> int:
        """The Last-Modified time that clients see. For an S3 replica, this is the time of its source."""
        return int(attribute(self.attributes, ORIGINAL_MS) or self.updated_at_ms)


class Pending(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A change to a version that may not have been flushed to the version's own register yet.

    `stamp` numbers the change. If the head does not contain the version `id`, the change is its removal.
    """

    id: int
    stamp: int


class VersionIndex(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A head's record of the versions that have registers of their own (impl/protocol/versions.py).

    Attributes:
        stamp: The sequence number of the last change.
        released: The stamp of the last amendment or removal that is no longer pending.
        boundary: The position from which on the head itself contains all versions.
        null_position: The position of the null version among the others, or 0 if there is no null version.
        pending: The changes that may not have reached their registers yet.
    """

    stamp: int
    released: int
    boundary: int
    null_position: int
    pending: tuple[Pending, ...]


class Fingerprint(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A body's size and checksum, which distinguish it from most others. Compare checksums only within a `method`."""

    size_bytes: int | None
    method: int = 0
    checksum: int = 0


class Lineage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A summary of a register's earlier heads that may have been sent to the origin (impl/protocol/lineage.py).

    Attributes:
        earlier: The number of those heads.
        has_deletion: Whether shipping any of them required a deletion.
        has_multipart: Whether shipping any of them required a multipart upload.
        former: The fingerprints of the bodies that were replaced.
        has_returned: Whether the current body may equal a former one with a different body in between, as in A, B, A.
    """

    earlier: int = 0
    has_deletion: bool = False
    has_multipart: bool = False
    former: tuple[Fingerprint, ...] = ()
    has_returned: bool = False


class Rank(IntEnum):
    """How much later changes depend on a queued write. A barrier waits for the writes of some rank and above."""

    REMOVAL = 0
    OTHER = 1
    """A write that was not acknowledged in write-back mode, or the record of a version."""
    OVERWRITE = 2
    NEW_KEY = 3


class Order(msgspec.Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    """The place of a write in the order in which its bucket's writes are shipped (impl/protocol/order.py).

    Attributes:
        stamp: The logical time of the write.
        since: The stamp of the oldest queued write for which this one stands in, or else its own.
        since_ms: The time of that write, for reporting the lag.
        awaits: The lowest rank of the earlier writes that must be shipped first, or None if the write does not wait.
        is_exact: Whether `stamp` is above the stamps of all earlier writes.
        is_merged: Whether the write has replaced a queued one that is not kept.
        is_sealed: Whether the head is kept if it is replaced, because a shipper has begun with it.
        is_given_up: Whether this is only the placeholder of a head that the origin has refused.
        is_spilled: Whether this is the stub of kept heads that have their own registers.
        spilled_bytes: The total size of those heads.
    """

    stamp: int
    since: int
    since_ms: int
    rank: Rank
    awaits: Rank | None
    is_exact: bool = False
    is_merged: bool = False
    is_sealed: bool = False
    is_given_up: bool = False
    is_spilled: bool = False
    spilled_bytes: int = 0


class Head(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The current metadata record of a path, which is the value on which its replicas agree (spec: Heads.tla).

    The ETag, size, body and attributes describe the path's current version.

    Attributes:
        generation: The number of this head. Each applied change adds one.
        deleted: Whether the path has no current object, and thus no ETag or body. If `marker` is also true, the current
            version is a delete marker. Otherwise there is no version at all, and the head is a tombstone.
        body: The body itself, if it is no larger than `inline_limit_bytes`.
        parts: The parts of a larger body, in order.
        recent: The outcomes of the last RECENT_WRITES_MAX writes, oldest first.
        attributes: The metadata that an API stores with the body.
        version: The id of the current version.
        older: The earlier versions that the head contains, oldest first.
        is_imported: Whether the body is at the origin, where a lookup has found it. Before release 1.6, a read
            also put a small body into `body`.
        origin: The id of the origin to which the head is shipped, and which may have the only copy of the body, or ""
            for none. An object changes its origin only with a new generation, so `Register.archived` is unambiguous.
        origin_etag: The origin's ETag of the one object from another writer that shipments may replace (`Admit` in
            Tiering.tla). Later heads inherit it, except from a head for which `is_unread` is true.
        blind_since: The register's first generation, if no client knew the origin's content at that time and nothing
            has been admitted since. Otherwise 0. Later heads inherit it.
        index: If set, further versions may be in registers of their own (impl/node/versions/reading.py).
        order: The place of the head in the order of shipping; see `order_of` in impl/protocol/order.py.
        kept: The replaced heads that must be shipped before this one, oldest first. Clients do not see them.
    """

    generation: int
    deleted: bool
    etag: str | None
    size_bytes: int
    content_type: str
    updated_at_ms: int
    body: bytes | None
    parts: tuple[PartRef, ...]
    recent: tuple[Applied, ...]
    attributes: Attributes = ()
    version: int = NULL_VERSION
    marker: bool = False
    older: tuple[Version, ...] = ()
    is_imported: bool = False
    write_ids: WriteIds | None = None
    origin: str = ""
    origin_etag: str = ""
    blind_since: int = 0
    lineage: Lineage | None = None
    is_indexed: bool = False
    index: VersionIndex | None = None
    order: Order | None = None
    kept: "tuple[Head, ...]" = ()

    @property
    def current(self) -> Version | None:
        """The current version; None for a tombstone."""
        if self.deleted and not self.marker:
            return None
        return Version(
            self.version,
            self.marker,
            self.etag,
            self.size_bytes,
            self.content_type,
            self.updated_at_ms,
            self.body,
            self.parts,
            self.attributes,
            self.is_imported,
            self.is_indexed,
        )

    @property
    def versions(self) -> tuple[Version, ...]:
        """The versions in the head, oldest first; the last one is the current one."""
        current = self.current
        return self.older if current is None else (*self.older, current)

    @property
    def bodies(self) -> "tuple[Version | Head, ...]":
        """Everything in the head that may have a body or parts: the kept heads, and then the versions."""
        return (*self.kept, *self.versions)

    @property
    def names_parts(self) -> bool:
        """Whether any of the head's `bodies` refers to parts."""
        return bool(self.parts) or any(each.parts for each in self.older) or any(each.parts for each in self.kept)

    @property
    def queued_bytes(self) -> int:
        """The size of the object, together with the sizes of the heads that are kept for shipping."""
        if not self.kept:
            return self.size_bytes
        return self.size_bytes + sum((each.order and each.order.spilled_bytes) or each.size_bytes for each in self.kept)

    @property
    def modified_ms(self) -> int:
        """The Last-Modified time that clients see. For an S3 replica, this is the time of its source."""
        return int((self.version and attribute(self.attributes, ORIGINAL_MS)) or self.updated_at_ms)

    @property
    def stored_bytes(self) -> int:
        """The stored size of the current body, which differs from `size_bytes` if the body is encrypted."""
        return int(dict(self.attributes).get(STORED_BYTES, self.size_bytes))

    @property
    def version_ids(self) -> tuple[int, ...]:
        """The ids of the versions in the head, oldest first."""
        older = tuple(version.id for version in self.older) if self.older else ()
        return older if self.deleted and not self.marker else (*older, self.version)

    def at(self, version_id: int) -> "Head | None":
        """Return a head in which the given version is the only one, or None if this head lacks that version."""
        if version_id == self.version and not (self.deleted and not self.marker):
            return msgspec.structs.replace(self, older=(), kept=())
        found = next((version for version in self.older if version.id == version_id), None)
        if found is None:
            return None
        return msgspec.structs.replace(
            head_of(self.generation, (found,), self.recent), origin=self.origin, index=self.index
        )

    @property
    def is_vacant(self) -> bool:
        """Whether the head is only a placeholder that bounds the generations of a collected or unwritten path."""
        return self.deleted and not self.marker and not self.recent

    @property
    def is_dropped(self) -> bool:
        """Whether the head is the tombstone of an evicted register, so that the origin defines the path's content."""
        return self.deleted and self.is_imported

    @property
    def is_only_at_origin(self) -> bool:
        """Whether the head is an import whose body has no copy other than the origin's object under the same key."""
        return self.is_imported and not self.is_indexed

    @property
    def is_unread(self) -> bool:
        """Whether the head imports another writer's object that no client has read, and that must not be replaced."""
        return self.is_imported and not self.deleted and bool(self.blind_since)

    @property
    def last_write_id(self) -> str | None:
        return self.recent[-1].write_id if self.recent else None


def head_of(
    generation: int,
    versions: tuple[Version, ...],
    recent: tuple[Applied, ...],
    tombstone_at_ms: int = 0,
    write_ids: WriteIds | None = None,
) -> Head:
    """Build a head from versions, oldest first. If there are none, return a tombstone dated `tombstone_at_ms`."""
    if not versions:
        return Head(generation, True, None, 0, "", tombstone_at_ms, None, (), recent, write_ids=write_ids)
    *older, current = versions
    return Head(
        generation,
        current.marker,
        current.etag,
        current.size_bytes,
        current.content_type,
        current.updated_at_ms,
        current.body,
        current.parts,
        recent,
        current.attributes,
        current.id,
        current.marker,
        tuple(older),
        current.is_imported,
        write_ids,
        is_indexed=current.is_indexed,
    )


def vacant(generation: int) -> Head | None:
    """Return a placeholder head that holds only an upper bound on a path's past generations (spec: `Vacant`).

    The result is None for generation 0.
    """
    return Head(generation, True, None, 0, "", 0, None, (), ()) if generation else None


def present(head: Head | None) -> Head | None:
    """Return a head unchanged, or None if it is only a placeholder for a collected or unwritten path."""
    return None if head is None or head.is_vacant else head


class Stored(msgspec.Struct, frozen=True):
    """A body that is ready to be written: either inline in `body`, or already durable as `parts`.

    `etag` is the object's ETag unless the API sets another.
    """

    body: bytes | None
    parts: tuple[PartRef, ...]
    size_bytes: int
    etag: str


class Quarantine(msgspec.Struct, frozen=True, array_like=True):
    """The record that a head is not being shipped, because its origin refuses it for a lasting reason.

    Attributes:
        since_ms: The time at which the refusal was detected.
        is_dropped: Whether an operator has decided that the origin does not need this head.
        is_conflict: Whether another writer has changed the object at the origin. That can also happen after the head
            was shipped.
    """

    reason: str
    since_ms: int
    is_dropped: bool = False
    is_conflict: bool = False

    @property
    def is_refusal(self) -> bool:
        """Whether no decision about a conflict is open, so that a client may replace the head for good."""
        return self.is_dropped or not self.is_conflict


class Register(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The durable state that one replica (a Paxos acceptor) keeps for one path.

    Attributes:
        promised: The highest ballot that the replica has promised.
        accepted: The ballot at which `head` was accepted. It may be set without a head, because a read can make the
            replicas agree that the path is absent.
        head: The accepted head, or None if nothing was ever written. If nothing is accepted, any head is a placeholder
            that records how many generations were collected here (Healing.tla).
        archived: The highest generation that this node knows the origin to hold, or 0 for none.
        is_finalized: Whether no request with an older generation can still reach the origin, so that the shipped one
            stays there (Tiering.tla).
        quarantined: The reason why this head is not shipped, if any. The next accepted head is shipped again.
    """

    promised: Ballot = NO_BALLOT
    accepted: Ballot = NO_BALLOT
    head: Head | None = None
    archived: int = 0
    is_finalized: bool = False
    quarantined: Quarantine | None = None

    @property
    def generation(self) -> int:
        """The generation of the head accepted here; 0 if there is none."""
        return self.head.generation if self.head and self.accepted else 0

    @property
    def is_floor(self) -> bool:
        """Whether nothing is accepted here, and the register is only a bound left by collected paths of its slot."""
        return self.head is not None and not self.accepted

    @property
    def is_tombstone(self) -> bool:
        """Whether this replica has accepted that the path is absent, by a deletion or a read of an unwritten path."""
        return bool(self.accepted) and (self.head is None or not self.head.version_ids)

    @property
    def origin(self) -> str:
        """The id of the origin to which the accepted head is shipped, or "" if there is none."""
        return self.head.origin if self.head else ""

    @property
    def waits_for_origin(self) -> bool:
        """Whether the head still has to be shipped to its origin. Imported and quarantined heads do not count."""
        if self.head is None or not self.head.origin or self.head.is_imported or self.quarantined is not None:
            return False
        return self.generation > self.archived


UNPROMISED: Final = Register()


class Packed(msgspec.Struct, frozen=True, array_like=True):
    """A page of accepted registers that is left encoded, to make listings cheap (impl/storage/listing.py).

    Attributes:
        ballots: A JSON array of paths and their ballots. Equal bytes mean equal ballots. It may be empty if there are
            `summaries`, whose lines end with the ballots.
        end: The last path in the page.
        summaries: If heads were requested, one line of JSON for each path (impl/base/summary.py).
    """

    ballots: bytes
    end: str
    summaries: bytes = b""


class Rows(msgspec.Struct, frozen=True, array_like=True):
    """A page of one node's registers, without bodies, in byte order of their paths.

    Attributes:
        has_more: Whether the requested range continues after this page.
        deletions: The paths and ballots of deletions that are not known to be on a write quorum. A listing needs
            nothing else of them.
        as_of: For each disk, the last traced commit that the page includes. Empty if corrupt rows may be left out.
        event: The id of the response's trace event, or "" if there is none.
        packed: The encoded rows that replace `registers`, if the request allowed that.
    """

    registers: list[tuple[str, Register]]
    has_more: bool
    deletions: list[tuple[str, Ballot]] = []
    as_of: tuple[tuple[int, int], ...] = ()
    event: str = ""
    packed: Packed | None = None

    @property
    def end(self) -> str:
        """The last path in the result; "" if it is empty."""
        if self.packed is not None:
            return self.packed.end
        return max((rows[-1][0] for rows in (self.registers, self.deletions) if rows), default="")


class AcceptedPage(msgspec.Struct, frozen=True, array_like=True):
    """The ballots that a node has accepted, by path, in byte order; `next_after` is None on the last page."""

    ballots: list[tuple[str, Ballot]]
    next_after: str | None


NOTHING_AFTER: Final = (-1, "")


class Unshipped(msgspec.Struct, frozen=True):
    """A register that waits to be shipped; `stamp` is the logical time of its oldest unshipped write."""

    stamp: int
    path: str
    slot: int
    size_bytes: int


class ReplicaSet(msgspec.Struct, frozen=True):
    """The nodes that store a slot, preferred coordinator first, and the sizes of their quorums.

    Every write quorum shares a node with every read quorum. While a slot moves, `sides` holds its source and target
    sets, and a quorum must contain a quorum of each. The quorum sizes are then the numbers of nodes that always
    suffice, and `is_quorum` gives the exact answer.
    """

    nodes: tuple[str, ...]
    write_quorum: int
    is_claimable: bool = True
    sides: "tuple[ReplicaSet, ...]" = ()

    @property
    def read_quorum(self) -> int:
        """The number of nodes that must respond to a read, so that it overlaps every write quorum.

        The number is at least two unless the set has only one node, because a promise known to a single node would be
        lost with its disk.
        """
        if self.sides:
            return self.certain(lambda side: side.read_quorum)
        return max(self.overlapping(self.write_quorum), min(2, len(self.nodes)))

    def overlapping(self, quorum: int) -> int:
        """Return the smallest number of nodes that is certain to overlap every quorum of the given size."""
        return len(self.nodes) - quorum + 1

    @property
    def preferred(self) -> str:
        return self.nodes[0]

    @property
    def source(self) -> "ReplicaSet":
        """The replica set from which the slot is moving, or this set if it is not moving."""
        return self.sides[0] if self.sides else self

    @property
    def target(self) -> "ReplicaSet":
        """The replica set to which the slot is moving, or this set if it is not moving."""
        return self.sides[1] if self.sides else self

    def both_quorums(self) -> int:
        """Return the number of nodes that form both a read quorum and a write quorum."""
        return max(self.write_quorum, self.read_quorum)

    def is_quorum(self, nodes: Container[str], size: "QuorumSize" = both_quorums) -> bool:
        """Return whether the nodes include a quorum, of both sides if the slot moves (`IsQuorum` in Joint.tla).

        `size` returns the number of nodes that one side requires.
        """
        return all(sum(node in nodes for node in side.nodes) >= size(side) for side in self.sides or (self,))

    def certain(self, size: "QuorumSize") -> int:
        """Return the smallest number of nodes that always includes `size(side)` nodes of each side of the set."""
        return max(size(side) + len(self.nodes) - len(side.nodes) for side in self.sides or (self,))


QuorumSize = Callable[[ReplicaSet], int]


def joint(source: ReplicaSet, target: ReplicaSet) -> ReplicaSet:
    """Return the replica set of a moving slot, whose quorums must include a quorum of both source and target."""
    both = ReplicaSet(tuple(dict.fromkeys(source.nodes + target.nodes)), 0, is_claimable=False, sides=(source, target))
    return msgspec.structs.replace(both, write_quorum=both.certain(lambda side: side.write_quorum))


class PathError(ValueError):
    """A path that cannot name an object; the message says which rule it breaks."""


def normalise_path(raw: str) -> str:
    """Return the canonical form of a path in the native API: Unicode NFC, without leading or repeated slashes.

    For example, `/photos//cat.jpg` becomes `photos/cat.jpg` (docs/reference/apis.md).

    Raises:
        PathError: The path is empty or too long, has a `.` or `..` segment or a control character, or cannot be encoded
            as UTF-8.
    """
    try:
        path = nfc(raw)
    except ValueError as error:
        raise PathError(f"the path is too long: {error}") from None
    path = "/".join(segment for segment in path.split("/") if segment) + ("/" if path.endswith("/") else "")
    if path in ("", "/"):
        raise PathError("the path is empty; name an object, such as photos/cat.jpg")
    if any(unicodedata.category(character) == "Cc" for character in path):
        raise PathError(f"the path {path!r} has a control character; use printable characters only")
    if any(segment in (".", "..") for segment in path.split("/")):
        raise PathError(f"the path {path!r} has a '.' or '..' segment; give the full path")
    try:
        size_bytes = len(path.encode())
    except UnicodeEncodeError:
        raise PathError(f"the path {path!r} is not valid UTF-8") from None
    if size_bytes > PATH_BYTES_MAX:
        raise PathError(f"the path has {size_bytes} bytes; at most {PATH_BYTES_MAX} are allowed")
    return path


def stays_in_bucket(key: str) -> bool:
    """Return whether a key still names an object in its bucket after URL normalisation (RFC 3986, section 5.2.4).

    For a store or proxy that normalises URLs, `../x` is in another bucket, and `.` is the bucket itself. Some also
    treat a backslash as a slash.
    """
    normalised = (posixpath.normpath(f"./{spelling}") for spelling in (key, key.replace("\\", "/")))
    return all(each.partition("/")[0] not in (".", "..") for each in normalised)


def versions_prefix(path: str) -> str:
    """Return the common prefix of the paths of an object's version registers."""
    return f"{VERSIONS_START}{path}{_VERSION_FOLLOWS}"


def version_path(path: str, version_id: int) -> str:
    """Return the path of the register that holds one version of an object. Higher ids sort first."""
    return f"{versions_prefix(path)}{VERSION_ID_MAX - version_id:0{_VERSION_DIGITS}}"


def kept_path(path: str, generation: int) -> str:
    """Return the path of the register into which a kept head of an object is spilled."""
    return f"{KEPT_START}{path}/{generation}"


def kept_in(name: str) -> tuple[str, int]:
    """Return the object's path and the generation from which `kept_path` has built a name."""
    path, _, generation = name.removeprefix(KEPT_START).rpartition("/")
    return path, int(generation)


def bucket_of(path: str) -> str:
    """Return the first segment of the path of an object or its version, or "" if there is only one segment."""
    bucket, slash, _ = object_of(path).partition("/")
    return bucket if slash else ""


def is_version(path: str) -> bool:
    """Return whether a path names the register of a single version, as built by `version_path`."""
    return path.startswith(VERSIONS_START)


def version_id_of(path: str) -> int:
    """Return the version id that is encoded in the path of a version register."""
    return VERSION_ID_MAX - int(path[-_VERSION_DIGITS:])


def object_of(path: str) -> str:
    """Return the path of the object to which a version register or prefix belongs. Other paths are unchanged."""
    return path[len(VERSIONS_START) :].rsplit(_VERSION_FOLLOWS, 1)[0] if path.startswith(VERSIONS_START) else path


def slot_of(path: str, total_slots: int = TOTAL_SLOTS) -> int:
    """Return the slot of a path, which determines its replicas.

    The slot is the xxh3_64 of the path's UTF-8 bytes, modulo `total_slots`. The registers of an object's versions
    and of its kept heads are in the slot of the object.
    """
    of_object = path[len(KEPT_START) :].rpartition("/")[0] if path.startswith(KEPT_START) else object_of(path)
    return xxhash.xxh3_64_intdigest(of_object.encode()) % total_slots


def inline_limit_bytes(path: str) -> int:
    """Return the maximum size of a body that is stored inside the head of this path.

    The limit is 64 KiB. The records of volume journals get additional space for their header.
    """
    return INLINE_BODY_BYTES_MAX + (RECORD_HEADER_BYTES if path.startswith(JOURNALS_START) else 0)


def head_digest(head: Head) -> str:
    """Return a head's xxh3_64 in hex, for comparing replicas. An inline body counts only through its ETag."""
    return xxhash.xxh3_64_hexdigest(msgspec.msgpack.encode(msgspec.structs.replace(head, body=None)))


class WholeBody:
    """A `BodySource` for a body that is already complete in memory."""

    def __init__(self, body: bytes) -> None:
        self.size_bytes: int | None = len(body)
        self._rest = body

    async def read(self) -> bytes:
        """Return the whole body on the first call, and empty bytes afterwards."""
        rest, self._rest = self._rest, b""
        return rest


class StreamedBody:
    """A `BodySource` that reads from an async iterator of pieces, whose total length is `size_bytes`."""

    def __init__(self, pieces: AsyncIterator[bytes | memoryview], size_bytes: int) -> None:
        self.size_bytes: int | None = size_bytes
        self._pieces = pieces

    async def read(self) -> bytes:
        async for piece in self._pieces:
            if piece:
                return bytes(piece)
        return b""


def site_name(cluster_id: str, epoch: int) -> str:
    """Return the name of a site in the metadata at origins: the cluster id, with `@epoch` after a recovery.

    The epoch is needed because a recovered cluster may have the same id as the one that it replaces.
    """
    return f"{cluster_id}@{epoch}" if epoch else cluster_id
