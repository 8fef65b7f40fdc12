"""The values that all parts of the server share: ballots, heads, registers, parts, slots, paths.

They are immutable, comparable, and encodable with msgspec. No rules of the protocol (`impl/protocol`), no I/O. The
terms are those of `spec/register/Register.tla`.
"""

import posixpath
import unicodedata
from collections.abc import AsyncIterator, Callable, Container, Iterable
from typing import Final, Literal

import msgspec
import xxhash

DiskStatus = Literal["healthy", "full", "failed"]
TOTAL_SLOTS: Final = 2048
PATH_BYTES_MAX: Final = 1024
INLINE_BODY_BYTES_MAX: Final = 64 * 1024
RECORD_HEADER_BYTES: Final = 8 * 1024
"""Enough for the ranges of a journal's record, even if each of its sectors is a range of its own."""
PART_BYTES: Final = 8 * 1024 * 1024
"""The largest part, and the default of `advanced.part_bytes`."""
RECENT_WRITES_MAX: Final = 16
SYSTEM_START: Final = "/"
"""The prefix of internal registers, which are not objects; no client's path begins with it."""
BUCKETS_START: Final = SYSTEM_START + "b/"
"""The prefix of the buckets' registers."""
BUCKET_OWNER: Final = "owner"
"""The attribute of a bucket's register that names the account which owns the bucket."""
CONTROL_START: Final = SYSTEM_START + "c/"
"""The prefix of other registers that many requests read and few change, such as identities and encryption keys."""
UPLOADS_START: Final = SYSTEM_START + "u/"
"""The prefix of registers of unfinished uploads."""
UPLOAD_PARTS_START: Final = SYSTEM_START + "p/"
"""The prefix of registers that name the parts of an upload, in the slot of its object."""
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
LOGS_START: Final = SYSTEM_START + "logs/"
"""The prefix of registers that record the `log.name` of each log in which the cluster has had a bucket."""


