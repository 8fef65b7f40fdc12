"""Reads the records of a CSV, JSON or Parquet object, and writes rows as CSV or JSON."""

import csv
import io
import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from impl.components.select.query import Csv, CsvInput, JsonOutput, Output, QueryError, SelectJob
from impl.components.select.values import JSON, MISSING, Fields, ResultRow, text

RECORD_BYTES_MAX: Final = 1024 * 1024
"""The maximum size of one input record, which is the same as in Amazon S3."""
READ_BYTES: Final = 64 * 1024
_NOT_SPACE: Final = re.compile(r"\S")


def records(job: SelectJob, source: io.RawIOBase) -> Iterator[object]:
    """Parse a decompressed object into records, according to the request's input format and scan range.

    Parquet, and JSON of the type DOCUMENT, are read into memory as a whole. The other formats are streamed.
    """
    given, scanned = job.request.input_serialization, _scanned(job)
    if given.csv is not None:
        return _csv(given.csv, source, scanned)
    if given.json is None:
        return _parquet(source.readall())
    if given.has_lines:
        return (
            json.loads(line) for start, line in _lines(source, "\n", scanned.stop) if start in scanned and line.strip()
        )
    return _documents(source.readall().decode("utf-8-sig"))


def writer(output: Output) -> Callable[[ResultRow], bytes]:
    """Return a function that encodes one result row as CSV or JSON, including the record delimiter."""
    if output.csv is None:
        end = ((output.json or JsonOutput()).record_delimiter or "\n").encode()
        return lambda row: JSON.encode({name: value for name, value in row if value is not MISSING}) + end
    rows = csv.writer(
        _Encoding(),
        lineterminator=output.csv.record_delimiter or "\n",
        quoting=csv.QUOTE_ALL if output.csv.quote_fields.upper() == "ALWAYS" else csv.QUOTE_MINIMAL,
        **_dialect(output.csv),
    )
    return lambda row: rows.writerow(text(value) for _, value in row)


class _Encoding:
    """A stand-in for a file whose `write` returns the encoded line, so that `writerow` returns that line too."""

    def write(self, line: str) -> bytes:
        return line.encode()


def _scanned(job: SelectJob) -> range:
    """Return the byte offsets at which a record must begin to be included, according to the request's ScanRange."""
    given, wanted = job.request.input_serialization, job.request.scan_range
    if wanted is None:
        return range(2**63)
    if given.compression_type != "NONE" or not given.has_lines:
        raise QueryError("ScanRange is for uncompressed JSON LINES, and CSV without quoted record delimiters.")
    if wanted.start is None:
        return range(0 if wanted.end is None else job.size_bytes - wanted.end, job.size_bytes)
    return range(wanted.start, job.size_bytes if wanted.end is None else wanted.end + 1)


def _lines(source: io.RawIOBase, delimiter: str, stop: int) -> Iterator[tuple[int, str]]:
    """Yield the byte offset and the text of each line. Lines that begin at or after `stop` may be omitted."""
    start, rest, end = 0, b"", delimiter.encode()
    while piece := source.read(READ_BYTES):
        *lines, rest = (rest + piece).split(end)
        for line in lines:
            yield start, line.decode("utf-8" if start else "utf-8-sig")
            start += len(line) + len(end)
        if start >= stop:
            return
        if len(rest) > RECORD_BYTES_MAX:
            raise QueryError(f"A record has more than {RECORD_BYTES_MAX} bytes; is RecordDelimiter right?")
    yield start, rest.decode()


def _dialect(given: Csv) -> dict[str, Any]:
    quote = given.quote_character or '"'
    escape = None if given.quote_escape_character in ("", quote) else given.quote_escape_character
    return {
        "delimiter": given.field_delimiter or ",",
        "quotechar": quote,
        "escapechar": escape,
        "doublequote": not escape,
    }


def _csv(given: CsvInput, source: io.RawIOBase, scanned: range) -> Iterator[Fields]:
    starts: list[int] = []  # of the lines of the record that is being read

    def lines() -> Iterator[str]:
        for start, line in _lines(source, given.record_delimiter or "\n", scanned.stop):
            if starts or (line.strip("\r") and line[0] != given.comments):
                starts.append(start)
                yield line + "\n"

    csv.field_size_limit(RECORD_BYTES_MAX)
    header, names = given.file_header_info.upper(), list[str]()
    for count, values in enumerate(csv.reader(lines(), **_dialect(given))):
        if count == 0 and header != "NONE":
            names = values if header == "USE" else []
        elif starts[0] in scanned:
            yield Fields(names, values)
        starts.clear()


def _documents(whole: str) -> Iterator[object]:
    decoder, end = json.JSONDecoder(), 0
    while start := _NOT_SPACE.search(whole, end):
        value, end = decoder.raw_decode(whole, start.start())
        yield value


def _parquet(whole: bytes) -> Iterator[object]:
    from pyarrow import parquet  # lazy import: only this format needs it

    for batch in parquet.ParquetFile(io.BytesIO(whole), pre_buffer=False).iter_batches(1024, use_threads=False):
        yield from batch.to_pylist()
