"""Runs one query, in a worker process."""

import bz2
import csv
import gzip
import io
import re
import zlib
from decimal import localcontext
from typing import TYPE_CHECKING, Any, Final

from impl.base.model import PART_BYTES
from impl.components.select import formats
from impl.components.select.query import RESULT_BYTES_MAX, Ending, QueryError, SelectJob
from impl.components.select.statement import Statement
from impl.components.select.values import DECIMALS
from impl.job_processes.child import blocking

if TYPE_CHECKING:
    from impl.services.encryption.streams import Content

_OF_INPUT: Final = (
    ValueError, TypeError, ArithmeticError, RecursionError, EOFError, OSError, csv.Error, re.error, zlib.error,
)  # fmt: skip
"""The exceptions that a value of the wrong type, or an object of the wrong format, can cause during a query."""


class _Counting(io.RawIOBase):
    def __init__(self, source: io.BufferedIOBase | io.RawIOBase) -> None:
        self._source = source
        self.read_bytes = 0

    def readinto(self, buffer: Any) -> int:
        count = self._source.readinto(buffer) or 0
        self.read_bytes += count
        return count


class _Object(io.RawIOBase):
    def __init__(self, content: "Content", size_bytes: int) -> None:
        self._content = content
        self._size_bytes = size_bytes
        self._offset = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = min(len(buffer), PART_BYTES, self._size_bytes - self._offset)
        buffer[:count] = blocking(self._content.read(self._offset, self._offset + count))
        self._offset += count
        return count


def run(job: SelectJob, source: io.BufferedIOBase) -> tuple[Ending, bytes]:
    """Run an S3 Select query on the object in `source`, and return its outcome and its formatted result rows.

    An invalid query, unsuitable data or an oversized result is reported in `Ending.error`, with empty result bytes.
    """
    processed = scanned = _Counting(source)
    if (compression := job.request.input_serialization.compression_type) != "NONE":
        processed = _Counting(gzip.open(scanned) if compression == "GZIP" else bz2.open(scanned))  # noqa: SIM115
    result = bytearray()
    try:
        statement, write = Statement(job.request.expression), formats.writer(job.request.output_serialization)
        with localcontext(DECIMALS):
            for row in statement.rows(formats.records(job, processed)):
                result += write(row)
                if len(result) > RESULT_BYTES_MAX:
                    raise QueryError(f"The result has more than {RESULT_BYTES_MAX} bytes; use ScanRange or LIMIT.")
    except QueryError as error:
        return Ending(str(error)[:300]), b""
    except _OF_INPUT as error:
        return Ending(f"The query does not fit the object: {error!r:.200}"), b""
    return Ending("", scanned.read_bytes, processed.read_bytes), bytes(result)


def run_on_object(job: SelectJob, content: "Content") -> tuple[Ending, bytes]:
    """Run a query as `run` does, in a worker process, reading the object from the node through `content`."""
    return run(job, io.BufferedReader(_Object(content, job.size_bytes), PART_BYTES))
