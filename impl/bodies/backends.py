"""The libraries that compute Reed-Solomon parities, behind one interface. Each is imported when it is first used.

All of them keep the data shards as they are, but their parities differ. So a stripe records its backend, and is only
ever decoded by that. To add one, write a class with the two methods of `CodingBackend`, and add a row to `BACKENDS`.
"""

import struct
import zlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from importlib import import_module
from typing import Final, Protocol

Bytes = bytes | memoryview


class CodingBackend(Protocol):
    """The interface of a library that computes m parity shards from k data shards, and decodes them.

    The code must be systematic, which means that the data shards are stored unchanged. Data shards have the indexes 0
    to k - 1, and the parities follow. Callers pass shards that all have the same, even length.
    """

    def encode(self, data: Sequence[Bytes]) -> Sequence[Bytes]:
        """Return the m parity shards of the k data shards, in order."""
        ...

    def decode(self, shards: Mapping[int, Bytes]) -> Sequence[Bytes]:
        """Return the k data shards in order, given any k shards by index.

        Raises ValueError if the code cannot decode this combination of shards.
        """
        ...


class Liberasurecode:
    """A `CodingBackend` that uses the code `ec_type` of the pyeclib library.

    The library's fragment header is removed after encoding and rebuilt for decoding, because a shard has its own
    header.
    """

    # struct fragment_header_s of liberasurecode's erasurecode.h: index, size, size of the backend's metadata, size of
    # the data, what is the same for all fragments, version, CRC-32 of all before the magic number, padding
    _HEADER: Final = struct.Struct("<IIIQ47sI9x")
    _CHECKED_BYTES: Final = 59

    def __init__(self, ec_type: str, k: int, m: int) -> None:
        from pyeclib.ec_iface import ECDriver

        self._k = k
        self._driver = ECDriver(k=k, m=m, ec_type=ec_type)
        self._common = self._HEADER.unpack_from(self._driver.encode(bytes(2 * k))[0])[4]

    def encode(self, data: Sequence[Bytes]) -> Sequence[Bytes]:
        return [memoryview(each)[self._HEADER.size :] for each in self._driver.encode(b"".join(data))[self._k :]]

    def decode(self, shards: Mapping[int, Bytes]) -> Sequence[Bytes]:
        from pyeclib.ec_iface import ECDriverError

        try:
            whole = memoryview(self._driver.decode([self._fragment(*each) for each in shards.items()]))
        except ECDriverError as error:
            raise ValueError(str(error)) from error
        size_bytes = len(whole) // self._k
        return [whole[at : at + size_bytes] for at in range(0, len(whole), size_bytes)]

    def _fragment(self, index: int, shard: Bytes) -> bytes:
        fields = (index, len(shard), 0, len(shard) * self._k, self._common)
        checksum = zlib.crc32(self._HEADER.pack(*fields, 0)[: self._CHECKED_BYTES])
        return self._HEADER.pack(*fields, checksum) + shard


class Zfec:
    """A `CodingBackend` that uses Rizzo's code from zfec. That library is an optional extra, as it is under the GPL."""

    def __init__(self, k: int, m: int) -> None:
        zfec = import_module("zfec")  # an extra, without type hints
        self._parities = list(range(k, k + m))
        self._encoder, self._decoder = zfec.Encoder(k, k + m), zfec.Decoder(k, k + m)

    def encode(self, data: Sequence[Bytes]) -> Sequence[Bytes]:
        return list(self._encoder.encode(tuple(data), self._parities))

    def decode(self, shards: Mapping[int, Bytes]) -> Sequence[Bytes]:
        return list(self._decoder.decode(tuple(shards.values()), tuple(shards)))


class Copies:
    """A `CodingBackend` for plain replication: there is one data shard, and each parity is a copy of it."""

    def __init__(self, k: int, m: int) -> None:
        self._m = m

    def encode(self, data: Sequence[Bytes]) -> Sequence[Bytes]:
        return [data[0]] * self._m

    def decode(self, shards: Mapping[int, Bytes]) -> Sequence[Bytes]:
        return list(shards.values())


BACKENDS: Final[Mapping[str, Callable[[int, int], CodingBackend]]] = {
    "isa_l_cauchy": partial(Liberasurecode, "isa_l_rs_cauchy"),
    "isa_l_vandermonde": partial(Liberasurecode, "isa_l_rs_vand"),
    "liberasurecode": partial(Liberasurecode, "liberasurecode_rs_vand"),
    "zfec": Zfec,
}
"""The factories of the backends by name, each called with (k, m). The names are part of the format on disk."""
