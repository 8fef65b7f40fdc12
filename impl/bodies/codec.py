"""Computes the shards of a stripe from its bytes, and missing shards from others.

Encoding and decoding block, so call them from a thread.

A locally repairable code is a pyramid code (Huang, Chen and Li, 2007). It starts from Reed-Solomon with one more
parity, which must be the XOR of all data, and stores that parity in pieces: the XOR of each group. A single lost shard
is thus rebuilt from its group alone, and the pieces add up to the extra parity when more are lost.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import cache
from itertools import combinations

from impl.base.errors import ConfigError, InternalError
from impl.base.model import Code
from impl.bodies.backends import BACKENDS, Bytes, CodingBackend, Copies
from impl.config.storage import LRC_BACKEND, RS_BACKEND, BodySettings
from impl.protocol.striping import WIDTH_MAX, groups, tolerance


def shard_bytes(code: Code, size_bytes: int) -> int:
    """Return the length of each shard of a stripe: `size_bytes / k`, rounded up to an even number.

    The last data shards are padded with zeros.
    """
    return -(-size_bytes // (2 * code.k)) * 2


def covering(code: Code, size_bytes: int, span: range) -> range:
    """Return the indexes of the data shards that hold the byte offsets `span` of a stripe of `size_bytes`."""
    each_bytes = shard_bytes(code, size_bytes)
    return range(span.start // each_bytes, -(-span.stop // each_bytes))


def encode(code: Code, stripe: bytes) -> list[Bytes]:
    """Return all shards of a stripe in index order: data shards, local parities, and global parities."""
    each_bytes = shard_bytes(code, len(stripe))
    padded = memoryview(stripe.ljust(each_bytes * code.k, b"\0"))
    return _with_parities(code, [padded[at : at + each_bytes] for at in range(0, len(padded), each_bytes)])


def rebuild(code: Code, shards: Mapping[int, Bytes], wanted: Collection[int]) -> dict[int, Bytes]:
    """Compute the shards with the wanted indexes from the available shards, and return them by index.

    Raises ValueError if the available shards are too few. `striping.sources` tells which sets suffice.
    """
    known = dict(shards)
    for members in groups(code):
        if len(lost := [index for index in members if index not in known]) == 1:
            known[lost[0]] = _xor(code, [known[index] for index in members if index in known])
    if not known.keys() >= set(wanted):
        data = _data(code, known)
        known = dict(enumerate(data if max(wanted) < code.k else _with_parities(code, data)))
    return {index: known[index] for index in wanted}


@cache
def undecodable(code: Code) -> tuple[int, ...] | None:
    """Return the indexes of some shards whose loss the code should tolerate, but its backend cannot decode.

    The result is None if there is no such set. That is a proof, because all sets are tried on data that is a basis, and
    the code is linear. The search takes a few milliseconds for 8+4, and some seconds for 10+10.

    Raises InternalError if the backend's library is not installed.
    """
    basis = b"".join(bytes(2 * index) + b"\1" + bytes(2 * (code.k - index) - 1) for index in range(code.k))
    shards, data = encode(code, basis), range(code.k)
    for lost in combinations(range(code.width), tolerance(code)):
        try:
            found = rebuild(code, {index: shard for index, shard in enumerate(shards) if index not in lost}, data)
        except ValueError:
            return lost
        if b"".join(found.values()) != basis:
            return lost
    return None


def check_codes(bodies: BodySettings) -> None:
    """Raise ConfigError unless each configured code's library is installed, and decodes every tolerated loss."""
    errors = []
    for code in filter(None, bodies.codes.values()):
        if code.width > WIDTH_MAX or (code.local and code.k % code.local):
            continue  # already reported by the configuration's reader
        try:
            if (lost := undecodable(code)) is not None:
                better = f"{LRC_BACKEND} or liberasurecode" if code.local else RS_BACKEND
                why = f"the backend {code.backend} cannot decode it without the shards {list(lost)}"
                errors.append(f"bodies has {code}: {why}; use {better}")
        except InternalError as error:
            errors.append(f"bodies has {code}: {error}")
    if errors:
        raise ConfigError("\n".join(errors))


def _with_parities(code: Code, data: Sequence[Bytes]) -> list[Bytes]:
    parities = _backend(code.backend, code.k, tolerance(code)).encode(data)
    local = [_xor(code, [data[index] for index in members[:-1]]) for members in groups(code)]
    return [*data, *local, *(parities[1:] if code.local else parities)]


def _data(code: Code, known: Mapping[int, Bytes]) -> Sequence[Bytes]:
    """Return the data shards, by decoding the Reed-Solomon code in which the local parities are one shard."""
    local, first_global = range(code.k, code.k + code.local), code.k + code.local
    inner = {index: known[index] for index in range(code.k) if index in known}
    shift = max(code.local - 1, 0)
    inner |= {index - shift: known[index] for index in range(first_global, code.width) if index in known}
    if len(inner) < code.k and local and all(index in known for index in local):
        inner[code.k] = _xor(code, [known[index] for index in local])
    if len(inner) < code.k:
        raise ValueError(f"the shards {sorted(known)} of {code} are too few")
    return _backend(code.backend, code.k, tolerance(code)).decode(dict(list(inner.items())[: code.k]))


def _xor(code: Code, shards: Sequence[Bytes]) -> Bytes:
    return _backend(code.backend, len(shards), 1).encode(shards)[0]


@cache
def _backend(name: str, k: int, m: int) -> CodingBackend:
    try:
        return Copies(k, m) if k == 1 else BACKENDS[name](k, m)
    except ModuleNotFoundError as error:
        package = "'amberio[zfec]'" if name == "zfec" else error.name
        raise InternalError(f"the backend {name} needs {error.name}, which is missing; pip install {package}") from None
