"""The fuzz target for erasure coding, with its seed inputs."""

from contextlib import suppress
from typing import Final

from impl.base.errors import ChecksumMismatch, InvalidArgument
from impl.base.model import Code, PartRef
from impl.bodies import shard
from impl.bodies.backends import BACKENDS
from impl.protocol.striping import sources
from impl.storage.parts import sha256

_CODES: Final = (
    *(Code(4, 0, 2, backend) for backend in BACKENDS),
    Code(6, 2, 2, "isa_l_vandermonde"),
    Code(1, 0, 2, ""),
)
_ONE: Final = shard.split(PartRef(sha256([b"a body"]), 6, _CODES[0]), [b"a body"])[5]
SEEDS: Final = (b"\0\3\0a body", b"\4\7\1" + bytes(100), b"%s %s" % (_ONE.name.encode(), b"".join(_ONE.chunks())))


def decode(data: bytes) -> None:
    """Fuzz the parsing and the rebuilding of erasure-coded shards, by reading the input in two ways.

    First, the input is a shard's name, a space, and the shard's file. Second, it is one byte that selects a code, a
    two-byte mask of lost shards, and a body to encode. The remaining shards must rebuild the lost ones exactly.

    Raises:
        InvalidArgument: The mask loses too many shards.
    """
    name, _, file = data.partition(b" ")
    shard.seal_of(name.decode(errors="backslashreplace"), [file])
    with suppress(ChecksumMismatch):
        assert b"".join(shard.parse(name.decode(errors="backslashreplace"), file).chunks()) == file
    if len(data) > 3:
        code, lost, body = _CODES[data[0] % len(_CODES)], int.from_bytes(data[1:3], "little"), data[3:]
        shards, every = shard.split(PartRef(sha256([body]), len(body), code), [body]), range(code.width)
        chosen = sources(code, every, [index for index in every if not lost >> index & 1])
        if not chosen:
            raise InvalidArgument("too many shards are lost")
        pieces = {index: shard.Piece(shards[index].digests, bytes(shards[index].content)) for index in chosen}
        assert shard.rebuilt(shards[0].stripe, pieces, every) == shards
