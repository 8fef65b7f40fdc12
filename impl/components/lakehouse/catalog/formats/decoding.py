"""Checks the Avro and Parquet files of clients before libraries decode them, as those trust what a file says."""

import bz2
import io
import json
import zlib
from collections.abc import Callable, Iterator
from typing import Any, Final

import fastavro
import pyarrow
from pyiceberg.avro.decoder import StreamingBinaryDecoder
from pyiceberg.avro.file import META_SCHEMA
from pyiceberg.avro.resolver import construct_reader

AVRO_BYTES_MAX: Final = 128 * 1024 * 1024
AVRO_RECORDS_MAX: Final = 250_000
PARQUET_BYTES_MAX: Final = 2 * 1024 * 1024 * 1024
VALUE_BYTES: Final = 8
"""What a decoded value is taken to need. In a file, a run of equal values takes almost nothing."""
_INFLATE: Final[dict[str, Callable[[bytes, int], bytes]]] = {
    "null": lambda block, bytes_max: block,
    "deflate": lambda block, bytes_max: zlib.decompressobj(-zlib.MAX_WBITS).decompress(block, bytes_max),
    "bzip2": lambda block, bytes_max: bz2.BZ2Decompressor().decompress(block, bytes_max),
    "zstandard": lambda block, bytes_max: pyarrow.input_stream(memoryview(block), "zstd").read(bytes_max),
}


class StrictDecoder(StreamingBinaryDecoder):
    """Moves only forward, and only within its bytes. pyiceberg's compiled decoder reads beyond its buffer."""

    def skip(self, n: int) -> None:
        """Raises ValueError for a negative length, and EOFError."""
        self.read(n)

    def read_int(self) -> int:
        """A number in zigzag coding. Raises ValueError if it has more than ten bytes, and EOFError."""
        number = 0
        for shift in range(0, 64, 7):
            byte = self.read(1)[0]
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return (number >> 1) ^ -(number & 1)
        raise ValueError("a number in an Avro file is too long")


def plain_avro(content: bytes) -> bytes:
    """The same records in one block, uncompressed. Raises ValueError, KeyError or EOFError.

    pyiceberg takes an empty block, or one that is cut short, for the end. Files named after it would pass for orphans.
    """
    decoder, output = StrictDecoder(content), io.BytesIO()
    magic, header, sync = construct_reader(META_SCHEMA).read(decoder)
    _require_bytes(json.loads(header["avro.schema"]))
    count, records = 0, bytearray()
    for more, block in _blocks(decoder, len(content), sync):
        count += more
        records += _inflated(header.get("avro.codec", "null"), block, AVRO_BYTES_MAX + 1 - len(records))
        if count > AVRO_RECORDS_MAX or len(records) > AVRO_BYTES_MAX:
            raise ValueError(f"an Avro file has more than {AVRO_RECORDS_MAX} records or {AVRO_BYTES_MAX} decoded bytes")
    output.write(magic)
    fastavro.schemaless_writer(output, {"type": "map", "values": "string"}, header | {"avro.codec": "null"})
    output.write(sync)
    for number in (count, len(records)):
        fastavro.schemaless_writer(output, "long", number)
    return b"".join((output.getvalue(), records, sync))


def modest_rows(content: bytes) -> bytes:
    """The same bytes. Raises ValueError if they are Parquet that is too large decoded, as far as its footer tells."""
    from pyarrow import parquet  # lazy import: it takes a while, and few requests need it

    if content.endswith(b"PAR1"):
        footer = parquet.read_metadata(pyarrow.BufferReader(content))
        groups = map(footer.row_group, range(footer.num_row_groups))
        size_bytes = sum(max(each.total_byte_size, each.num_rows * each.num_columns * VALUE_BYTES) for each in groups)
        if size_bytes > PARQUET_BYTES_MAX:
            raise ValueError(f"a Parquet file has {size_bytes} decoded bytes; write files below {PARQUET_BYTES_MAX}")
    return content


def _blocks(decoder: StrictDecoder, end: int, sync: bytes) -> Iterator[tuple[int, bytes]]:
    while decoder.tell() < end:
        count, block = decoder.read_int(), decoder.read_bytes()
        if count < 0 or decoder.read(len(sync)) != sync:
            raise ValueError("a block of an Avro file is damaged")
        if count:
            yield count, block


def _inflated(codec: str, block: bytes, bytes_max: int) -> bytes:
    if codec not in _INFLATE:
        raise ValueError(f"an Avro file has the codec {codec[:50]!r}; use one of {', '.join(_INFLATE)}")
    try:
        return _INFLATE[codec](block, bytes_max)
    except (zlib.error, OSError):
        raise ValueError(f"a block of an Avro file is not {codec}") from None


def _require_bytes(repeated: Any) -> None:
    if _is_empty(repeated):
        raise ValueError("an Avro file repeats values that take no bytes, so there could be any number of them")


def _is_empty(kind: Any) -> bool:
    """Do values of this Avro type take no bytes? Checks all types within it, and refuses references by name."""
    match kind:
        case "null" | "boolean" | "int" | "long" | "float" | "double" | "bytes" | "string":
            return bool(kind == "null")
        case {"type": "record", "fields": fields}:
            return sum(_is_empty(field["type"]) for field in fields) == len(fields)
        case {"type": "fixed", "size": int(size_bytes)}:
            return size_bytes < 1
        case {"type": "array", "items": repeated} | {"type": "map", "values": repeated}:
            _require_bytes(repeated)
        case {"type": annotated}:
            return _is_empty(annotated)
        case [*branches]:
            for branch in branches:
                _is_empty(branch)
        case _:
            raise ValueError(f"an Avro file has the type {str(kind)[:50]!r}, which the server does not read")
    return False
