"""Validates clients' Avro and Parquet files before they reach the libraries, which trust a file's content."""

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
"""The assumed size of one decoded Parquet value. In a file, a run of equal values takes almost no space."""
_INFLATE: Final[dict[str, Callable[[bytes, int], bytes]]] = {
    "null": lambda block, bytes_max: block,
    "deflate": lambda block, bytes_max: zlib.decompressobj(-zlib.MAX_WBITS).decompress(block, bytes_max),
    "bzip2": lambda block, bytes_max: bz2.BZ2Decompressor().decompress(block, bytes_max),
    "zstandard": lambda block, bytes_max: pyarrow.input_stream(memoryview(block), "zstd").read(bytes_max),
}


class StrictDecoder(StreamingBinaryDecoder):
    """An Avro decoder that moves only forward and never reads beyond its input.

    This class replaces pyiceberg's compiled decoder, which can read beyond its buffer.
    """

    def skip(self, n: int) -> None:
        """Skip `n` bytes. Raises ValueError if `n` is negative, and EOFError if fewer bytes remain."""
        self.read(n)

    def read_int(self) -> int:
        """Read a zigzag-encoded integer. Raises ValueError if it exceeds ten bytes, and EOFError if it is cut short."""
        number = 0
        for shift in range(0, 64, 7):
            byte = self.read(1)[0]
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return (number >> 1) ^ -(number & 1)
        raise ValueError("a number in an Avro file is too long")


def plain_avro(content: bytes) -> bytes:
    """Validate an Avro file, and return an equivalent file that has all records in one uncompressed block.

    pyiceberg mistakes an empty or truncated block for the end of the file. The data files that later blocks name would
    then be taken for orphans.

    Raises:
        ValueError, KeyError, EOFError: The file is malformed, unsupported or too large.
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
    """Return a file's content unchanged, after checking that it is not a Parquet file that is too large to decode.

    Raises ValueError if the Parquet footer indicates more than PARQUET_BYTES_MAX decoded bytes.
    """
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
    """Return whether values of an Avro type are encoded in zero bytes.

    Nested types are checked too. Raises ValueError for an array or map of such values, and for a reference by name.
    """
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
