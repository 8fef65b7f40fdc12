"""Encodes and decodes the frames between nodes. No sockets here.

A frame is a header (length of the payload, request id, kind) and a payload in MessagePack. The id is outside the
payload, so that a request to several nodes is encoded once. Frames that are sent together form a record: its length,
its MAC (`Seal`), the frames. After a record that ends with PUT_PART or PART_FOLLOWS, the bytes of the part follow
unchanged, so that 8 MiB need not be encoded, copied or hashed again. The MAC covers the part's SHA-256, which the
receiver verifies. For cached pages and for a range of a part or shard, it covers their GMAC instead.
"""

import hashlib
import hmac
import struct
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Final

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from impl.base.model import PART_BYTES, Ballot, Register
from impl.bodies.shard import HEADER_BYTES_MAX
from impl.protocol.liveness import Rumour
from impl.protocol.membership import Membership
from impl.protocol.messages import Accept, Failure, Prepare, Read, Refusal, State
from impl.protocol.stripe_events import Task

TAG_BYTES: Final = 16
LONG_BYTES: Final = 1024
_COVERED: Final = struct.Struct("!QI")


class Seal:
    """The authenticator that computes or verifies the MACs of successive records in one direction of a link.

    Each MAC covers a counter that is never sent. A record that is altered, repeated, omitted, reordered or reflected
    therefore fails verification, which closes the link.

    The MAC is keyed BLAKE2b (RFC 7693) with 128 bits, which is the fastest choice for small records. A long record is
    first hashed with SHA-256, for which processors have instructions. Records of 100 bytes and 4 KiB were measured at 1
    and 5 µs, against 2 and 5 µs with HMAC-SHA256.
    """

    def __init__(self, key: bytes) -> None:
        self._keyed = hashlib.blake2b(key=key, digest_size=TAG_BYTES)  # hashes the key once for all records
        self._count = 0
        self._gmac = AESGCM(hashlib.blake2b(key=key, person=b"pages", digest_size=32).digest())
        self._pages_count = 0

    def tag(self, record: bytes) -> bytes:
        """Return the MAC of the next record, and advance the record counter."""
        mac = self._keyed.copy()
        mac.update(_COVERED.pack(self._count, len(record)))
        mac.update(record if len(record) <= LONG_BYTES else hashlib.sha256(record).digest())
        self._count += 1
        return mac.digest()

    def fits(self, tag: bytes, record: bytes) -> bool:
        """Return whether `tag` is the correct MAC of the next record, and advance the record counter."""
        return hmac.compare_digest(self.tag(record), tag)

    def next_nonce(self) -> str:
        """Return a nonce for one call of `pages_tag`."""
        self._pages_count += 1
        return f"{self._pages_count:012x}"

    def pages_tag(self, nonce: str, pages: bytes) -> str:
        """Return the nonce and the GMAC (NIST SP 800-38D) of cached pages as `NONCE:MAC`. Any thread may call this.

        Pages are not named by their SHA-256 as parts are, and GMAC is several times faster. A checksum without a key
        would not do, because an attacker on the link could alter the pages so that it still matches.
        """
        return f"{nonce}:{self._gmac.encrypt(nonce.encode(), b'', pages).hex()}"

    def fits_pages(self, tag: str, pages: bytes) -> bool:
        """Return whether `tag` is a result of the sender's `pages_tag` for these pages."""
        return hmac.compare_digest(self.pages_tag(tag.partition(":")[0], pages), tag)


HEADER: Final = struct.Struct("!IIB")
PAYLOAD_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of a frame's payload, which allows for a page of 1,000 heads with long lists of parts."""
RECORD: Final = struct.Struct(f"!I{TAG_BYTES}s")


