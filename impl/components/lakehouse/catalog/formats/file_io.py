"""Lets pyiceberg, in a worker process, use the files of its job. It has no other access to a disk or a network."""

import copy
import io
from typing import Any, Final

import pyarrow
from pyiceberg.avro import file as avro_file
from pyiceberg.io import FileIO, InputFile, OutputFile

from impl.base.errors import ReplacedMeanwhile
from impl.components.lakehouse.catalog.errors import NoSuchFile
from impl.components.lakehouse.catalog.files import JobFiles, check_size
from impl.components.lakehouse.catalog.formats.decoding import StrictDecoder, modest_rows, plain_avro
from impl.job_processes.child import blocking

FILE_BYTES_MAX: Final = 256 * 1024 * 1024

vars(avro_file)["new_decoder"] = StrictDecoder


async def read_file(files: JobFiles, location: str, bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """Read a whole file into the worker process, in pieces, so that the node holds only one piece at a time.

    Raises:
        CatalogError: The file is larger than `bytes_max`.
        ReplacedMeanwhile: The file was overwritten while it was being read.
    """
    first, whole = await files.read(location, 0), io.BytesIO()
    check_size(location, first.size_bytes, bytes_max)
    whole.write(first.content)
    while whole.tell() < first.size_bytes:
        piece = await files.read(location, whole.tell())
        if (piece.generation, piece.size_bytes) != (first.generation, first.size_bytes):
            raise ReplacedMeanwhile(f"{location} was replaced while it was read; try again")
        whole.write(piece.content)
    return whole.getvalue()


class BucketIO(FileIO):
    """A pyiceberg `FileIO` that accesses the files of a job.

    Each file is read whole, and must be valid Avro. Use `for_rows` to read other formats.
    """

    def __init__(self, files: JobFiles) -> None:
        super().__init__()
        self.files = files
        self.checked = plain_avro

    def for_rows(self) -> "BucketIO":
        """Return a copy of this `FileIO` that reads data files and Delta logs instead of Avro files."""
        other = copy.copy(self)
        other.checked = modest_rows
        return other

    def new_input(self, location: str) -> InputFile:
        """Return a handle for reading the file at an s3:// location."""
        return _File(location, self)

    def new_output(self, location: str) -> OutputFile:
        """Return a handle for writing the file at an s3:// location. The file is stored when its stream is closed."""
        return _File(location, self)

    def delete(self, location: str | InputFile | OutputFile) -> None:
        """Raise NotImplementedError, because only the node deletes files, and a job never does."""
        raise NotImplementedError("a job deletes no file")


class _File(InputFile, OutputFile):
    def __init__(self, location: str, bucket: BucketIO) -> None:
        super().__init__(location)
        self._bucket = bucket

    def __len__(self) -> int:
        return blocking(self._bucket.files.read(self.location, 0, 0)).size_bytes

    def exists(self) -> bool:
        try:
            return len(self) >= 0
        except NoSuchFile:
            return False

    def open(self, seekable: bool = True) -> Any:
        content = blocking(read_file(self._bucket.files, self.location))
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
            blocking(self._bucket.files.write(self._location, content))

    def __del__(self) -> None:
        """Do nothing, so that a stream that is dropped without `close` does not write its file."""
