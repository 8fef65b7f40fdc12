"""The process that runs one query: a `Job` and the object on its input, an `Ending` and the result on its output."""

import bz2
import csv
import gzip
import io
import os
import re
import resource
import sys
import zlib
from typing import Any, Final

import msgspec

from impl.api.s3.select import formats
from impl.api.s3.select.request import QUERY_S_MAX, RESULT_BYTES_MAX, Ending, Job, QueryFault
from impl.api.s3.select.statement import Statement

MEMORY_BYTES_MAX: Final = 512 * 1024 * 1024
_OF_INPUT: Final = (
    ValueError, TypeError, ArithmeticError, RecursionError, EOFError, OSError, csv.Error, re.error, zlib.error,
)  # fmt: skip
"""What values of the wrong type, and objects of the wrong format, raise."""


class _Counting(io.RawIOBase):
    def __init__(self, source: io.BufferedIOBase | io.RawIOBase) -> None:
        self._source = source
        self.read_bytes = 0

    def readinto(self, buffer: Any) -> int:
        count = self._source.readinto(buffer) or 0
        self.read_bytes += count
        return count


def run(job: Job, source: io.BufferedIOBase) -> tuple[Ending, bytes]:
    """How the query ended, and its result."""
    processed = scanned = _Counting(source)
    if (compression := job.request.input_serialization.compression_type) != "NONE":
        processed = _Counting(gzip.open(scanned) if compression == "GZIP" else bz2.open(scanned))  # noqa: SIM115
    result = bytearray()
    try:
        statement, write = Statement(job.request.expression), formats.writer(job.request.output_serialization)
        for row in statement.rows(formats.records(job, processed)):
            result += write(row)
            if len(result) > RESULT_BYTES_MAX:
                raise QueryFault(f"The result has more than {RESULT_BYTES_MAX} bytes; use ScanRange or LIMIT.")
    except MemoryError:
        return Ending(f"The query needs more than {MEMORY_BYTES_MAX} bytes of memory."), b""
    except QueryFault as fault:
        return Ending(str(fault)[:300]), b""
    except _OF_INPUT as error:
        return Ending(f"The query does not fit the object: {error!r:.200}"), b""
    return Ending("", scanned.read_bytes, processed.read_bytes), bytes(result)


def main() -> None:
    """Run the job on standard input, within limits that hold even if the node is killed."""
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))  # uvloop passes on duplicates, which would keep the input open
    limits = {resource.RLIMIT_DATA: MEMORY_BYTES_MAX, resource.RLIMIT_CPU: QUERY_S_MAX + 1, resource.RLIMIT_CORE: 0}
    for kind, most in limits.items():
        resource.setrlimit(kind, (most, most))
    os.environ.update(ARROW_DEFAULT_MEMORY_POOL="system", OMP_NUM_THREADS="1")  # or their reserves exceed the limit
    with open(sys.stdin.fileno(), "rb") as source:
        ending, result = run(msgspec.json.decode(source.readline(), type=Job), source)
    sys.stdout.buffer.writelines((msgspec.json.encode(ending), b"\n", result))


if __name__ == "__main__":
    main()