class FrameKind(IntEnum):
    """The type of a frame between nodes. Each comment gives the payload and, after an arrow, that of the RESPONSE."""

    ASK = 1  # Prepare | Accept | Read -> State | Refusal | Failure
    RESPONSE = 2
    FAILED = 3  # Failure, in place of the RESPONSE to anything but ASK
    # liveness and membership
    PING = 4  # Pulse; PONG is the response
    PONG = 5  # the same
    PROBE = 6  # the node to ping for the sender -> whether it responds
    EPOCH = 7  # Membership
    VERSION = 28  # the cluster version of the frames that follow (version.py)
    PREPARE_VERSION = 29  # a cluster version -> the receiver's trace event or None, once its disks have its format
    CALL = 8  # see impl/node/membership/calls.py -> bytes
    # bodies
    PUT_PART = 9  # PartHeader, then the part's bytes -> for a shard, the holder's trace event
    GET_PART = 10  # PartHeader, with size 0 for a whole part; PART_FOLLOWS is the response
    PART_FOLLOWS = 11  # PartHeader, then the part's bytes
    SHARDS = 12  # see impl/node/erasure/calls.py -> bytes
    # lists and leases
    SCAN = 13  # Scan -> Rows
    AT = 14  # paths -> Rows
    HAVE = 15  # Deletions -> the paths of those that the receiver has not accepted
    CHOSEN = 16  # Deletions that a write quorum has accepted
    RECALL = 17  # the path of a read lease -> None
    # healing
    DIGESTS = 18  # None -> the digest of each slot
    ACCEPTED = 19  # AskAccepted -> AcceptedPage
    BEHIND = 20  # Behind -> None
    # the origin
    ARCHIVED = 21  # Archived
    REFUSED = 22  # Refused
    # after a lost disk
    ASK_DISK_GENERATION = 23  # a node -> DiskGeneration
    FENCE_DISK = 24  # FenceDisk -> the receiver's trace event, once the fence is durable
    KNOWN = 25  # AskKnown -> KnownPage
    WATERMARKS = 27  # those of the sender's disks, by name; sent to the dialler of a link when one has risen
    # the cache
    CACHE = 26  # see impl/origin/cache/calls.py; a response with pages is PART_FOLLOWS


Deletions = list[tuple[str, Ballot]]
"""Deleted paths, each with the ballot at which the deletion was accepted."""


class Scan(msgspec.Struct, frozen=True, array_like=True):
    """A request for up to `limit` of a peer's registers whose paths start with `prefix` and sort after `after`.

    Attributes:
        with_older: Whether heads include their older versions.
        with_tombstones: If false, deletions that are known to be on a write quorum are left out, and only the ballots
            of other deletions are returned.
        with_heads: If false, the peer may return only ballots for existing objects too.
        may_pack: Whether the peer may return `Packed` rows with abridged heads. This requires a scan without older
            versions and tombstones.
        with_ballots: Whether `Packed.ballots` is wanted even though packed heads already include their ballots.
    """

    prefix: str
    after: str | None
    limit: int
    with_older: bool
    with_tombstones: bool = True
    with_heads: bool = True
    may_pack: bool = False
    with_ballots: bool = True


class AskAccepted(msgspec.Struct, frozen=True, array_like=True):
    """A request for a peer's accepted ballots in some slots, among its next `limit` registers after a path."""

    slots: list[int]
    after: str | None
    limit: int


class Behind(msgspec.Struct, frozen=True, array_like=True):
    """A notice that the receiver lacks the head which the node `source` accepted for a path at ballot `accepted`."""

    path: str
    source: str
    accepted: Ballot


