"""Lets pyiceberg, in a thread, use `Files` on the node's event loop. It gets no other way to a disk or a network."""

import asyncio
import copy
import io
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

import pyarrow
from pyiceberg.avro import file as avro_file
from pyiceberg.io import FileIO, InputFile, OutputFile

from impl.api.iceberg.catalog.files import Files
from impl.api.iceberg.errors import NoSuchFile
from impl.api.iceberg.formats.decoding import StrictDecoder, modest_rows, plain_avro

FILE_BYTES_MAX: Final = 256 * 1024 * 1024
TIMEOUT_S: Final = 300.0
T = TypeVar("T")

vars(avro_file)["new_decoder"] = StrictDecoder


class BucketIO(FileIO):
    """Make it on the event loop, and use it in another thread. Files are read whole, and must be Avro."""

    def __init__(self, files: Files) -> None:
        super().__init__()
        self.files = files
        self.checked = plain_avro
        self._loop = asyncio.get_running_loop()

    def for_rows(self) -> "BucketIO":
        """The same directory, to read data files and Delta logs instead of Avro."""
        other = copy.copy(self)
        other.checked = modest_rows
        return other

    def new_input(self, location: str) -> InputFile:
        """A file to read."""
        return _File(location, self)

    def new_output(self, location: str) -> OutputFile:
        """A file to write."""
        return _File(location, self)

    def delete(self, location: str | InputFile | OutputFile) -> None:
        """Delete a file."""
        self.wait(self.files.delete(location if isinstance(location, str) else location.location))

    def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the event loop, and return its result."""
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(TIMEOUT_S)


class _File(InputFile, OutputFile):
    def __init__(self, location: str, bucket: BucketIO) -> None:
        super().__init__(location)
        self._bucket = bucket

    def __len__(self) -> int:
        return self._bucket.wait(self._bucket.files.open(self.location))[0].size_bytes

    def exists(self) -> bool:
        try:
            return len(self) >= 0
        except NoSuchFile:
            return False

    def open(self, seekable: bool = True) -> Any:
        content = self._bucket.wait(self._bucket.files.read(self.location, FILE_BYTES_MAX))
        return pyarrow.BufferReader(self._bucket.checked(content))

    def create(self, overwrite: bool = False) -> Any:
        return _Output(self.location, self._bucket)

    def to_input_file(self) -> InputFile:
        return self


class _Output(io.BytesIO):
    def __init__(self, location: str, bucket: BucketIO) -> None:
        super().__init__()
        self._location = location
        self._bucket = bucket

    def close(self) -> None:
        if not self.closed:
            content = self.getvalue()
            super().close()
            self._bucket.wait(self._bucket.files.write(self._location, content))

    def __del__(self) -> None:
        """An abandoned file is not written: the garbage collector may run on the event loop."""
