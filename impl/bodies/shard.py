"""A shard as a file, and on the wire. It describes itself, so a stripe can be put together without any database.

    name      <SHA-256 of the stripe>.<its size in bytes>.<k>-<local>-<m>-<backend>.<index>
    content   MAGIC, the length of the name (one byte), the name, the SHA-256 of each of the stripe's shards,
              the SHA-256 of all that (the *seal*), and then the shard's bytes

As each shard has the digests of all others, one that is rebuilt is compared with what the writer computed.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from impl.base.errors import ChecksumMismatch
from impl.base.model import Code, PartRef
from impl.bodies import codec
from impl.bodies.backends import BACKENDS, Bytes

MAGIC: Final = b"amberio-shard/1\n"
HEADER_BYTES_MAX: Final = 1024
_DIGEST_BYTES: Final = 32
NAME: Final = re.compile(r"([0-9a-f]{64})\.(\d{1,9})\.(\d\d?)-(\d\d?)-(\d\d?)-(\w{0,32})\.(\d\d?)", re.ASCII)


class Shard(NamedTuple):
    """A verified shard of an erasure-coded stripe.

    `number` is its index in the stripe. `digests` is the concatenated SHA-256 of all the stripe's shards, and `content`
    matches its own entry there.
    """

    stripe: PartRef
    number: int
    digests: bytes
    content: Bytes

    @property
    def name(self) -> str:
        return name_of(self.stripe, self.number)

    def chunks(self) -> tuple[bytes, Bytes]:
        """Return the header and the content, which together make up the shard's file."""
        return _header(self.name, self.digests), self.content


class Piece(NamedTuple):
    """A verified byte range of a shard's content, with the `digests` from the shard's header."""

    digests: bytes
    content: bytes


def code_of(stripe: PartRef) -> Code:
    assert stripe.code is not None, "it is a stripe"
    return stripe.code


def stripe_name(stripe: PartRef) -> str:
    """Return the common prefix of a stripe's shard names: `<SHA-256>.<size>.<k>-<local>-<m>-<backend>`."""
    code = code_of(stripe)
    return f"{stripe.digest}.{stripe.size_bytes}.{code.k}-{code.local}-{code.m}-{code.backend}"


def name_of(stripe: PartRef, index: int) -> str:
    """Return the file name of a shard: the name of its stripe, a dot, and its index."""
    return f"{stripe_name(stripe)}.{index}"


def named(name: str) -> tuple[PartRef, int] | None:
    """Parse the file name of a shard into its stripe and its index. Return None if it is not a valid name."""
    if (found := NAME.fullmatch(name)) is None:
        return None
    digest, size_bytes, k, local, m, backend, index = found.groups()
    code = Code(int(k), int(local), int(m), backend)
    stripe, at = PartRef(digest, int(size_bytes), code), int(index)
    is_coded = code.k > 1 and code.m > 0 and backend in BACKENDS and not code.k % (code.local or 1)
    is_known = (is_coded or code == Code(1, 0, code.m, "")) and at < code.width
    return (stripe, at) if is_known and name == name_of(stripe, at) else None


def split(stripe: PartRef, chunks: Sequence[bytes]) -> list[Shard]:
    """Erasure-code the concatenated `chunks` with the stripe's code, and return all shards in index order."""
    contents = codec.encode(code_of(stripe), b"".join(chunks))
    digests = b"".join(hashlib.sha256(content).digest() for content in contents)
    return [Shard(stripe, index, digests, content) for index, content in enumerate(contents)]


def header_bytes(name: str) -> int:
    """Return the size of the header of a shard's file, or 0 if `name` is not the name of a shard."""
    found = named(name)
    return len(_start(name)) + _DIGEST_BYTES * (code_of(found[0]).width + 1) if found else 0


def digests_in(name: str, header: bytes) -> bytes | None:
    """Return the digests in the header of the shard with this name, or None if any bit of the header is wrong."""
    digests = header[len(_start(name)) : -_DIGEST_BYTES]
    return digests if len(header) == header_bytes(name) and header == _header(name, digests) else None


def seal_of(name: str, chunks: Iterable[bytes]) -> str:
    """Return in hex the seal that is stored in a shard file: the SHA-256 that ends its header.

    `chunks` are the bytes of the file, and are not verified. The header has the digest of the content, so the seal
    identifies the whole file if `parse` accepts it. The result is "" if `name` is not the name of a shard.
    """
    header, last = b"", header_bytes(name)
    for chunk in chunks:
        header += chunk[: last - len(header)]
    return header[-_DIGEST_BYTES:].hex()


def parse(name: str, file: bytes) -> Shard:
    """Parse and verify the bytes of a shard file, and return the shard.

    Raises ChecksumMismatch if the name is not valid, or if any bit of the file is wrong.
    """
    if (found := named(name)) is None:
        raise ChecksumMismatch(f"{name[:200]!r} is not the name of a shard")
    first = header_bytes(name)
    digests = digests_in(name, file[:first])
    if digests is None or not _matches(shard := Shard(*found, digests, memoryview(file)[first:])):
        raise ChecksumMismatch(f"the shard {name} does not match its digest")
    return shard


def common_digests(stripe: PartRef, pieces: Mapping[int, Piece]) -> bytes:
    """Return the digests that pieces of a stripe, by shard index, share. Raises ChecksumMismatch if they differ."""
    digests, *others = {piece.digests for piece in pieces.values()}
    if others:
        raise ChecksumMismatch(f"the shards {sorted(pieces)} of {stripe_name(stripe)} come from different writes")
    return digests


def rebuilt(stripe: PartRef, sources: Mapping[int, Piece], wanted: Collection[int]) -> list[Shard]:
    """Return the shards with the wanted indexes, decoding those that are not among `sources`, which must be whole.

    Raises:
        ChecksumMismatch: The sources come from different writes, or a result does not match the writer's digest.
        ValueError: The sources are too few.
    """
    digests = common_digests(stripe, sources)
    known = {index: piece.content for index, piece in sources.items()}
    contents = known if known.keys() >= set(wanted) else codec.rebuild(code_of(stripe), known, wanted)
    shards = [Shard(stripe, index, digests, contents[index]) for index in wanted]
    if not all(map(_matches, shards)):
        raise ChecksumMismatch(f"the shards {sorted(known)} of {stripe_name(stripe)} do not decode to what was written")
    return shards


def _start(name: str) -> bytes:
    return MAGIC + bytes([len(name)]) + name.encode()


def _header(name: str, digests: bytes) -> bytes:
    described = _start(name) + digests
    return described + hashlib.sha256(described).digest()


def _matches(shard: Shard) -> bool:
    first = _DIGEST_BYTES * shard.number
    return hashlib.sha256(shard.content).digest() == shard.digests[first : first + _DIGEST_BYTES]