class PartHeader(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """The header that identifies a part, a shard or cached pages in a transfer between nodes.

    Attributes:
        digest: The SHA-256 of a part, the seal (checksum) of a shard to store, or the `Link.digest_of_pages` of
            pages and of a range of a part or shard.
        shard: The name of the shard, or "" if the bytes are not a shard.
        task: The task that stores the shard.
        cache_response: For cached pages, the rest of the cache's response. `slot` then has no meaning.
        offset: In a request for a range of a part or of a shard's content, where its `size_bytes` begin.
        shard_digests: In a response with a range of a shard, the digests from the shard's header.
    """

    slot: int
    digest: str
    size_bytes: int
    shard: str = ""
    task: Task | None = None
    is_of_upload: bool = False
    cache_response: bytes = b""
    offset: int = 0
    shard_digests: bytes = b""


class Sender(msgspec.Struct, frozen=True, array_like=True):
    """The sender of a ping or its response."""

    node: str
    incarnation: int


class NodeFacts(msgspec.Struct, frozen=True):
    """The details that a node reports in its pings, so that operators can still see them when the node is down."""

    release: str = ""
    failed_disks: int = 0


class Pulse(msgspec.Struct, frozen=True):
    """The payload of pings: the sender, its view of which nodes are alive, the watermarks of all disks, and its clock.

    See liveness.py, watermarks.py and clocks.py. The fields are encoded with their names, so a later release may add
    more.
    """

    hello: Sender
    rumours: list[Rumour]
    watermarks: dict[str, int]
    time_ms: int
    facts: NodeFacts


class DiskGeneration(msgspec.Struct, frozen=True, array_like=True):
    """A peer's response with the disk generation (0 if none) and the watermarks that it knows for the asking node."""

    disk_generation: int
    watermarks: dict[str, int]
    """The watermarks by disk name. A restored node adds those of its backup, whose keys have a prefix."""
    is_serving: bool
    """Whether the responding node has finished starting, so that its settings are those of the cluster."""
    version: int
    """The responding node's cluster version, or UNDECIDED."""
    restored_epoch: int | None
    """The membership epoch of the backup from which the responding node was restored, if any."""
    cluster_token: int | None = None
    """The random part of the cluster's id, or None if the responding node has yet to learn it."""
    is_withdrawn: bool = False
    """Whether the responding node has presented other agreed settings before, and awaits a confirmation."""


class FenceDisk(msgspec.Struct, frozen=True, array_like=True):
    """A node's announcement of its new disk generation, after which the receiver drops messages from earlier ones.

    `cause` is the id of the sender's trace event. `slots` lists the slots that the sender lost, or is None for all of
    them.
    """

    node: str
    disk_generation: int
    cause: str
    slots: tuple[int, ...] | None


class AskKnown(msgspec.Struct, frozen=True, array_like=True):
    """A request for the paths that a peer knows in some slots, sent by a node that is rebuilding a lost disk.

    The peer examines its next `limit` registers after the path `after`. `read` identifies the sender's recovery,
    `cause` is the id of its trace event, and `lost` lists the slots that it lost.
    """

    read: str
    cause: str
    lost: tuple[int, ...] | None
    slots: tuple[int, ...]
    after: str | None
    limit: int


class KnownPage(msgspec.Struct, frozen=True, array_like=True):
    """A page of the paths that a peer knows, in response to `AskKnown`.

    `floors` gives each slot's lower bound on the ballots and generations of all other paths. `event` is the id of the
    first page's trace event. `next_after` is None on the last page.
    """

    event: str
    paths: list[str]
    next_after: str | None
    floors: list[tuple[int, Register]]


encode: Final = msgspec.msgpack.Encoder().encode
decode_ask: Final = msgspec.msgpack.Decoder(Prepare | Accept | Read).decode
decode_response: Final = msgspec.msgpack.Decoder(State | Refusal | Failure).decode
decode_pulse: Final = msgspec.msgpack.Decoder(Pulse).decode
decode_watermarks: Final = msgspec.msgpack.Decoder(dict[str, int]).decode
decode_membership: Final = msgspec.msgpack.Decoder(Membership).decode
decode: Final = msgspec.msgpack.decode

Frame = tuple[FrameKind, int, bytes, list[bytes]]
"""A received frame: its kind, request id, payload, and the chunks of any part that followed it."""


def frame(kind: FrameKind, request_id: int, payload: bytes) -> bytes:
    return HEADER.pack(len(payload), request_id, kind) + payload


def record(seal: Seal, frames: bytes) -> bytes:
    """Wrap encoded frames in a record with their length and MAC. Records must be sent in the order of these calls."""
    return RECORD.pack(len(frames), seal.tag(frames)) + frames


def records(seal: Seal, frames: Sequence[bytes], bytes_max: int) -> bytes:
    """Wrap encoded frames in one authenticated record if they fit in `bytes_max`, and otherwise in one record each."""
    if len(frames) == 1:
        return record(seal, frames[0])
    joined = b"".join(frames)
    if len(joined) <= bytes_max:
        return record(seal, joined)
    return b"".join(record(seal, each) for each in frames)


def pieces(part: bytes, piece_bytes: int) -> list[memoryview]:
    """Split a part into pieces, without copying, so that sending can pause between them when the other side is slow."""
    view = memoryview(part)
    return [view[at : at + piece_bytes] for at in range(0, len(part), piece_bytes)]


class BadFrame(Exception):
    """A peer has sent bytes that violate the link protocol, so the connection must be closed."""


class Forged(BadFrame):
    """A record failed authentication, because bytes were altered, repeated, omitted or reordered in transit."""


class FrameDecoder:
    """An incremental decoder that turns the bytes of a link into frames, and verifies the MAC of each record."""

    def __init__(self, seal: Seal) -> None:
        self._seal = seal
        self._held: list[bytes] = []
        self._held_bytes = 0
        self._needed_bytes = RECORD.size
        self._part: tuple[FrameKind, int, bytes] | None = None
        self._chunks: list[bytes] = []
        self._missing_bytes = 0

    @property
    def is_in_part(self) -> bool:
        """Whether the decoder is in the middle of the raw bytes of a part."""
        return self._part is not None

    @property
    def missing_bytes(self) -> int:
        """The number of raw bytes that the current part still lacks, or 0 between parts."""
        return self._missing_bytes

    def feed(self, received: bytes) -> Iterator[Frame]:
        """Consume received bytes, and yield each frame that they complete. Raises BadFrame for invalid input."""
        if self._held:
            self._held.append(received)
            self._held_bytes += len(received)
            if self._held_bytes < self._needed_bytes:
                return
            received, self._held = b"".join(self._held), []
        at = 0
        while True:
            if self._part is not None:
                at = self._take_of_part(received, at)
                if self._missing_bytes:
                    return
                yield self._with_part()
            left_bytes = len(received) - at
            if left_bytes < RECORD.size:
                self._needed_bytes = RECORD.size
                break
            length, tag = RECORD.unpack_from(received, at)
            if length > PAYLOAD_BYTES_MAX + HEADER.size:
                raise BadFrame(f"a record of {length} bytes")
            if left_bytes < RECORD.size + length:
                self._needed_bytes = RECORD.size + length
                break
            at += RECORD.size
            frames = received[at : at + length]
            at += length
            if not self._seal.fits(tag, frames):
                raise Forged("a record was altered, repeated, left out or forged")
            yield from self._within(frames)
        if left_bytes:
            self._held, self._held_bytes = [received[at:]], left_bytes

    def _within(self, frames: bytes) -> Iterator[Frame]:
        """Yield the frames of one record. A frame that announces a part must be last, and is held until it arrives."""
        at = 0
        while at < len(frames):
            if self._part is not None:
                raise BadFrame("a frame where a part must follow")
            if len(frames) - at < HEADER.size:
                raise BadFrame("a record that ends within a frame")
            length, request_id, number = HEADER.unpack_from(frames, at)
            at += HEADER.size
            payload = frames[at : at + length]
            at += length
            if len(payload) < length:
                raise BadFrame("a record that ends within a frame")
            try:
                kind = FrameKind(number)
            except ValueError:
                raise BadFrame(f"a frame of kind {number}") from None
            if kind not in (FrameKind.PUT_PART, FrameKind.PART_FOLLOWS):
                yield kind, request_id, payload, []
                continue
            header = decode(payload, type=PartHeader)
            size_bytes = header.size_bytes
            if not 0 <= size_bytes <= PART_BYTES + (HEADER_BYTES_MAX if header.shard else 0):
                raise BadFrame(f"a part of {size_bytes} bytes")
            self._part, self._missing_bytes = (kind, request_id, payload), size_bytes

    def _take_of_part(self, received: bytes, at: int) -> int:
        """Consume the available bytes of the current part, starting at offset `at`, and return the next offset."""
        piece = received[at : at + self._missing_bytes] if at or len(received) > self._missing_bytes else received
        if piece:
            self._chunks.append(piece)
            self._missing_bytes -= len(piece)
        return at + len(piece)

    def _with_part(self) -> Frame:
        assert self._part is not None
        kind, request_id, payload = self._part
        chunks = self._chunks
        self._part, self._chunks = None, []
        return kind, request_id, payload, chunks