class Ballot(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """A proposal number: ordered by round, then by node id; no two proposals of a register share one.

    Round 0 is special: `Ballot(0, "")` means none, `Ballot(0, node)` is the claim of the register's preferred node.
    """

    round: int
    node: str

    def __bool__(self) -> bool:
        return self.node != ""


NO_BALLOT: Final = Ballot(0, "")

Attributes = tuple[tuple[str, str], ...]
"""Names and values that an API stores with an object; below the API, only the following have a meaning."""
STATE_START: Final = ":"
"""The prefix of attributes that are a version's state, such as its lock: no header sets them, and copies lack them."""
ENVELOPE: Final = STATE_START + "envelope"
"""The attribute without which an encrypted body cannot be read, so that the origin must keep it."""
STORED_BYTES: Final = STATE_START + "stored-bytes"
"""The attribute with the size of an encrypted body; a head's `size_bytes` is that of the plaintext."""
ORIGIN_ETAG: Final = STATE_START + "archived-etag"
"""The attribute with the origin's etag of an imported body that is encrypted or a copy; `etag` is the client's."""
ORIGIN_SHA256: Final = STATE_START + "archived-sha256"
"""The attribute with the digest of an imported body, if the origin has one."""
ORIGIN_PARTS: Final = STATE_START + "origin-parts"
"""The attribute with the size and digest of each part, as JSON, of a version whose imported record has several."""
ORIGIN_ENCRYPTION: Final = STATE_START + "origin-encryption"
"""The attribute with the encryption that the origin applies to an imported body, and after a space its KMS key."""
FOREIGN: Final = STATE_START + "foreign"
"""The attribute of an import that someone else wrote while its origin was exclusive. Only the register says that it may
be replaced, so that is not evicted."""
ORIGINAL_MS: Final = STATE_START + "original-ms"
"""The attribute of a replica with the time at which its source was written; `updated_at_ms` is that of its arrival."""
PART_SIZES: Final = "part-sizes"
"""The attribute with the sizes of the parts of a multipart upload, run-length encoded."""
PART_CHECKSUMS: Final = STATE_START + "part-checksums"
"""The attribute with their checksums."""
BODY_SLOT: Final = STATE_START + "body-slot"
"""The attribute of an upload's part with the slot that holds its bytes: that of its object, not of its register."""


def attribute(attributes: Attributes, name: str) -> str:
    """The value of an attribute; "" if there is none."""
    for other, value in attributes:
        if other == name:
            return value
    return ""


def with_attribute(attributes: Attributes, name: str, value: str) -> Attributes:
    """The attributes with one replaced, or removed if `value` is empty."""
    others = tuple(pair for pair in attributes if pair[0] != name)
    return (*others, (name, value)) if value else others


def part_sizes(attributes: Attributes) -> list[int]:
    """The sizes of the parts that an object was uploaded in; empty if it was not a multipart upload."""
    sizes: list[int] = []
    for run in filter(None, dict(attributes).get(PART_SIZES, "").split(",")):
        size, _, count = run.partition("*")
        sizes += [int(size)] * int(count)
    return sizes


class Code(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How a stripe is coded: `k` data shards, `local` parities of equal groups of them, and `m` global parities.

    Reed-Solomon has no local parities, and replication has k = 1. `backend` computes the parities; it is "" for
    replication. Spec: Codes.tla.
    """

    k: int
    local: int
    m: int
    backend: str

    @property
    def width(self) -> int:
        """The number of shards."""
        return self.k + self.local + self.m

    def __str__(self) -> str:
        if self.k == 1:
            return f"replication {self.width}"
        return f"lrc {self.k}+{self.local}+{self.m}" if self.local else f"rs {self.k}+{self.m}"


class PartRef(msgspec.Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    """One content-addressed piece of a body: lower-case hex SHA-256 and length.

    Without a `code`, each replica of its slot has a copy. With one it is a *stripe*, and only its shards are stored.
    """

    digest: str
    size_bytes: int
    code: Code | None = None


def replicated(parts: Iterable[PartRef]) -> list[PartRef]:
    """Those of the parts that are not stripes."""
    return [ref for ref in parts if ref.code is None]


NULL_VERSION: Final = 0
"""The null version, which a write makes or replaces if it does not make a version of its own."""
WHOLE_OBJECT: Final = -1
"""In place of a version to delete: the null version, or, if that would expose others, a delete marker in its place."""
VERSION_ID_MAX: Final = 10**18 - 1
_VERSION_DIGITS: Final = 18
_VERSION_FOLLOWS: Final = "/@version/"


class Applied(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a write did to the register, by write id: kept in the head, so that a retry returns the first outcome.

    `version` is the version that it made, removed or amended, and `marker` is whether that is a delete marker.
    `content_type_crc32` covers the content type of a put; it is 0 for other operations.
    `at_ms` is the time of the write, or that of the previous one if its clock was ahead: it never decreases.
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

    @property
    def is_put(self) -> bool:
        """Is the write known to have been a put?"""
        return self.content_type_crc32 != 0


class WriteIds(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Fingerprints of the ids that clients gave to a path's last writes, oldest first (impl/protocol/write_ids.py).

    `count` is the number of all such writes. No id is missing that was recent after `complete_since_ms`.
    """

    fingerprints: bytes = b""
    count: int = 0
    checkpoint_ms: int = 0
    complete_since_ms: int = 0


class Version(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One version of a path: `id` is the generation that made it, or NULL_VERSION. A delete marker has no body.

    If it `is_indexed`, its own register has its body.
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
        """Its time as clients see it."""
        return int(attribute(self.attributes, ORIGINAL_MS) or self.updated_at_ms)


class Pending(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A version whose register may lack the change with this stamp. If the head does not have it, it is removed."""

    id: int
    stamp: int


class VersionIndex(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a head knows of the registers of its versions (impl/protocol/versions.py).

    `stamp` is that of the last change, and `released` that of the last amend or removal that is no longer `pending`.
    The head has all versions from the position `boundary` on. `null_position` is 0 if there is no null version.
    """

    stamp: int
    released: int
    boundary: int
    null_position: int
    pending: tuple[Pending, ...]


class Fingerprint(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Enough of a body to tell most others from it. Only checksums of the same `method` can be compared."""

    size_bytes: int | None
    method: int = 0
    checksum: int = 0


class Lineage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What may have been sent to the origin before a head, since its register began (impl/protocol/lineage.py).

    `earlier` counts those heads; `has_deletion` and `has_multipart` say which requests they took besides PutObject.
    `former` are the bodies that were replaced. `has_returned`: the head's body may be one of them, after another.
    """

    earlier: int = 0
    has_deletion: bool = False
    has_multipart: bool = False
    former: tuple[Fingerprint, ...] = ()
    has_returned: bool = False


class Head(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The current metadata record of a path, the value that the register agrees on. Spec: Heads.tla.

    A body up to `inline_limit_bytes` is in `body`; a larger one is named by `parts`, in order. `recent` holds the last
    RECENT_WRITES_MAX writes, oldest first. `attributes` are what an API stores beside the body.

    All of this describes the path's current version, `version`; `older` has those before it, oldest first. If
    `deleted`, there is no etag and no body: the current version is a delete marker if `marker`; otherwise there is no
    version at all, and the head is a tombstone. If `is_imported`, the current version's body is at the origin,
    where a lookup has found it; `body` may cache a small one. With an `index`, there may be more versions than these
    (impl/node/versions/reading.py).

    `origin` is the id of the origin that the head is shipped to, and that may have the only copy of its body; "" for
    none. An object moves to another origin only with a new generation, so `Register.archived` refers to one origin.

    `origin_etag` is the origin's etag of the one object of another writer that shipments may replace (spec: Admit of
    Tiering.tla). `blind_since` is the register's first generation if no client knew what the origin had then, and
    nothing has been admitted since; otherwise 0. Later heads inherit both, but not the etag of a head that `is_unread`.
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
    def modified_ms(self) -> int:
        """The time of the current version as clients see it."""
        return int((self.version and attribute(self.attributes, ORIGINAL_MS)) or self.updated_at_ms)

    @property
    def stored_bytes(self) -> int:
        """The size of the current version's body as it is stored."""
        return int(dict(self.attributes).get(STORED_BYTES, self.size_bytes))

    @property
    def version_ids(self) -> tuple[int, ...]:
        """Their ids, in the same order."""
        older = tuple(version.id for version in self.older) if self.older else ()
        return older if self.deleted and not self.marker else (*older, self.version)

    def at(self, version_id: int) -> "Head | None":
        """The head as if this version were the current and only one; None if it does not have that version."""
        if version_id == self.version and not (self.deleted and not self.marker):
            return msgspec.structs.replace(self, older=())
        found = next((version for version in self.older if version.id == version_id), None)
        if found is None:
            return None
        return msgspec.structs.replace(
            head_of(self.generation, (found,), self.recent), origin=self.origin, index=self.index
        )

    @property
    def is_vacant(self) -> bool:
        """Does it only record from which generation a forgotten or never written path continues?"""
        return self.deleted and not self.marker and not self.recent

    @property
    def is_dropped(self) -> bool:
        """Is it the tombstone of an evicted register? The path then has what its origin has."""
        return self.deleted and self.is_imported

    @property
    def is_only_at_origin(self) -> bool:
        """Is it an import whose body has no other copy than the object under its key?"""
        return self.is_imported and not self.is_indexed

    @property
    def is_unread(self) -> bool:
        """Is it the import of a foreign object that no client has read, and so must not be replaced?"""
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
    """The head with these versions, the last of them current; a tombstone if there are none."""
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
    """The head of a path of which only an upper bound of its generations is known (spec: Vacant)."""
    return Head(generation, True, None, 0, "", 0, None, (), ()) if generation else None


def present(head: Head | None) -> Head | None:
    """The head as callers should see it: None if it is vacant."""
    return None if head is None or head.is_vacant else head


class Stored(msgspec.Struct, frozen=True):
    """A body that is durable, or inline in the head (`body`); `etag` is the default unless the API sets another."""

    body: bytes | None
    parts: tuple[PartRef, ...]
    size_bytes: int
    etag: str


class Quarantine(msgspec.Struct, frozen=True, array_like=True):
    """Why a head is not shipped: the origin refuses it for a reason that will not go away by itself.

    `since_ms` is when that was found. `is_dropped`: an operator has decided that the origin can do without it.
    `is_conflict`: someone else has changed the object there. That may also befall a head that was shipped.
    """

    reason: str
    since_ms: int
    is_dropped: bool = False
    is_conflict: bool = False


class Register(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An acceptor's durable state for one path.

    `head` is None while nothing was ever written. `accepted` may still be set, as a read can have had that agreed on.
    Where nothing is accepted, a head is vacant: it records how many generations were forgotten here (spec: Healing).

    `archived` is the highest generation that this node knows the origin to hold, 0 for none. `is_finalized` means that
    no request with an older one can still arrive there, so that it stays (spec: Tiering). `quarantined` applies to this
    head only: whatever is accepted next is shipped again.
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
        """Is nothing accepted here, while something was forgotten, of this path or of others in its slot?"""
        return self.head is not None and not self.accepted

    @property
    def is_tombstone(self) -> bool:
        """Is a deletion accepted here, or the absence that a read of a path that was never written got accepted?"""
        return bool(self.accepted) and (self.head is None or not self.head.version_ids)

    @property
    def origin(self) -> str:
        """The origin of the head accepted here; "" if there is none."""
        return self.head.origin if self.head else ""

    @property
    def waits_for_origin(self) -> bool:
        """Is there a head with an origin that is not known to hold it?"""
        if self.head is None or not self.head.origin or self.head.is_imported or self.quarantined is not None:
            return False
        return self.generation > self.archived


UNPROMISED: Final = Register()


class Packed(msgspec.Struct, frozen=True, array_like=True):
    """A page of what registers have accepted, not yet decoded (impl/storage/listing.py).

    `ballots` is a JSON array of paths and their ballots, so equal bytes mean equal ballots; `end` is the last path. If
    heads were asked for, `summaries` stands for them: a line of JSON for each path (impl/base/summary.py). The lines
    end with the ballots, so `ballots` may then be empty.
    """

    ballots: bytes
    end: str
    summaries: bytes = b""


class Rows(msgspec.Struct, frozen=True, array_like=True):
    """A node's registers in a range, without bodies, in byte order of paths; `has_more` if the range continues.

    `deletions` has the ballots of deletions that are not known to be on a write quorum, which is all that a list needs.
    `as_of` has the last traced commit that the response includes, by disk; it is empty if corrupt rows may be left out.
    `event` is the trace event of the response, "" if there is none. `packed` stands for `registers`, if asked for.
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
    """A register that waits to be shipped; `since_ms` is when its head was written."""

    since_ms: int
    path: str
    slot: int
    size_bytes: int


class ReplicaSet(msgspec.Struct, frozen=True):
    """The nodes that hold a slot, preferred coordinator first, and how many must answer.

    Any `write_quorum` and any `read_quorum` of them share a node. A slot that is moving has two `sides`, its source and
    its target, and a quorum is one of both. The sizes are then those that are certain to suffice; `is_quorum` is exact.
    """

    nodes: tuple[str, ...]
    write_quorum: int
    is_claimable: bool = True
    sides: "tuple[ReplicaSet, ...]" = ()

    @property
    def read_quorum(self) -> int:
        """At least two nodes, if there are: a promise known to one alone would be lost with its disk."""
        if self.sides:
            return self.certain(lambda side: side.read_quorum)
        return max(self.overlapping(self.write_quorum), min(2, len(self.nodes)))

    def overlapping(self, quorum: int) -> int:
        """How many of the nodes are sure to include one of every quorum of this size."""
        return len(self.nodes) - quorum + 1

    @property
    def preferred(self) -> str:
        return self.nodes[0]

    @property
    def source(self) -> "ReplicaSet":
        """Where the slot is, or moves from."""
        return self.sides[0] if self.sides else self

    @property
    def target(self) -> "ReplicaSet":
        """Where the slot is, or moves to."""
        return self.sides[1] if self.sides else self

    def both_quorums(self) -> int:
        """How many nodes are both a read and a write quorum."""
        return max(self.write_quorum, self.read_quorum)

    def is_quorum(self, nodes: Container[str], size: "QuorumSize" = both_quorums) -> bool:
        """Do these nodes include a quorum of each side? (spec: IsQuorum of Joint.tla)"""
        return all(sum(node in nodes for node in side.nodes) >= size(side) for side in self.sides or (self,))

    def certain(self, size: "QuorumSize") -> int:
        """How many of the nodes, whichever they are, include a quorum of each side."""
        return max(size(side) + len(self.nodes) - len(side.nodes) for side in self.sides or (self,))


QuorumSize = Callable[[ReplicaSet], int]


def joint(source: ReplicaSet, target: ReplicaSet) -> ReplicaSet:
    """The replica set of a slot while it moves."""
    both = ReplicaSet(tuple(dict.fromkeys(source.nodes + target.nodes)), 0, is_claimable=False, sides=(source, target))
    return msgspec.structs.replace(both, write_quorum=both.certain(lambda side: side.write_quorum))


class PathError(ValueError):
    """A path that cannot name an object; the message says which rule it breaks."""


def normalise_path(raw: str) -> str:
    """The one spelling of a path under the native API (docs/reference/native-api.md): NFC, no leading or repeated `/`.

    Raises PathError for an empty or over-long path, a `.` or `..` segment, NUL or another control character, and
    text that is not encodable as UTF-8.
    """
    path = unicodedata.normalize("NFC", raw)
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
    """Is this key an object of its bucket even for a store or proxy that normalises URLs (RFC 3986, section 5.2.4)?

    There, `../x` is in another bucket, and `.` is the bucket itself. Some also take a backslash for a slash.
    """
    normalised = (posixpath.normpath(f"./{spelling}") for spelling in (key, key.replace("\\", "/")))
    return all(each.partition("/")[0] not in (".", "..") for each in normalised)


def versions_prefix(path: str) -> str:
    """What the paths of an object's version registers begin with."""
    return f"{VERSIONS_START}{path}{_VERSION_FOLLOWS}"


def version_path(path: str, version_id: int) -> str:
    """The path of a version's register. Higher ids sort first."""
    return f"{versions_prefix(path)}{VERSION_ID_MAX - version_id:0{_VERSION_DIGITS}}"


def is_version(path: str) -> bool:
    """Is this a `version_path`?"""
    return path.startswith(VERSIONS_START)


def version_id_of(path: str) -> int:
    """The id in a `version_path`."""
    return VERSION_ID_MAX - int(path[-_VERSION_DIGITS:])


def object_of(path: str) -> str:
    """The object in a `version_path` or `versions_prefix`; any other path as it is."""
    return path[len(VERSIONS_START) :].rsplit(_VERSION_FOLLOWS, 1)[0] if path.startswith(VERSIONS_START) else path


def slot_of(path: str, total_slots: int = TOTAL_SLOTS) -> int:
    """The slot of a path: xxh3_64 of its UTF-8 bytes, modulo the number of slots. A version has its object's."""
    return xxhash.xxh3_64_intdigest(object_of(path).encode()) % total_slots


def inline_limit_bytes(path: str) -> int:
    """The largest body that a head of this path holds itself. A journal's record has 64 KiB, and its header."""
    return INLINE_BODY_BYTES_MAX + (RECORD_HEADER_BYTES if path.startswith(JOURNALS_START) else 0)


def head_digest(head: Head) -> str:
    """xxh3_64 over the head without its inline body (the etag stands for that): equal where two replicas agree."""
    return xxhash.xxh3_64_hexdigest(msgspec.msgpack.encode(msgspec.structs.replace(head, body=None)))


class WholeBody:
    """A complete body with the interface of one that is still arriving."""

    def __init__(self, body: bytes) -> None:
        self.size_bytes: int | None = len(body)
        self._rest = body

    async def read(self) -> bytes:
        """The whole body at the first call, then b""."""
        rest, self._rest = self._rest, b""
        return rest


class StreamedBody:
    """Adapts an iterator of pieces to a BodySource."""

    def __init__(self, pieces: AsyncIterator[bytes | memoryview], size_bytes: int) -> None:
        self.size_bytes: int | None = size_bytes
        self._pieces = pieces

    async def read(self) -> bytes:
        async for piece in self._pieces:
            if piece:
                return bytes(piece)
        return b""


def site_name(cluster_id: str, epoch: int) -> str:
    """What labels call a cluster. One that was recovered may have the id of the one that it replaces."""
    return f"{cluster_id}@{epoch}" if epoch else cluster_id
