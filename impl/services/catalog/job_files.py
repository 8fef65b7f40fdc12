"""The node's side of a job on a table: the files that its worker process may use (impl/workers/pool.py)."""

from contextlib import suppress
from typing import NamedTuple

from impl.errors import AmberioError
from impl.model import PART_BYTES
from impl.services.catalog.entries import is_within
from impl.services.catalog.files import Files
from impl.services.encryption.envelope import Method


class Piece(NamedTuple):
    """Part of a file, with the generation and the size of the whole."""

    content: bytes
    generation: int
    size_bytes: int


class JobFiles:
    """The host of a job. A location is used with the rights of the first of `directories` that contains it.

    What is written derives from what was read, so it gets the strongest `encryption` of any file that was read before.
    """

    def __init__(self, *directories: Files) -> None:
        self.encryption: Method | None = None
        self._directories = directories
        self._written: list[str] = []

    async def read(self, location: str, start: int, length: int = PART_BYTES) -> Piece:
        """Up to `length` bytes from `start`. Raises Forbidden, NoSuchFile."""
        head, content = await self._of(location).open(location)
        if content.key is not None and (self.encryption is None or self.encryption.mode != "aws:kms"):
            self.encryption = content.key.envelope.method
        start, end = (min(offset, head.size_bytes) for offset in (start, start + length))
        return Piece(await content.read(start, end), head.generation, head.size_bytes)

    async def write(self, location: str, body: bytes) -> None:
        """Write a file, unless it exists. Raises Forbidden, QuotaExceeded."""
        await self._of(location).write(location, body, self.encryption)
        self._written.append(location)

    async def times_ms(self, directory: str) -> dict[str, int]:
        """See `Files.times_ms`."""
        return await self._of(directory).at(directory).times_ms()

    async def discard(self) -> None:
        """Delete the files that were written, as far as that is possible. Maintenance removes the rest."""
        while self._written:
            with suppress(AmberioError):
                await self._of(location := self._written.pop()).delete(location)

    def _of(self, location: str) -> Files:
        return next((each for each in self._directories if is_within(location, each.directory)), self._directories[-1])
